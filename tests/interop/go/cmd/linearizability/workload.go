package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/suite"
)

const (
	prefix           = "key/"
	keyCount         = 8
	callersPerClient = 4
	requestTimeout   = 2 * time.Second
)

// workload sends operations and records them.
type workload struct {
	clients []*clientv3.Client
	epoch   time.Time

	mutex      sync.Mutex
	operations []operation
	term       uint64
	// seen is the last mod revision that any caller saw for each key.
	seen map[string]int64
}

func newWorkload(endpoints [][]string) (*workload, error) {
	w := &workload{epoch: time.Now(), seen: map[string]int64{}}
	for _, list := range endpoints {
		client, err := suite.NewClient(list...)
		if err != nil {
			w.close()
			return nil, err
		}
		w.clients = append(w.clients, client)
	}
	return w, nil
}

func (w *workload) close() {
	for _, client := range w.clients {
		client.Close()
	}
}

// start starts the callers. The function that it returns stops them.
func (w *workload) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	callers := callersPerClient * len(w.clients)
	interval := time.Second * time.Duration(callers) / time.Duration(max(*rate, 1))
	for caller := range callers {
		running.Go(func() {
			random := rand.New(rand.NewPCG(*seed, uint64(caller)+1))
			for sequence := 0; ctx.Err() == nil; sequence++ {
				op := operation{caller: caller, key: fmt.Sprint(prefix, random.IntN(keyCount))}
				// One caller of each client only reads, so that blocked writes do not stop reads.
				if caller%callersPerClient != 0 {
					op.kind = []kind{get, put, put, swap, swap, remove}[random.IntN(6)]
				}
				if op.kind == put || op.kind == swap {
					op.value = fmt.Sprint(caller, "-", sequence)
				}
				// An error is part of the history.
				_, _ = w.send(w.clients[caller/callersPerClient], op, requestTimeout)
				// Callers wake at the same instants, so their operations overlap.
				time.Sleep(interval - time.Since(w.epoch)%interval)
			}
		})
	}
	return func() { cancel(); running.Wait() }
}

// finish reads every key through every client, writes once more, and returns the last revision.
func (w *workload) finish() (int64, error) {
	for i, client := range w.clients {
		for number := range keyCount {
			op := operation{caller: i * callersPerClient, key: fmt.Sprint(prefix, number)}
			if _, err := w.send(client, op, time.Minute); err != nil {
				return 0, fmt.Errorf("a read failed after the last fault: %w", err)
			}
		}
	}
	var err error
	for attempt := range 3 {
		op := operation{kind: put, key: prefix + "0", value: fmt.Sprint("last-", attempt)}
		if op, err = w.send(w.clients[0], op, 20*time.Second); err == nil {
			return op.revision, nil
		}
	}
	return 0, fmt.Errorf("writes fail after the last fault: %w", err)
}

// send sends one operation and records it. Every error counts as an unknown outcome.
func (w *workload) send(c *clientv3.Client, op operation, limit time.Duration) (operation, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	w.mutex.Lock()
	op.expected = w.seen[op.key]
	w.mutex.Unlock()

	op.call = time.Since(w.epoch).Nanoseconds()
	header, err := execute(ctx, c, &op)
	op.returned = time.Since(w.epoch).Nanoseconds()
	op.unknown, op.revision = err != nil, header.GetRevision()

	w.mutex.Lock()
	defer w.mutex.Unlock()
	if err == nil {
		w.seen[op.key] = op.after().modRevision
		w.term = max(w.term, header.GetRaftTerm())
	}
	w.operations = append(w.operations, op)
	return op, err
}

// execute sends op and fills in what it wrote or observed.
func execute(
	ctx context.Context, client *clientv3.Client, op *operation,
) (*etcdserverpb.ResponseHeader, error) {
	switch op.kind {
	case get:
		var options []clientv3.OpOption
		if *serializable {
			options = append(options, clientv3.WithSerializable())
		}
		response, err := client.Get(ctx, op.key, options...)
		if err != nil {
			return nil, err
		}
		op.observed = registerOf(response.Kvs...)
		return response.Header, nil
	case put:
		response, err := client.Put(ctx, op.key, pad(op.value), clientv3.WithPrevKV())
		if err != nil {
			return nil, err
		}
		op.wrote, op.observed = true, registerOf(response.PrevKv)
		return response.Header, nil
	case remove:
		response, err := client.Delete(ctx, op.key, clientv3.WithPrevKV())
		if err != nil {
			return nil, err
		}
		op.wrote, op.observed = response.Deleted > 0, registerOf(response.PrevKvs...)
		return response.Header, nil
	default:
		response, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(op.key), "=", op.expected)).
			Then(clientv3.OpGet(op.key), clientv3.OpPut(op.key, pad(op.value))).
			Else(clientv3.OpGet(op.key)).
			Commit()
		if err != nil {
			return nil, err
		}
		op.wrote = response.Succeeded
		op.observed = registerOf(response.Responses[0].GetResponseRange().GetKvs()...)
		return response.Header, nil
	}
}

func registerOf(pairs ...*mvccpb.KeyValue) register {
	if len(pairs) == 0 {
		return register{}
	}
	return register{unpad(pairs[0].GetValue()), pairs[0].GetModRevision()}
}
