package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	valueBytes = 16 << 10
	clients    = 100
	// jsonRange is the range from "large/" to "large0".
	jsonRange = `"key":"bGFyZ2Uv","range_end":"bGFyZ2Uw"`
)

var rangeStart, rangeEnd = []byte("large/"), []byte("large0")

// floods returns the steps that try to exhaust the leader's memory.
func (t *target) floods() []step {
	return []step{
		{name: "endless request bodies", run: t.endlessBodies},
		{name: fmt.Sprint(*connections, " idle connections"), run: t.idleConnections},
		{name: "requests whose responses are never read", run: t.unreadResponses},
		{name: "watches that are never read", run: t.unreadWatches, extraMiB: 3 * *storeMiB},
		{name: "past events that are never read", run: t.unreadHistory, needsStore: true},
		{name: "lists that are never read", run: t.unreadLists, needsStore: true},
		{name: fmt.Sprint(clients, " concurrent lists"), run: t.concurrentLists, needsStore: true},
	}
}

// concurrently runs task for 0 to count-1 and returns one of the errors.
func concurrently(count int, task func(int) error) error {
	failures := make([]error, count)
	var running sync.WaitGroup
	for i := range count {
		running.Go(func() { failures[i] = task(i) })
	}
	running.Wait()
	return cmp.Or(failures...)
}

// serveNormalClient keeps a normal client busy for the time given by -hold.
func (t *target) serveNormalClient() error {
	for start := time.Now(); time.Since(start) < *hold; time.Sleep(100 * time.Millisecond) {
		if _, err := writeAndRead(t.client); err != nil {
			return fmt.Errorf("a normal client is not served meanwhile: %w", err)
		}
	}
	return nil
}

// repeated is an endless reader.
type repeated struct {
	pattern []byte
	offset  int
}

func (r *repeated) Read(buffer []byte) (int, error) {
	length := copy(buffer, r.pattern[r.offset:])
	r.offset = (r.offset + length) % len(r.pattern)
	return length, nil
}

// endlessBodies sends JSON strings that never end. Within a minute, the server must respond with an
// error or close the connection; a client that is still sending cannot always read the error.
func (t *target) endlessBodies(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return concurrently(10, func(i int) error {
		r := gateway([]string{"kv/put", "watch"}[i%2], "")
		rest := &repeated{pattern: bytes.Repeat([]byte("A"), 1<<16)}
		response, err := r.open(ctx, t.leader, io.MultiReader(strings.NewReader(`{"key":"`), rest))
		if err == nil {
			defer response.Body.Close()
			_, _ = io.Copy(io.Discard, response.Body) // The server may reset the connection.
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s did not reject an endless body", r.path)
		}
		return nil
	})
}

// idleConnections opens connections that stay silent, stop within a request, stop after a request
// or stop after the HTTP/2 preface. The server may close them.
func (t *target) idleConnections(ctx context.Context) error {
	greetings := []string{
		"",
		"POST /v3/kv/range HTTP/1.1\r\nHost: ",
		"GET /version HTTP/1.1\r\nHost: " + t.leader + "\r\n\r\n",
		"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00",
	}
	dialer := net.Dialer{Timeout: 30 * time.Second}
	for i := range *connections {
		connection, err := dialer.DialContext(ctx, "tcp", t.leader)
		if err != nil {
			return fmt.Errorf("connection %d: %w", i+1, err)
		}
		defer connection.Close()
		// These fail if the server has closed the connection.
		_ = connection.(*net.TCPConn).SetLinger(0)
		_, _ = io.WriteString(connection, greetings[i%len(greetings)])
	}
	return errors.Join(t.serveNormalClient(), t.checkCluster())
}

