// Scenarios for the Watch service. Watches stay open while the other scenarios write.

package main

import (
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// The limits bound the number of events that each write causes.
const (
	streamCountMax      = 4
	watchesPerStreamMax = 4
)

func (r *runner) openWatchOfAllKeys() {
	r.openStream(r.anyMember(), createRequest(&pb.WatchCreateRequest{
		Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true,
	}))
}

func (r *runner) closeWatches() {
	for _, stream := range r.streams {
		r.closeStream(stream)
	}
}

func (r *runner) watchRequest() *pb.WatchRequest {
	request := &pb.WatchCreateRequest{
		WatchId:        sometimes(r, 35, pick[int64](r, 1, 2, 3, 100, -2, math.MaxInt64)),
		PrevKv:         r.percent(50),
		Fragment:       r.percent(20),
		ProgressNotify: r.percent(20),
		StartRevision:  sometimes(r, 50, pick(r, r.anyRevision(), r.anyRevision(), r.revision+9)),
	}
	request.Key, request.RangeEnd = r.span(30)
	if r.percent(5) {
		request.Key = nil
	}
	for range pick(r, 0, 0, 0, 1, 1, 2) {
		request.Filters = append(request.Filters, pb.WatchCreateRequest_FilterType(r.enum(2)))
	}
	return createRequest(request)
}

// interactiveStream returns a stream that accepts requests, or nil. The first stream is left
// alone, so that it has every event.
func (r *runner) interactiveStream() *watchStream {
	if r.gateway || len(r.streams) < 2 {
		return nil
	}
	return pick(r, r.streams[1:]...)
}

func (r *runner) createWatch() {
	stream := r.interactiveStream()
	if stream != nil && len(stream.watches) < watchesPerStreamMax && r.percent(85) {
		r.as(stream.caller, func(r *runner) { r.sendOn(stream, r.watchRequest()) })
		return
	}
	if len(r.streams) >= streamCountMax {
		r.closeStream(pick(r, r.streams[1:]...))
	}
	if stream = r.openStream(r.anyMember(), r.watchRequest()); r.isRefused(stream) {
		r.closeStream(stream)
	}
}

func (r *runner) cancelWatch() {
	if stream := r.interactiveStream(); stream != nil {
		r.cancelOn(stream, pick(r, append(stream.ids(), 2, -1)...))
	}
}

func (r *runner) cancelOn(stream *watchStream, id int64) {
	r.settle(stream)
	r.sendOn(stream, cancelRequest(id), fence())
}

func (r *runner) requestProgress() {
	stream := r.interactiveStream()
	if stream == nil {
		return
	}
	r.settleCatchingUp(stream)
	// The events of this write race with the progress response.
	r.fillKeys()
	expected := min(1, len(stream.watches))
	for _, w := range stream.watches {
		if w.compacted || w.request.StartRevision > r.revision {
			expected = 0
		}
	}
	r.sendOn(stream, progressRequest(), fence())
	r.compareProgress(stream, expected)
}

// settleCatchingUp settles a stream, and ends its watches that may still be catching up.
func (r *runner) settleCatchingUp(stream *watchStream) {
	r.settle(stream)
	for _, id := range stream.ids() {
		switch {
		case stream.closed || !stream.watches[id].catchingUp:
		case r.gateway:
			r.closeStream(stream)
		default:
			r.cancelOn(stream, id)
		}
	}
}

// prepareWatchesForCompaction keeps a compaction from racing with the delivery of events.
func (r *runner) prepareWatchesForCompaction() {
	r.changes.through(r.revision, r.timeout)
	for _, stream := range r.streams {
		r.settleCatchingUp(stream)
	}
}

// watchEdgeCases sends several requests at once on new streams, which the gateway allows too.
func (r *runner) watchEdgeCases() {
	create := func(id, start int64) *pb.WatchRequest {
		return createRequest(&pb.WatchCreateRequest{
			Key: []byte("a"), WatchId: id, StartRevision: start,
		})
	}
	reversed := &pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("a")}
	r.put("a", r.value())
	r.compact(r.anyMember(), &pb.CompactionRequest{Revision: r.revision - 1})
	for _, script := range []struct {
		requests []proto.Message
		progress int
	}{
		{[]proto.Message{create(0, 0), progressRequest(), fence()}, 1},
		{[]proto.Message{progressRequest(), &pb.WatchRequest{}, create(0, 0)}, 0},
		{[]proto.Message{create(0, r.revision+1000), progressRequest(), fence()}, 0},
		{[]proto.Message{create(1, 0), create(1, 0), create(0, 0), create(0, 0)}, 0},
		{[]proto.Message{create(0, 0), cancelRequest(0), cancelRequest(0), create(0, 0)}, 0},
		{[]proto.Message{create(7, 0), cancelRequest(7), create(7, 0)}, 0},
		{[]proto.Message{create(0, -1), create(0, 1), create(0, r.revision)}, 0},
		{[]proto.Message{createRequest(reversed)}, 0},
	} {
		stream := r.openStream(r.anyMember(), script.requests...)
		r.compareProgress(stream, script.progress)
		if !r.gateway && !stream.closed {
			// Events continue after the client has closed its side.
			for _, sender := range stream.senders {
				_ = sender.CloseSend()
			}
		}
		r.put("a", r.value())
		r.closeStream(stream)
	}
}
