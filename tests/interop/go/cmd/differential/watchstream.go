// A watchStream is the same stream on both systems.
//
// Over gRPC a stream has several watches and stays open for requests. etcd's gateway reads no
// requests after its first response, so there all requests are in the body of the call.

package main

import (
	"context"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

type watchStream struct {
	member      int
	caller      caller
	cancel      context.CancelFunc
	transcripts [2]*transcript
	// senders are nil on the gateway.
	senders [2]*grpcStream
	watches map[int64]*watch
	// last is the last operation, for reports.
	last   *operation
	closed bool
}

type watch struct {
	request *pb.WatchCreateRequest
	// next is the first revision whose events were not compared yet.
	next int64
	// compacted is set if the watch starts before the last compaction.
	compacted bool
	// catchingUp is set while a watch that starts in the past has had no event. etcd catches up
	// on a timer; until then it ignores progress requests, and a compaction cancels the watch.
	catchingUp bool
}

func (w *watch) String() string {
	return "watch " + show(toDoc(w.request.ProtoReflect()))
}

func createRequest(request *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}
}

func cancelRequest(id int64) *pb.WatchRequest {
	request := &pb.WatchCancelRequest{WatchId: id}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: request}}
}

func progressRequest() *pb.WatchRequest {
	request := &pb.WatchProgressRequest{}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: request}}
}

// fence is a create request that always fails, before any permission check. Its response shows that
// the server has handled the earlier requests, including those that have no response.
func fence() *pb.WatchRequest {
	return createRequest(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: -1})
}

// openStream starts a stream. The last request must be a create request.
func (r *runner) openStream(member int, requests ...proto.Message) *watchStream {
	ctx, cancel := context.WithCancel(r.ctx)
	stream := &watchStream{
		member: member, caller: r.caller, cancel: cancel, watches: map[int64]*watch{},
	}
	r.streams = append(r.streams, stream)
	op := r.prepare("Watch", member, [2][]proto.Message{requests, requests})
	r.catchUp(member)
	for side, system := range r.systems {
		open := func() replyStream { return system.open(ctx, member, op.wire[side]) }
		if !r.gateway {
			op.wire[side].keepOpen = true
			opened := open()
			stream.senders[side], _ = opened.(*grpcStream)
			open = func() replyStream { return opened }
		}
		stream.transcripts[side] = &transcript{
			system: system, replies: subscribe(ctx, open), watches: map[int64]*watchTranscript{},
		}
	}
	r.compareConfirmations(stream, op)
	return stream
}

// sendOn sends more requests over gRPC. The last one must be a create request.
func (r *runner) sendOn(stream *watchStream, requests ...proto.Message) {
	if stream.closed {
		return
	}
	op := r.prepare("Watch", stream.member, [2][]proto.Message{requests, requests})
	op.caller = stream.caller
	r.catchUp(stream.member)
	for side, sender := range stream.senders {
		sender.send(op.wire[side].messages)
	}
	r.compareConfirmations(stream, op)
}

func (r *runner) compareConfirmations(stream *watchStream, op *operation) {
	r.operations++
	r.report.count("operation", "Watch")
	stream.last = op
	var creates []*pb.WatchCreateRequest
	for _, request := range op.requests[reference] {
		if create := request.(*pb.WatchRequest).GetCreateRequest(); create != nil {
			creates = append(creates, create)
		}
	}
	var control [2][]any
	for side, t := range stream.transcripts {
		t.requests = append(t.requests, creates...)
		t.await(r.timeout, func() bool { return t.created == len(t.requests) })
		control[side], t.control = t.control, nil
	}
	r.acceptEmptyHeaders(stream, control)
	if !r.checkStream(stream, "Watch", op, control) {
		return
	}
	for _, reply := range control[reference] {
		response := docAt(reply, "response")
		id := intAt(response, "watch_id")
		switch {
		case response["created"] == nil:
			r.report.count("watch", "canceled")
			delete(stream.watches, id)
			continue
		case response["canceled"] == true:
			r.report.count("watch", textAt(response, "cancel_reason"))
		default:
			r.report.count("watch", "created")
			stream.watches[id] = r.newWatch(creates[0])
		}
		creates = creates[1:]
	}
}