// unreadResponses sends requests without end on streams, and reads no response.
func (t *target) unreadResponses(ctx context.Context) error {
	progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
	for _, r := range []request{
		call("Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 1}),
		call("Watch/Watch", &pb.WatchRequest{RequestUnion: progress}),
		watch(0),
	} {
		var body io.Reader = &repeated{pattern: bytes.Repeat(r.body, 1000)}
		if r.path == watch(0).path {
			// A stream without a watcher gets no response to a progress request.
			body = io.MultiReader(bytes.NewReader(watch(0).body), body)
		}
		if _, err := r.open(ctx, t.leader, body); err != nil {
			return fmt.Errorf("%s: %w", r.path, err)
		}
	}
	return t.serveNormalClient()
}

// openUnread starts 100 requests and reads only the headers of their responses.
func (t *target) openUnread(ctx context.Context, requests ...request) error {
	return concurrently(clients, func(i int) error {
		r := requests[i%len(requests)]
		response, err := r.open(ctx, t.leader, bytes.NewReader(r.body))
		if err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK || response.Header.Get("grpc-status") != "" {
			return fmt.Errorf("%s failed: %s %v", r.path, response.Status, response.Header)
		}
		return nil
	})
}

func watch(revision int64) request {
	create := &pb.WatchCreateRequest{Key: rangeStart, RangeEnd: rangeEnd, StartRevision: revision}
	return call("Watch/Watch",
		&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
}

func watchJSON(revision int64) request {
	return gateway("watch",
		fmt.Sprintf(`{"create_request":{%s,"start_revision":%d}}`, jsonRange, revision))
}

// unreadWatches writes the large store, which the later steps read, while its watchers stall.
func (t *target) unreadWatches(ctx context.Context) error {
	if err := t.openUnread(ctx, watch(0), watchJSON(0)); err != nil {
		return err
	}
	return t.writeStore(ctx)
}

// writeStore writes the large store, unless an earlier step has written it.
func (t *target) writeStore(ctx context.Context) error {
	if t.hasStore {
		return nil
	}
	t.hasStore = true
	const writers = 8
	value := strings.Repeat("x", valueBytes)
	return concurrently(writers, func(writer int) error {
		for n := writer; n < *storeMiB<<20/valueBytes; n += writers {
			name := fmt.Sprintf("%s%08d", rangeStart, n)
			if _, err := t.client.Put(ctx, name, value); err != nil {
				return fmt.Errorf("writing the store: %w", err)
			}
		}
		return nil
	})
}

func (t *target) unreadHistory(ctx context.Context) error {
	if err := t.openUnread(ctx, watch(1), watchJSON(1)); err != nil {
		return err
	}
	return t.serveNormalClient()
}

// lists returns the ways to read the whole store, with the plain one most often.
func lists() []request {
	all := &pb.RangeRequest{Key: rangeStart, RangeEnd: rangeEnd}
	sorted := &pb.RangeRequest{Key: rangeStart, RangeEnd: rangeEnd,
		SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_MOD}
	inTxn := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: all}}
	return append(slices.Repeat([]request{call("KV/Range", all)}, 6),
		call("KV/Range", sorted),
		call("KV/RangeStream", all),
		call("KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{inTxn}}),
		gateway("kv/range", "{"+jsonRange+"}"))
}

func (t *target) list(ctx context.Context, r request) error {
	outcome, size := r.send(ctx, t.leader)
	if outcome != "OK" || size < int64(*storeMiB)<<20 {
		return fmt.Errorf("%s: %s, after %d bytes", r.path, outcome, size)
	}
	return nil
}

// unreadLists also checks that the stalled lists do not block another client's list.
func (t *target) unreadLists(ctx context.Context) error {
	if err := t.openUnread(ctx, lists()...); err != nil {
		return err
	}
	return errors.Join(t.serveNormalClient(), t.list(ctx, lists()[0]))
}

func (t *target) concurrentLists(ctx context.Context) error {
	requests := lists()
	return concurrently(clients+1, func(i int) error {
		if i == clients {
			return t.serveNormalClient()
		}
		return t.list(ctx, requests[i%len(requests)])
	})
}
