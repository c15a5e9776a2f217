package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/model"
)

const (
	// waitLimit is long because tests share the machine.
	waitLimit = time.Minute
	// revisionsPerFault is how many writes must succeed before the first fault and after each one.
	revisionsPerFault = 20
)

// change has the events of one revision.
type change struct {
	Events []model.Event
	// Seen is when the first watch received them.
	Seen time.Duration
}

// witness collects the events of every revision, from whichever member reports them first.
type witness struct {
	lock    sync.Mutex
	changes map[int64]change
	// complete is the revision up to which there is no gap.
	complete int64
	// positions has the last revision that each member's watch has received.
	positions []int64
}

// follow watches all keys on one member. After a compaction, it continues at the oldest revision.
func (w *witness) follow(ctx context.Context, member int, c *client.RecordingClient, base time.Time) {
	for next := int64(2); ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		for response := range c.Watch(ctx, "", next, true, true, true) {
			next = max(next, response.CompactRevision)
			if len(response.Events) > 0 {
				next = w.add(member, client.ToWatchResponse(response, base)) + 1
			}
		}
	}
}

// add returns the last revision of the response.
func (w *witness) add(member int, response model.WatchResponse) int64 {
	w.lock.Lock()
	defer w.lock.Unlock()
	received := map[int64][]model.Event{}
	for _, event := range response.Events {
		received[event.Revision] = append(received[event.Revision], event.Event)
		w.positions[member] = event.Revision
	}
	for revision, events := range received {
		if w.changes[revision].Events == nil {
			w.changes[revision] = change{events, response.Time}
		}
	}
	for w.changes[w.complete+1].Events != nil {
		w.complete++
	}
	return w.positions[member]
}

func (w *witness) read(field *int64) int64 {
	w.lock.Lock()
	defer w.lock.Unlock()
	return *field
}

// await waits until a field of the witness has reached a revision.
func (w *witness) await(ctx context.Context, field *int64, revision int64) error {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	for ; w.read(field) < revision; time.Sleep(time.Millisecond) {
		if ctx.Err() != nil {
			return fmt.Errorf("the events end at revision %d, not at %d", w.read(field), revision)
		}
	}
	return nil
}

func (w *witness) awaitProgress() error {
	return w.await(context.Background(), &w.complete, w.read(&w.complete)+revisionsPerFault)
}

// gatedKV delays a compaction until the witness has the revisions that it removes. The watches of
// lagging members and of the traffic still meet compactions.
type gatedKV struct {
	clientv3.KV
	witness *witness
}

func (kv gatedKV) Compact(ctx context.Context, revision int64, options ...clientv3.CompactOption,
) (*clientv3.CompactResponse, error) {
	if err := kv.witness.await(ctx, &kv.witness.complete, revision); err != nil {
		return nil, err
	}
	return kv.KV.Compact(ctx, revision, options...)
}

// witnessedStatus gives etcd's compaction loop the revision of the witness. That loop panics if the
// member that it asks lags behind an earlier compaction.
type witnessedStatus struct {
	clientv3.Maintenance
	witness *witness
}

func (m witnessedStatus) Status(context.Context, string) (*clientv3.StatusResponse, error) {
	header := &pb.ResponseHeader{Revision: m.witness.read(&m.witness.complete)}
	return &clientv3.StatusResponse{Header: header}, nil
}
