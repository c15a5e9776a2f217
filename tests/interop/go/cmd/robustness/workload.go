package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
)

// workload runs etcd's traffic generators on clients that record their requests.
type workload struct {
	cluster *cluster.Cluster
	hasAuth bool
	base    time.Time
	ids     identity.Provider
	witness *witness
	clients []*client.RecordingClient
	// unrecorded sends the requests that change no key.
	unrecorded *clientv3.Client

	// The traffic ends before the watches of the witness.
	trafficCtx, ctx       context.Context
	endTraffic, cancel    context.CancelFunc
	generators, observers sync.WaitGroup
}

func newWorkload(c *cluster.Cluster, hasAuth bool) *workload {
	w := &workload{cluster: c, hasAuth: hasAuth, base: time.Now(), ids: identity.NewIDProvider()}
	w.witness = &witness{changes: map[int64]change{}, complete: 1, positions: make([]int64, c.Size())}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.trafficCtx, w.endTraffic = context.WithCancel(w.ctx)
	return w
}

func (w *workload) connect(endpoints []string) (*clientv3.Client, error) {
	config := clientv3.Config{
		Endpoints: endpoints, TLS: w.cluster.ClientTLS(), DialTimeout: waitLimit, DialOptions: padding,
	}
	if w.hasAuth {
		config.Username, config.Password = "root", cluster.RootPassword
	}
	return suite.Connect(config)
}

// addClient connects successive clients to each single member, and then to all members.
func (w *workload) addClient() error {
	endpoints := w.cluster.Endpoints()
	if member := len(w.clients) % (len(endpoints) + 1); member < len(endpoints) {
		endpoints = endpoints[member : member+1]
	}
	inner, err := w.connect(endpoints)
	if err != nil {
		return err
	}
	inner.KV = gatedKV{inner.KV, w.witness}
	inner.Maintenance = witnessedStatus{inner.Maintenance, w.witness}
	recording, err := client.NewRecordingClient(endpoints, w.ids, w.base)
	if err != nil {
		return errors.Join(err, inner.Close())
	}
	// etcd's recording client has no options for TLS or a login, so its connection is replaced.
	field := reflect.ValueOf(recording).Elem().FieldByName("client")
	slot := reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface().(**clientv3.Client)
	(*slot).Close()
	*slot = inner
	w.clients = append(w.clients, recording)
	return nil
}

func (w *workload) start(generator traffic.Traffic) (err error) {
	w.unrecorded, err = w.connect(w.cluster.Endpoints())
	for err == nil && len(w.clients) < 16 {
		err = w.addClient()
	}
	if err != nil {
		return err
	}
	observers, compactor, watchers, writers := w.clients[:3], w.clients[3], w.clients[4:8], w.clients[8:]
	// The validator requires a read that shows an empty store.
	if err := retry(func(ctx context.Context) error {
		_, err := compactor.Get(ctx, "key")
		return err
	}); err != nil {
		return err
	}
	for member, c := range observers {
		w.observers.Go(func() { w.witness.follow(w.ctx, member, c, w.base) })
	}
	writes := traffic.RunTrafficLoopParam{
		QPSLimiter:     rate.NewLimiter(rate.Limit(traffic.KeyValueMedium.MaximalQPS), 100),
		IDs:            w.ids,
		LeaseIDStorage: identity.NewLeaseIDStorage(),
		KeyStore:       traffic.NewKeyStore(10, "key"),
		Storage:        traffic.NewKubernetesStorage(),
		Finish:         w.trafficCtx.Done(),

		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(3),
	}
	for _, c := range writers {
		w.generators.Go(func() { generator.RunKeyValueLoop(w.trafficCtx, c, writes) })
	}
	watches := traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: writes.QPSLimiter, KeyStore: writes.KeyStore,
		Storage: writes.Storage, Finish: writes.Finish, Logger: zap.NewNop(),
	}
	for _, c := range watchers {
		w.generators.Go(func() { generator.RunWatchLoop(w.trafficCtx, c, watches) })
	}
	for _, c := range observers {
		w.every(50*time.Millisecond, func(context.Context) { _ = c.RequestProgress(w.trafficCtx) })
	}
	compaction := traffic.RunCompactLoopParam{
		Period: traffic.CompactionDefault.Period, Finish: writes.Finish,
	}
	w.generators.Go(func() { generator.RunCompactLoop(w.trafficCtx, compactor, compaction) })
	w.every(40*time.Millisecond, w.padLog)
	return w.witness.awaitProgress()
}

// every repeats a request until the traffic ends. Errors are expected during faults.
func (w *workload) every(interval time.Duration, request func(context.Context)) {
	w.generators.Go(func() {
		for ; w.trafficCtx.Err() == nil; time.Sleep(interval) {
			ctx, cancel := context.WithTimeout(w.trafficCtx, traffic.RequestTimeout)
			request(ctx)
			cancel()
		}
	})
}

// padLog causes snapshots and uses disk space, with a transaction whose put is never executed.
// With its padding, the value must stay within the limit of 16 KiB.
func (w *workload) padLog(ctx context.Context) {
	_, _ = w.unrecorded.Txn(ctx).Else(clientv3.OpPut("padding", strings.Repeat("x", 12<<10))).Commit()
}

// finish ends the traffic. Every member must then report a last write, and have the same keys.
func (w *workload) finish() error {
	w.endTraffic()
	w.generators.Wait()
	var last int64
	err := retry(func(ctx context.Context) error {
		response, err := w.clients[0].Put(ctx, "end", fmt.Sprint(w.ids.NewRequestID()))
		if err == nil {
			last = response.Header.Revision
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("the last write: %w", err)
	}
	for member := range w.cluster.Size() {
		if err := w.witness.await(w.ctx, &w.witness.positions[member], last); err != nil {
			return fmt.Errorf("the watch on s%d: %w", member+1, err)
		}
	}
	// etcd's hash also depends on a compaction that may still be in flight.
	return retry(func(ctx context.Context) error { return w.compareHashes(ctx, last) })
}

func (w *workload) compareHashes(ctx context.Context, revision int64) error {
	members := map[uint32][]string{}
	for _, endpoint := range w.cluster.Endpoints() {
		response, err := w.unrecorded.HashKV(ctx, endpoint, revision)
		if err != nil {
			return fmt.Errorf("the hash of %s: %w", endpoint, err)
		}
		members[response.Hash] = append(members[response.Hash], endpoint)
	}
	if len(members) > 1 {
		return fmt.Errorf("the members have different hashes at revision %d: %v", revision, members)
	}
	return nil
}

func (w *workload) close() history {
	w.cancel()
	w.generators.Wait()
	w.observers.Wait()
	if w.unrecorded != nil {
		w.unrecorded.Close()
	}
	recorded := history{Changes: w.witness.changes}
	for _, c := range w.clients {
		c.Close()
		recorded.Reports = append(recorded.Reports, c.Report())
	}
	return recorded
}

func retry(attempt func(context.Context) error) error {
	for deadline := time.Now().Add(waitLimit); ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), waitLimit/6)
		err := attempt(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}
