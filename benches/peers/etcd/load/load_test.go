package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestQuantilesAreAccurate(t *testing.T) {
	var h histogram
	for value := range int64(1_000_000) {
		h.add(value + 1)
	}
	for share, want := range map[float64]int64{0.0001: 100, 0.5: 500_000, 0.99: 990_000} {
		if got := h.quantile(share); got > want || got < want-want/500 {
			t.Errorf("quantile %v is %d, expected %d", share, got, want)
		}
	}
}

func TestAnOpenLoopChargesAStallToTheRequestsThatWaited(t *testing.T) {
	*rate, *callers, *warmUp, *seconds = 1000, 1, 0, 0.02
	result := measure(newSchedule(), func(_ context.Context, _, number int) error {
		if number == 0 {
			time.Sleep(100 * time.Millisecond)
		}
		return nil
	})
	if result.Answered != 20 || result.Ops != 0 || result.P50 < 80_000 {
		t.Errorf("got %+v", result)
	}
}

// replay is a stream with one event in each response.
type replay struct {
	pb.Watch_WatchClient
	revisions []int64
}

func (r *replay) RecvMsg(target any) error {
	if len(r.revisions) == 0 {
		return errors.New("the stream has ended")
	}
	pair := &mvccpb.KeyValue{Key: []byte(key(0)), CreateRevision: 99, ModRevision: r.revisions[0]}
	r.revisions = r.revisions[1:]
	response, err := proto.Marshal(&pb.WatchResponse{
		Header: &pb.ResponseHeader{Revision: 99}, Events: []*mvccpb.Event{{Kv: pair}},
	})
	return errors.Join(err, target.(func([]byte) error)(response))
}

func TestAWatcherNeedsEveryEventInOrder(t *testing.T) {
	*rate, *warmUp, *seconds = 1, 0, 3
	for _, c := range []struct {
		revisions []int64
		failed    int64
		message   string
	}{
		{[]int64{1, 2, 3}, 0, ""},
		{[]int64{2, 3, 4}, 3, "revision 2 after revision 0"},
		{[]int64{1, 3, 2}, 2, "revision 3 after revision 1"},
		{[]int64{1, 2, 2}, 1, "revision 2 after revision 2"},
		{[]int64{1, 2}, 1, "ended"},
	} {
		events := newTally(newSchedule())
		(&watcher{stream: &replay{revisions: c.revisions}}).receive(events)
		got := events.report()
		if got.Failed != c.failed || !strings.Contains(got.FirstError, c.message) {
			t.Errorf("revisions %v: got %+v", c.revisions, got)
		}
	}
}
