// The change log lists the writes of the reference. It tells how far each watch must have come,
// so that the runner waits for events and never for a fixed time.

package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

type changeLog struct {
	mutex sync.Mutex
	// revisions is indexed by revision. Revisions 0 and 1 have no events.
	revisions [][]*mvccpb.Event
	grown     chan struct{}
}

func followChanges(ctx context.Context, source *system) *changeLog {
	log := &changeLog{revisions: make([][]*mvccpb.Event, 2), grown: make(chan struct{}, 1)}
	stream, err := pb.NewWatchClient(source.conns[0]).Watch(ctx)
	if err == nil {
		err = stream.Send(createRequest(&pb.WatchCreateRequest{RangeEnd: []byte{0}}))
	}
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		panic(stop{fmt.Sprintf("could not watch %s: %v", source.name, err)})
	}
	go func() {
		for response, err := stream.Recv(); err == nil; response, err = stream.Recv() {
			log.add(response.Events)
		}
	}()
	return log
}

func (l *changeLog) add(events []*mvccpb.Event) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for _, event := range events {
		revision := event.Kv.ModRevision
		for int64(len(l.revisions)) <= revision {
			l.revisions = append(l.revisions, nil)
		}
		event.Kv.Value = nil
		l.revisions[revision] = append(l.revisions[revision], event)
	}
	select {
	case l.grown <- struct{}{}:
	default:
	}
}

// through waits for a revision and returns the events up to it, indexed by revision.
func (l *changeLog) through(revision int64, timeout time.Duration) [][]*mvccpb.Event {
	for {
		l.mutex.Lock()
		revisions := l.revisions
		l.mutex.Unlock()
		if int64(len(revisions)) > revision {
			return revisions[:revision+1]
		}
		select {
		case <-l.grown:
		case <-time.After(timeout):
			panic(stop{fmt.Sprintf("the reference sent no event for revision %d", revision)})
		}
	}
}

// selects is true if a watch receives an event.
func selects(watch *pb.WatchCreateRequest, event *mvccpb.Event) bool {
	filter := pb.WatchCreateRequest_NOPUT
	if event.Type == mvccpb.Event_DELETE {
		filter = pb.WatchCreateRequest_NODELETE
	}
	start := watch.Key
	if len(start) == 0 {
		start = []byte{0}
	}
	return !slices.Contains(watch.Filters, filter) && contains(start, watch.RangeEnd, event.Kv.Key)
}

// contains is true if a key is in a range as etcd's requests express it.
func contains(start, end, key []byte) bool {
	if len(end) == 0 {
		return bytes.Equal(key, start)
	}
	unbounded := bytes.Equal(end, []byte{0})
	return bytes.Compare(key, start) >= 0 && (unbounded || bytes.Compare(key, end) < 0)
}
