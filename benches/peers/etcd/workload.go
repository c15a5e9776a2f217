// This file writes and reads a dataset as kube-apiserver does. Unlike the load generators, it runs
// in this process, because it remembers the version of every key from one row to the next.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"kvctl/interop/peers/objects"
)

const (
	// Each writer owns the keys and leases whose index leaves its number as the remainder.
	writers = 128
	// One in this many updates renews a node lease.
	leaseInterval = 10
	hotKeys       = 1000
	pageKeys      = 500
)

var errWatchCompacted = errors.New("the watcher fell behind a compaction")

var largeResponses = grpc.MaxCallRecvMsgSize(1 << 30)

// A collection is a dataset with the last acknowledged state of each key.
type collection struct {
	dataset
	states []struct{ version, revision atomic.Int64 }
}

func newCollection(data dataset, keys int) collection {
	return collection{data, make([]struct{ version, revision atomic.Int64 }, keys)}
}

type workload struct {
	collection
	leases  collection
	writers [writers]struct {
		updates, index int
		buffer         []byte
	}
	// writes and valueBytes count what was acknowledged, and listed what was verified.
	writes, valueBytes, failedWrites, listed atomic.Int64
}

// newWorkload requires at least one key per writer.
func newWorkload(data dataset, keys int) *workload {
	w := &workload{
		collection: newCollection(data, keys), leases: newCollection(nodeLeases, objects.Nodes),
	}
	for writer := range writers {
		w.writers[writer].index = writer
	}
	return w
}

// write writes the next version of count keys, if the first of them has the expected mod revision.
func (w *workload) write(ctx context.Context, kv pb.KVClient, writer int,
	c collection, first, count int,
) error {
	key, version := c.key(first), c.states[first].version.Load()+1
	request := &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: key, Target: pb.Compare_MOD,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: c.states[first].revision.Load()},
		}},
		Failure: []*pb.RequestOp{{
			Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}},
		}},
	}
	values := w.writers[writer].buffer[:0]
	for index := first; index < first+count; index++ {
		start := len(values)
		values = c.appendValue(values, index, version)
		request.Success = append(request.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{
			RequestPut: &pb.PutRequest{Key: c.key(index), Value: values[start:]},
		}})
	}
	w.writers[writer].buffer = values
	response, err := kv.Txn(ctx, request)
	if err != nil {
		w.failedWrites.Add(1)
		return err
	}
	revision := response.Header.Revision
	if !response.Succeeded {
		// An earlier attempt, which was counted as failed, may have been applied.
		found := response.Responses[0].GetResponseRange().GetKvs()
		if len(found) != 1 || found[0].Version != version || w.failedWrites.Load() == 0 {
			w.failedWrites.Add(1)
			return fmt.Errorf("%s does not have its last acknowledged version", key)
		}
		revision = found[0].ModRevision
	}
	for index := first; index < first+count; index++ {
		c.states[index].version.Store(version)
		c.states[index].revision.Store(revision)
	}
	w.writes.Add(int64(count))
	w.valueBytes.Add(int64(len(values)))
	return nil
}

// update renews a lease, continues the burst of a key, or starts that of a random key.
func (w *workload) update(ctx context.Context, kv pb.KVClient, writer int) error {
	own := func(c collection) int { return writer + writers*rand.IntN(len(c.states)/writers) }
	state := &w.writers[writer]
	if state.updates++; (state.updates+writer)%leaseInterval == 0 {
		return w.write(ctx, kv, writer, w.leases, own(w.leases), 1)
	}
	if (w.states[state.index].version.Load()-1)%w.burst == 0 {
		state.index = own(w.collection)
	}
	return w.write(ctx, kv, writer, w.collection, state.index, 1)
}

// get reads a key with a linearizable read, and verifies it.
func (w *workload) get(ctx context.Context, kv pb.KVClient, index int) error {
	key, acknowledged := w.key(index), w.states[index].version.Load()
	response, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		return err
	}
	if len(response.Kvs) != 1 || response.Kvs[0].Version < acknowledged {
		return fmt.Errorf("%s is missing or stale", key)
	}
	return w.verify(response.Kvs[0])
}

