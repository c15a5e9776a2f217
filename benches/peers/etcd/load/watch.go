// This file measures watchers of one prefix while puts arrive at a fixed rate.
//
// Each watcher is a gRPC stream. The official client would need more than a core to decode a
// million events per second, and the result would describe the client. The watchers therefore
// decode only the key and the revision of each event.

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// The field numbers of WatchResponse, Event and KeyValue.
const (
	responseCanceled = 4
	responseEvents   = 11
	eventKeyValue    = 2
	keyValueKey      = 1
	keyValueRevision = 3
)

// watch reports the events of all watchers. An event that is missing or out of order counts as
// failed, and so do the later events of its watcher.
func (w workload) watch() (report, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	timeout := time.AfterFunc(patience, cancel)
	servers := strings.Split(*endpoints, ",")
	var clients []*clientv3.Client
	for i := range *connections {
		client, err := connect(servers[i%len(servers)])
		if err != nil {
			return report{}, err
		}
		defer client.Close()
		clients = append(clients, client)
	}
	current, err := w.client.Get(ctx, prefix)
	if err != nil {
		return report{}, err
	}
	all := make([]watcher, *watchers)
	for i := range all {
		all[i].revision = current.Header.Revision
		if err := all[i].open(ctx, clients[i%len(clients)]); err != nil {
			return report{}, err
		}
	}
	s := newSchedule()
	timeout.Reset(time.Until(s.until) + patience)
	events := newTally(s)
	var running sync.WaitGroup
	for i := range all {
		running.Go(func() { all[i].receive(events) })
	}
	puts := measure(s, w.write)
	running.Wait()
	result := events.report()
	result.Puts = &puts
	return result, nil
}

type watcher struct {
	stream pb.Watch_WatchClient
	// revision is that of the last event. Only the measured puts write, so there are no gaps.
	revision int64
	received int
}

// open returns when the server has created the watch.
func (w *watcher) open(ctx context.Context, client *clientv3.Client) (err error) {
	codec := grpc.ForceCodecV2(scanner{encoding.GetCodecV2("proto")})
	w.stream, err = pb.NewWatchClient(client.ActiveConnection()).
		Watch(ctx, codec, grpc.MaxCallRecvMsgSize(1<<30))
	if err != nil {
		return err
	}
	err = w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{
			Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)),
		},
	}})
	if err != nil {
		return err
	}
	response, err := w.stream.Recv()
	if err == nil && (!response.Created || response.Canceled) {
		err = fmt.Errorf("the watch was not created: %s", response.CancelReason)
	}
	return err
}

// receive reads one event for each put. The key of an event tells when its put was due.
func (w *watcher) receive(events *tally) {
	var now time.Time
	onEvent := func(key []byte, revision int64) error {
		number, err := keyNumber(key)
		if err != nil || revision != w.revision+1 {
			return fmt.Errorf("got %q at revision %d after revision %d", key, revision, w.revision)
		}
		w.revision, w.received = revision, w.received+1
		events.record(events.due(number), now)
		return nil
	}
	onResponse := func(response []byte) error {
		now = time.Now()
		return scanEvents(response, onEvent)
	}
	for total := events.total(); w.received < total; {
		if err := w.stream.RecvMsg(onResponse); err != nil {
			events.fail(total-w.received, err)
			return
		}
	}
}

// scanner is a codec that can also pass an encoded message to a function.
type scanner struct{ encoding.CodecV2 }

func (scanner) Name() string { return "" } // The content type stays application/grpc.

func (s scanner) Unmarshal(data mem.BufferSlice, target any) error {
	scan, ok := target.(func([]byte) error)
	if !ok {
		return s.CodecV2.Unmarshal(data, target)
	}
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	return scan(buffer.ReadOnlyData())
}

// scanEvents calls onEvent for each event of an encoded WatchResponse.
func scanEvents(response []byte, onEvent func(key []byte, revision int64) error) error {
	for len(response) > 0 {
		var number protowire.Number
		var event []byte
		switch number, event, response = nextField(response); number {
		case 0:
			return errors.New("the response is malformed")
		case responseCanceled:
			return errors.New("the server canceled the watch")
		case responseEvents:
			pair := field(event, eventKeyValue)
			revision, _ := protowire.ConsumeVarint(field(pair, keyValueRevision))
			if err := onEvent(field(pair, keyValueKey), int64(revision)); err != nil {
				return err
			}
		}
	}
	return nil
}

// field returns the content of a field of a message, or nil.
func field(message []byte, wanted protowire.Number) []byte {
	for len(message) > 0 {
		number, content, rest := nextField(message)
		if number == wanted {
			return content
		}
		message = rest
	}
	return nil
}

// nextField splits off the first field of a message. The number is 0 if the field is malformed.
func nextField(message []byte) (number protowire.Number, content, rest []byte) {
	number, kind, size := protowire.ConsumeField(message)
	if size < 0 {
		return 0, nil, nil
	}
	content = message[protowire.SizeTag(number):size]
	if kind == protowire.BytesType {
		content, _ = protowire.ConsumeBytes(content)
	}
	return number, content, message[size:]
}
