// This file lists the calls of the services KV, Watch and Lease.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

func rangeCalls(keys int) []call {
	passes := passes(keys)
	of := func(name, title string, times int, options func(*store) []clientv3.OpOption) call {
		return call{name: "range." + name, title: repeated(title, times),
			times: times, do: func(ctx context.Context, st *store, _ int) error {
				r, err := st.Get(ctx, allPods, append(options(st), clientv3.WithPrefix())...)
				if err != nil {
					return err
				}
				return expect("keys", int(r.Count), keys)
			}}
	}
	with := func(options ...clientv3.OpOption) func(*store) []clientv3.OpOption {
		return func(*store) []clientv3.OpOption { return options }
	}
	last := func(target clientv3.SortTarget) func(*store) []clientv3.OpOption {
		return with(clientv3.WithLimit(1), clientv3.WithSort(target, clientv3.SortDescend))
	}
	return []call{
		of("count", "count all keys", 20*passes, with(clientv3.WithCountOnly())),
		of("first", "first key", 20*passes, with(clientv3.WithLimit(1))),
		of("earlier", "first key at an earlier revision", 20*passes,
			func(st *store) []clientv3.OpOption {
				return []clientv3.OpOption{clientv3.WithLimit(1), clientv3.WithRev(st.full)}
			}),
		of("last", "last key", passes, last(clientv3.SortByKey)),
		of("newest", "newest key", passes, last(clientv3.SortByModRevision)),
		of("changed", "keys changed since a revision", passes, func(st *store) []clientv3.OpOption {
			return []clientv3.OpOption{clientv3.WithMinModRev(st.full)}
		}),
		of("keys", "all keys without values", passes, with(clientv3.WithKeysOnly())),
		of("all", "all keys in one response", passes, with()),
		{name: "range.stream", title: repeated("all keys as a stream", passes),
			times: passes, do: streamAll},
		{name: "range.pages", title: repeated("all keys in pages of 10,000", passes),
			times: passes, do: listInPages},
		{name: "range.namespace", title: "1,000 ranges of one namespace", times: 1000, callers: 8,
			do: func(ctx context.Context, st *store, _ int) error {
				r, err := st.Get(ctx, namespace(500), clientv3.WithPrefix())
				if err != nil {
					return err
				}
				return expect("keys", len(r.Kvs), keys/namespaces)
			}},
		{name: "get", title: "30,000 gets of random keys", times: 30_000, callers: 64,
			do: func(ctx context.Context, st *store, i int) error {
				return errorOf(st.Get(ctx, st.randomPod(i)))
			}},
		{name: "txn.gets", title: "1,000 transactions of 100 gets", times: 1000, callers: 16,
			do: func(ctx context.Context, st *store, i int) error {
				gets := make([]clientv3.Op, 100)
				for k := range gets {
					gets[k] = clientv3.OpGet(st.randomPod(i*100 + k))
				}
				return errorOf(st.Txn(ctx).Then(gets...).Commit())
			}},
	}
}

func streamAll(ctx context.Context, st *store, _ int) error {
	stream, err := pb.NewKVClient(st.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{
		Key: []byte(allPods), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(allPods)),
	}, grpc.MaxCallRecvMsgSize(1<<30))
	for seen := 0; err == nil; {
		var chunk *pb.RangeStreamResponse
		if chunk, err = stream.Recv(); errors.Is(err, io.EOF) {
			return expect("keys", seen, st.keys)
		}
		seen += len(chunk.GetRangeResponse().GetKvs())
	}
	return err
}

func listInPages(ctx context.Context, st *store, _ int) error {
	for from, seen := allPods, 0; ; {
		r, err := st.Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(allPods)),
			clientv3.WithLimit(10_000), clientv3.WithRev(st.full))
		if err != nil {
			return err
		}
		if seen += len(r.Kvs); !r.More {
			return expect("keys", seen, st.keys)
		}
		from = string(r.Kvs[len(r.Kvs)-1].Key) + "\x00"
	}
}