func (w *workload) getHot(ctx context.Context, kv pb.KVClient, _ int) error {
	return w.get(ctx, kv, rand.IntN(min(hotKeys, len(w.states))))
}

func (w *workload) probe(ctx context.Context, conn *grpc.ClientConn) error {
	return w.get(ctx, pb.NewKVClient(conn), len(w.states)-1)
}

// list reads all keys in pages at one revision, verifies them, and returns the size of the values.
func (w *workload) list(ctx context.Context, kv pb.KVClient) (valueBytes int, err error) {
	acknowledged := make([]int32, len(w.states))
	for index := range w.states {
		acknowledged[index] = int32(w.states[index].version.Load())
	}
	request := &pb.RangeRequest{Key: []byte(w.prefix), RangeEnd: w.rangeEnd(), Limit: pageKeys}
	var last []byte
	w.listed.Store(0)
	for more := true; more; {
		page, err := kv.Range(ctx, request, largeResponses)
		if err != nil {
			return 0, err
		}
		for _, pair := range page.Kvs {
			index := w.index(pair.Key)
			if bytes.Compare(last, pair.Key) >= 0 || index >= len(acknowledged) ||
				pair.Version < int64(acknowledged[index]) {
				return 0, fmt.Errorf("%q is out of order, unknown or stale", pair.Key)
			}
			if err := w.verify(pair); err != nil {
				return 0, err
			}
			last, valueBytes = pair.Key, valueBytes+len(pair.Value)
		}
		if request.Revision == 0 {
			request.Revision = page.Header.Revision
		}
		w.listed.Add(int64(len(page.Kvs)))
		request.Key, more = append(bytes.Clone(last), 0), page.More
	}
	if listed := int(w.listed.Load()); listed != len(w.states) {
		return 0, fmt.Errorf("the list has %d keys, expected %d", listed, len(w.states))
	}
	return valueBytes, nil
}

func (w *workload) rangeEnd() []byte { return []byte(clientv3.GetPrefixRangeEnd(w.prefix)) }

// watch starts a watcher with prev_kv, which verifies both values of each event. The function that
// it returns waits until the watcher has received all acknowledged writes. No write may be in
// flight when either is called.
func (w *workload) watch(conn *grpc.ClientConn) (finish func() error, err error) {
	versions := func() (sum int64) {
		for index := range w.states {
			sum += w.states[index].version.Load()
		}
		return sum
	}
	// A follower that has not applied all earlier writes would send their events too.
	if err := w.probe(context.Background(), conn); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	stream, err := pb.NewWatchClient(conn).Watch(ctx, largeResponses)
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{
				Key: []byte(w.prefix), RangeEnd: w.rangeEnd(), PrevKv: true,
			},
		}})
	}
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		cancel(nil)
		return nil, err
	}
	from, events := versions(), new(atomic.Int64)
	go func() { cancel(w.receive(stream, events)) }()
	return func() error {
		defer cancel(nil)
		expected := versions() - from
		if !awaitProgress(ctx, events, expected) {
			return errors.Join(context.Cause(ctx),
				fmt.Errorf("the watcher received %d of %d events", events.Load(), expected))
		}
		return context.Cause(ctx)
	}, nil
}

func (w *workload) receive(stream pb.Watch_WatchClient, events *atomic.Int64) error {
	for revision := int64(0); ; {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.CompactRevision != 0 {
			return errWatchCompacted
		}
		if response.Canceled {
			return fmt.Errorf("the watch was canceled: %v", response)
		}
		for _, event := range response.Events {
			if err := errors.Join(w.verify(event.Kv), w.verify(event.PrevKv)); err != nil {
				return err
			}
			if event.Kv.ModRevision <= revision || event.PrevKv.Version+1 != event.Kv.Version {
				return fmt.Errorf("the event for %q is out of order", event.Kv.Key)
			}
			revision = event.Kv.ModRevision
			events.Add(1)
		}
	}
}
