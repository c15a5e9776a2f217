// This file times every call on a small and a large store. The files calls_*.go list the calls.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	callsKeys    = flag.Int("calls-keys", 0, "the keys of the large store (default 1000000)")
	callsMembers = flag.Int("calls-members", 3, "the number of servers")
	callsOrder   = flag.String("calls-order", "interleaved",
		"the order in which the keys are written: interleaved, sorted or random")
	callsLimit = flag.Duration("calls-limit", 2*time.Minute, "the time limit of one row")
)

const (
	allPods           = "/registry/pods/"
	namespaces        = 1000
	podBytes          = 400
	bystanderInterval = 50 * time.Millisecond
	// shuffle is a prime number, so its multiples visit each key once.
	shuffle = 1_000_003
)

// A call is a row that does something a number of times.
type call struct {
	name, title    string
	times, callers int
	// prepare is not timed.
	prepare     func(context.Context, *store) error
	do          func(ctx context.Context, st *store, i int) error
	withoutEtcd bool
}

// store is a filled cluster.
type store struct {
	*servers
	*clientv3.Client
	// The bystander has connections of its own.
	bystander *clientv3.Client
	keys      int
	// The revisions before and after the fill.
	empty, full int64
	fillFigures figures
	// rowCleanUp runs after the row whose preparation has added to it.
	rowCleanUp []func()
}

func everyCall() (*section, error) {
	large := 1_000_000
	if *quick {
		large = 20_000
	}
	if *callsKeys != 0 {
		large = *callsKeys
	}
	if large < 2*namespaces || large%(2*namespaces) != 0 {
		return nil, fmt.Errorf("--calls-keys must be a multiple of %d", 2*namespaces)
	}
	if !slices.Contains([]string{"interleaved", "sorted", "random"}, *callsOrder) {
		return nil, errors.New("--calls-order must be interleaved, sorted or random")
	}
	return &section{
		Name: "calls", Title: "Every call",
		Notes: fmt.Sprintf(`The small store has 10,000 keys and the large one %s, with values of %d
			bytes in %s namespaces. They were written in %s order to %d servers. Unless stated, the
			client is etcd's Go client. CPU time is the total for a row, and that of the servers
			includes the background work that follows. A bystander puts a key every %v.`,
			thousands(large), podBytes, thousands(namespaces), *callsOrder, *callsMembers,
			bystanderInterval),
		groups: []group{callGroup("small", 10_000), callGroup("large", large)},
	}, nil
}

func callGroup(size string, keys int) group {
	var st *store
	const quota = 64 << 30
	g := group{keepsCluster: true, setup: setup{
		members: *callsMembers,
		kvctl: map[string][]string{
			"history": {`compaction = "clients"`}, "limits": {fmt.Sprint("quota = ", quota)},
		},
		etcd: []string{fmt.Sprint("--quota-backend-bytes=", quota), "--bcrypt-cost=10"},
		prepare: func(s *servers) (err error) {
			st, err = fillStore(s, keys)
			return err
		},
	}}
	g.rows = []*row{{
		Name: "calls." + size + ".fill", Title: size + ": fill, 100 puts in a transaction",
		measure: func(*servers) (figures, error) { return st.fillFigures, nil },
	}}
	// The calls that change or delete the filled keys are last.
	for _, c := range slices.Concat(watchCalls(keys), rangeCalls(keys), interfaceCalls(keys),
		writeCalls(), leaseCalls(keys), recipeCalls(), adminCalls(keys), removalCalls(keys),
		authCalls()) {
		g.rows = append(g.rows, &row{
			Name: "calls." + size + "." + c.name, Title: size + ": " + c.title,
			withoutEtcd: c.withoutEtcd,
			measure:     func(*servers) (figures, error) { return st.measure(c, *callsLimit) },
		})
	}
	return g
}

func (s *servers) connect(endpoints ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: s.cluster.ClientTLS(), Logger: zap.NewNop(),
	})
}