func (r *runner) newWatch(request *pb.WatchCreateRequest) *watch {
	start := request.StartRevision
	if start == 0 {
		return &watch{request: request, next: r.revision + 1}
	}
	compacted := start < r.compacted
	return &watch{request, start, compacted, start <= r.revision && !compacted}
}

// checkStream compares a pair of sequences, and closes the stream after a fault or a mismatch.
func (r *runner) checkStream(stream *watchStream, kind string, subject fmt.Stringer, got [2][]any,
) bool {
	for _, t := range stream.transcripts {
		if t.fault != "" {
			r.dropStream(stream)
			r.mismatch(kind+" stream", fmt.Sprintf("  request: %s\n  %s\n  so far: %s, and %s",
				subject, t.fault, show(got[reference]), show(got[candidate])))
			return false
		}
	}
	if !r.expectEqual(kind, subject, got[reference], got[candidate]) {
		r.dropStream(stream)
	}
	return !stream.closed
}

func (s *watchStream) ids() []int64 { return slices.Sorted(maps.Keys(s.watches)) }

// settle waits for all events up to the current revision and compares them.
func (r *runner) settle(stream *watchStream) {
	r.compareEvents(stream, func(t *transcript, arrived func() bool) { t.await(r.timeout, arrived) })
}

func (r *runner) compareEvents(stream *watchStream, wait func(*transcript, func() bool)) {
	changes := r.changes.through(r.revision, r.timeout)
	for _, id := range stream.ids() {
		if stream.closed {
			return
		}
		w := stream.watches[id]
		var last int64
		for ; !w.compacted && w.next <= r.revision; w.next++ {
			for _, event := range changes[w.next] {
				if selects(w.request, event) {
					last, w.catchingUp = w.next, false
				}
			}
		}
		var entries [2][]any
		for side, t := range stream.transcripts {
			seen := t.watches[id]
			wait(t, func() bool { return seen.compacted || !w.compacted && seen.complete >= last })
			entries[side], seen.entries = seen.entries, nil
		}
		if r.perturb == "event" && r.operations > r.operationCount/2 && len(entries[candidate]) > 0 {
			entries[candidate] = entries[candidate][1:]
		}
		r.countEvents(entries[reference], stream.transcripts[candidate].watches[id])
		r.checkStream(stream, "Watch events", w, entries)
	}
}

func (r *runner) countEvents(entries []any, seen *watchTranscript) {
	for ; seen.fragments > 0; seen.fragments-- {
		r.report.count("watch", "fragment")
	}
	for _, entry := range entries {
		kind := "put"
		if at(entry, "event") == nil {
			kind = "compacted"
		} else if at(entry, "event", "type") == "DELETE" {
			kind = "delete"
		}
		if at(entry, "event", "prev_kv") != nil {
			kind += " with prev_kv"
		}
		r.report.count("watch", kind)
	}
}

// compareProgress waits for a number of progress responses. All events must precede them.
func (r *runner) compareProgress(stream *watchStream, count int) {
	if stream.closed {
		return
	}
	var progress [2][]any
	for side, t := range stream.transcripts {
		t.await(r.timeout, func() bool { return len(t.progress) >= count })
		progress[side], t.progress = t.progress, nil
	}
	if r.checkStream(stream, "Watch progress", stream.last, progress) && count > 0 {
		r.report.count("watch", "progress")
		r.compareEvents(stream, func(*transcript, func() bool) {})
	}
}

func (r *runner) closeStream(stream *watchStream) {
	r.settle(stream)
	r.compareProgress(stream, 0)
	r.dropStream(stream)
}

func (r *runner) dropStream(stream *watchStream) {
	stream.closed = true
	stream.cancel()
	r.detachStream(stream)
}

func (r *runner) detachStream(stream *watchStream) {
	// The list is copied because a caller may be iterating over it.
	isStream := func(other *watchStream) bool { return other == stream }
	r.streams = slices.DeleteFunc(slices.Clone(r.streams), isStream)
}