func writeCalls() []call {
	const times = 10_000
	put := func(ctx context.Context, st *store, i int) error {
		return errorOf(st.Put(ctx, fmt.Sprint("/written/", i), "x", clientv3.WithPrevKV()))
	}
	return []call{
		{name: "put", title: "10,000 puts", times: times, callers: 64, do: put},
		{name: "delete.key", title: "10,000 deletes of a key", times: times, callers: 64,
			prepare: func(ctx context.Context, st *store) error {
				return each(times, 256, func(i int) error { return put(ctx, st, i) })
			},
			do: func(ctx context.Context, st *store, i int) error {
				return errorOf(st.Delete(ctx, fmt.Sprint("/written/", i)))
			}},
	}
}

func removalCalls(keys int) []call {
	return []call{
		{name: "delete.range", title: "delete half of the keys at once",
			do: func(ctx context.Context, st *store, _ int) error {
				r, err := st.Delete(ctx, allPods, clientv3.WithRange(namespace(namespaces/2)))
				if err != nil {
					return err
				}
				return expect("keys", int(r.Deleted), keys/2)
			}},
		{name: "compact", title: "physical compaction",
			do: func(ctx context.Context, st *store, _ int) error {
				revision, err := st.mark(ctx)
				if err != nil {
					return err
				}
				return errorOf(st.Compact(ctx, revision, clientv3.WithCompactPhysical()))
			}},
		{name: "defragment", title: "defragment one server",
			do: func(ctx context.Context, st *store, _ int) error {
				return errorOf(st.Defragment(ctx, st.Endpoints()[0]))
			}},
	}
}

func watchCalls(keys int) []call {
	replay := func(ctx context.Context, st *store, key string, want int, isPrefix bool) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		options, seen := []clientv3.OpOption{clientv3.WithRev(st.empty)}, 0
		if isPrefix {
			options = append(options, clientv3.WithPrefix())
		}
		for r := range st.Watch(ctx, key, options...) {
			if seen += len(r.Events); seen >= want || r.Err() != nil {
				return errors.Join(r.Err(), expect("events", seen, want))
			}
		}
		return ctx.Err()
	}
	var open openWatches
	count := min(max(keys/20, 5000), 50_000)
	prepareAll := func(ctx context.Context, st *store) error {
		return errors.Join(open.connect(st, count),
			each(count, 200, func(i int) error { return open.create(ctx, i) }))
	}
	return []call{
		{name: "watch.replay.all", title: "a watch replays the history",
			do: func(ctx context.Context, st *store, _ int) error {
				return replay(ctx, st, allPods, keys, true)
			}},
		{name: "watch.replay.prefixes", title: "100 watches of namespaces replay the history",
			times: 100, callers: 100, do: func(ctx context.Context, st *store, i int) error {
				return replay(ctx, st, namespace(i), keys/namespaces, true)
			}},
		{name: "watch.replay.keys", title: "2,000 watches of single keys replay the history",
			times: 2000, callers: 2000, do: func(ctx context.Context, st *store, i int) error {
				return replay(ctx, st, st.pod(keys-1-i), 1, false)
			}},
		{name: "watch.create", title: "create " + thousands(count) + " watches",
			times: count, callers: 200,
			prepare: func(_ context.Context, st *store) error { return open.connect(st, count) },
			do: func(ctx context.Context, _ *store, i int) error {
				return open.create(ctx, i)
			}},
		{name: "watch.puts", title: "5,000 puts, each awaited by a watcher, 64 callers",
			times: 5000, callers: 64, prepare: prepareAll, do: open.putAndAwait},
		{name: "watch.put", title: "500 puts, each awaited by a watcher, 1 caller",
			times: 500, prepare: prepareAll, do: open.putAndAwait},
	}
}