func fillStore(s *servers, keys int) (*store, error) {
	st, err := &store{servers: s, keys: keys}, error(nil)
	for _, client := range []**clientv3.Client{&st.Client, &st.bystander} {
		if *client, err = s.connect(s.cluster.Endpoints()...); err != nil {
			return nil, err
		}
		s.cleanUp = append(s.cleanUp, func() { (*client).Close() })
	}
	if st.empty, err = st.mark(context.Background()); err != nil {
		return nil, err
	}
	st.fillFigures, err = st.measure(call{times: keys / 100, callers: 8,
		do: func(ctx context.Context, st *store, i int) error {
			puts := make([]clientv3.Op, 100)
			for k := range puts {
				puts[k] = clientv3.OpPut(st.pod(i*100+k), randomText(podBytes))
			}
			_, err := st.Txn(ctx).Then(puts...).Commit()
			return err
		}}, time.Hour)
	if err == nil {
		st.full, err = st.mark(context.Background())
	}
	return st, err
}

// mark writes a key, and returns its revision.
func (st *store) mark(ctx context.Context) (int64, error) {
	response, err := st.Put(ctx, "mark", "x")
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

// pod returns the key that the fill writes at this position.
func (st *store) pod(position int) string {
	switch perNamespace := st.keys / namespaces; *callsOrder {
	case "sorted":
		position = position%perNamespace*namespaces + position/perNamespace
	case "random":
		position = position * shuffle % st.keys
	}
	return fmt.Sprintf("%sweb-%08d", namespace(position%namespaces), position)
}

func (st *store) randomPod(i int) string { return st.pod(i * 7919 % st.keys) }

func namespace(number int) string { return fmt.Sprintf("%snamespace-%04d/", allPods, number) }

// passes is how often a row reads all keys, so that it takes long enough on a small store.
func passes(keys int) int { return max(1, 200_000/keys) }

func repeated(title string, times int) string {
	if times == 1 {
		return title
	}
	return fmt.Sprintf("%s, %d times", title, times)
}

func randomText(size int) string {
	value := make([]byte, size)
	rand.Read(value)
	return string(value)
}

func (st *store) measure(c call, limit time.Duration) (figures, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer func() {
		cancel()
		for _, cleanUp := range st.rowCleanUp {
			cleanUp()
		}
		st.rowCleanUp = nil
		st.settle()
	}()
	if c.prepare != nil {
		if err := c.prepare(ctx, st); err != nil {
			return nil, fmt.Errorf("preparation: %w", err)
		}
		st.settle()
	}
	stopBystander := st.startBystander()
	began, serverCPU, clientCPU := time.Now(), st.cpuTime(), ownCPUTime()
	err := each(max(1, c.times), max(1, c.callers), func(i int) error { return c.do(ctx, st, i) })
	elapsed, clientCPU, slowest := time.Since(began), ownCPUTime()-clientCPU, stopBystander()
	if st.settle(); err != nil {
		return nil, err
	}
	return figures{
		"duration_s": elapsed.Seconds(), "server_cpu_s": (st.cpuTime() - serverCPU).Seconds(),
		"client_cpu_s": clientCPU.Seconds(), "slowest_ms": slowest.Seconds() * 1e3,
	}, nil
}

// startBystander puts a key until it is stopped. It then returns the time of its slowest put.
func (st *store) startBystander() (stop func() time.Duration) {
	done, result := make(chan struct{}), make(chan time.Duration)
	go func() {
		var slowest time.Duration
		for {
			began := time.Now()
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			// Only the delay matters. The put fails if the row enables auth or moves the leader.
			_, _ = st.bystander.Put(ctx, "bystander", "x")
			cancel()
			slowest = max(slowest, time.Since(began))
			select {
			case <-done:
				result <- slowest
				return
			case <-time.After(bystanderInterval):
			}
		}
	}()
	return func() time.Duration {
		close(done)
		return <-result
	}
}

// ownCPUTime includes the child processes that have exited.
func ownCPUTime() (total time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var usage syscall.Rusage
		_ = syscall.Getrusage(who, &usage)
		total += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return total
}

// each calls work with 0 to n-1 from several goroutines, and stops at the first error.
func each(n, callers int, work func(i int) error) error {
	var next atomic.Int64
	take := func() int { return int(next.Add(1)) - 1 }
	var failure atomic.Pointer[error]
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			for i := take(); i < n && failure.Load() == nil; i = take() {
				if err := work(i); err != nil {
					failure.CompareAndSwap(nil, &err)
				}
			}
		})
	}
	group.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

func expect(what string, got, want int) error {
	if got != want {
		return fmt.Errorf("%d %s instead of %d", got, what, want)
	}
	return nil
}

// errorOf drops the response of a request.
func errorOf[T any](_ T, err error) error { return err }
