// A transcript sorts the responses of one watch stream into sequences whose order is defined, and
// checks the guarantees that do not need a second system.

package main

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

type transcript struct {
	system  *system
	replies <-chan doc
	// control has the confirmations of create and cancel requests.
	control  []any
	created  int
	progress []any
	watches  map[int64]*watchTranscript
	// requests are the create requests that were sent, in order.
	requests []*pb.WatchCreateRequest
	// fault describes a violated guarantee or a broken stream.
	fault string
}

type watchTranscript struct {
	request *pb.WatchCreateRequest
	// entries are the events and the compaction notice that were not compared yet.
	entries []any
	// revision is that of the last event; complete is the last one known to be complete.
	revision, complete int64
	fragments          int
	compacted          bool
	canceled           bool
}

// await reads responses until done returns true or a fault occurs.
func (t *transcript) await(timeout time.Duration, done func() bool) {
	for t.fault == "" && !done() {
		reply := receive(t.replies, timeout)
		if problem := t.add(reply); problem != "" {
			t.fault = fmt.Sprintf("%s\n  %s: %s", problem, t.system.name, show(reply))
		}
	}
}

func (t *transcript) add(reply doc) (problem string) {
	response := docAt(reply, "response")
	if response == nil {
		return "the stream failed"
	}
	t.system.normalizeIdentifiers(response)
	id := intAt(response, "watch_id")
	watch := t.watches[id]
	switch {
	case response["created"] == true:
		if t.created == len(t.requests) {
			return "confirmation without a request"
		}
		if response["canceled"] == nil {
			t.watches[id] = &watchTranscript{request: t.requests[t.created]}
		}
		t.created++
		t.control = append(t.control, reply)
	case id == -1 && response["events"] == nil && response["canceled"] == nil:
		t.progress = append(t.progress, reply)
	case watch == nil || watch.canceled:
		return "response for a watch that does not exist"
	case response["compact_revision"] != nil:
		watch.compacted = true
		watch.entries = append(watch.entries, reply)
	case response["canceled"] == true:
		watch.canceled = true
		t.control = append(t.control, reply)
	case response["events"] == nil:
		// Periodic progress depends on time, and watch_progress is longer than most runs.
		if !watch.request.ProgressNotify {
			return "progress notification that was not requested"
		}
	default:
		return watch.addEvents(response)
	}
	return ""
}

func (w *watchTranscript) addEvents(response doc) (problem string) {
	events := listAt(response, "events")
	size := 0
	for _, event := range events {
		revision := intAt(event, "kv", "mod_revision")
		switch {
		case revision <= w.complete:
			return "a revision was split or repeated"
		case revision > intAt(response, "header", "revision"):
			return "an event is newer than its header"
		}
		w.revision = revision
		size += (len(textAt(event, "kv", "value")) + len(textAt(event, "prev_kv", "value"))) / 4 * 3
	}
	w.entries = append(w.entries, unbatch(response)...)
	switch {
	case w.request.Fragment && len(events) > 1 && size > messageBytesMax:
		return "a large response was not fragmented"
	case response["fragment"] == nil:
		w.complete = w.revision
	case w.request.Fragment:
		w.fragments++
	default:
		return "fragment that was not requested"
	}
	return ""
}