// openWatches has watches of keys and prefixes in turn, on 50 clients.
type openWatches struct {
	clients  [50]*clientv3.Client
	channels []clientv3.WatchChan
}

func (w *openWatches) connect(st *store, count int) (err error) {
	w.channels = make([]clientv3.WatchChan, count)
	for i := range w.clients {
		if w.clients[i], err = st.connect(st.Endpoints()...); err != nil {
			return err
		}
		st.rowCleanUp = append(st.rowCleanUp, func() { w.clients[i].Close() })
	}
	return nil
}

func watchedKey(i int) string { return fmt.Sprintf("/config/%08d/", i) }

func (w *openWatches) create(ctx context.Context, i int) error {
	options := []clientv3.OpOption{clientv3.WithCreatedNotify(), clientv3.WithPrefix()}[:1+i%2]
	w.channels[i] = w.clients[i%len(w.clients)].Watch(ctx, watchedKey(i), options...)
	created := <-w.channels[i]
	return errors.Join(created.Err(), ctx.Err())
}

func (w *openWatches) putAndAwait(ctx context.Context, st *store, i int) error {
	if _, err := st.Put(ctx, watchedKey(i), "x"); err != nil {
		return err
	}
	return expect("events", len((<-w.channels[i]).Events), 1)
}

func leaseCalls(keys int) []call {
	count := min(max(keys/20, 5000), 50_000)
	ids := make([]clientv3.LeaseID, count)
	grant := func(ctx context.Context, st *store, i int, prefix string, ttl int64) error {
		lease, err := st.Grant(ctx, ttl)
		if err != nil {
			return err
		}
		ids[i] = lease.ID
		return errorOf(st.Put(ctx, fmt.Sprint(prefix, i), "x", clientv3.WithLease(lease.ID)))
	}
	grantLong := func(ctx context.Context, st *store, i int) error {
		return grant(ctx, st, i, "/services/", 3600)
	}
	// A row that is selected alone grants the leases itself.
	granted := func(ctx context.Context, st *store) error {
		if r, err := st.TimeToLive(ctx, ids[0]); err == nil && r.TTL > 0 {
			return nil
		}
		return each(count, 256, func(i int) error { return grantLong(ctx, st, i) })
	}
	many := thousands(count) + " leases"
	return []call{
		{name: "lease.grant", title: "grant " + many + ", with a key each",
			times: count, callers: 256, do: grantLong},
		{name: "lease.renew", title: "renew " + many, times: count, callers: 256, prepare: granted,
			do: func(ctx context.Context, st *store, i int) error {
				return errorOf(st.KeepAliveOnce(ctx, ids[i]))
			}},
		{name: "lease.ttl", title: "5,000 TTLs with keys", times: 5000, callers: 64,
			prepare: granted,
			do: func(ctx context.Context, st *store, i int) error {
				return errorOf(st.TimeToLive(ctx, ids[i], clientv3.WithAttachedKeys()))
			}},
		{name: "lease.list", title: "list " + many + ", 20 times", times: 20, prepare: granted,
			do: func(ctx context.Context, st *store, _ int) error {
				return errorOf(st.Leases(ctx))
			}},
		{name: "lease.revoke", title: "revoke " + many, times: count, callers: 256,
			prepare: granted,
			do: func(ctx context.Context, st *store, i int) error {
				return errorOf(st.Revoke(ctx, ids[i]))
			}},
		{name: "lease.expire", title: "5,000 leases are granted, and expire after 2 s",
			do: func(ctx context.Context, st *store, _ int) error {
				err := each(5000, 256, func(i int) error {
					return grant(ctx, st, i, "/expiring/", 2)
				})
				for ; err == nil; time.Sleep(50 * time.Millisecond) {
					var r *clientv3.GetResponse
					r, err = st.Get(ctx, "/expiring/",
						clientv3.WithPrefix(), clientv3.WithCountOnly())
					if err == nil && r.Count == 0 {
						break
					}
				}
				return err
			}},
	}
}
