// Command floods measures a light client next to one that floods the same member. The light client
// makes 50 small puts per second in a process of its own. A lease is renewed over one of the
// flood's connections. With kvctl, a failure of either one fails the suite.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	duration = flag.Duration("duration", suite.Pick(2*time.Second, 10*time.Second), "the length of each measurement")
	only     = flag.String("only", "", "run only the floods whose names contain this text")
	light    = flag.String("light", "", "run as the light client of this endpoint")
)

const (
	connectionsMax = 16
	requestTimeout = 30 * time.Second
	warmUp         = time.Second
)

// A sample has the latencies of the requests that have succeeded, and the number of the others.
type sample struct {
	Latencies []time.Duration
	Failures  int
}

func main() {
	flag.Parse()
	if *light == "" {
		suite.Main(run)
	} else if err := runLight(*light); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(system cluster.System) error {
	options := cluster.Options{System: system, EtcdFlags: []string{"--quota-backend-bytes=16000000000"}}
	for _, flood := range floods {
		for offset, role := range []string{"leader", "follower"} {
			name := flood.name + " on the " + role
			if !strings.Contains(name, *only) {
				continue
			}
			err := suite.WithCluster(options, func(c *cluster.Cluster) error {
				leader, err := c.Leader()
				if err != nil {
					return err
				}
				return measure(c, c.Endpoints()[(leader+offset)%c.Size()], flood, name)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

func measure(c *cluster.Cluster, endpoint string, flood flood, name string) error {
	var clients []*clientv3.Client
	for range max(1, min(connectionsMax, flood.callers)) {
		client, err := suite.NewClient(endpoint)
		if err != nil {
			return err
		}
		defer client.Close()
		clients = append(clients, client)
	}
	ctx, stop := context.WithTimeout(context.Background(), 10*time.Minute)
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	lease, err := clients[0].Grant(ctx, 60)
	if err == nil {
		err = store(clients[0], flood.storedMB)
	}
	if err != nil {
		return err
	}
	var served, refused atomic.Int64
	for number := range flood.callers {
		request := flood.caller(clients[number%len(clients)], number)
		callers.Go(func() {
			for ctx.Err() == nil {
				if request(ctx) == nil {
					served.Add(1)
				} else {
					refused.Add(1)
				}
			}
		})
	}
	time.Sleep(warmUp)
	before, began, renewals := served.Load(), time.Now(), make(chan sample, 1)
	go func() {
		renewals <- repeat(100*time.Millisecond, func(ctx context.Context) error {
			_, err := clients[0].KeepAliveOnce(ctx, lease.ID)
			return err
		})
	}()
	var puts sample
	output, err := exec.CommandContext(ctx, os.Args[0], "-light", endpoint, "-duration", duration.String()).Output()
	if err == nil {
		err = json.Unmarshal(output, &puts)
	}
	if err != nil {
		return fmt.Errorf("the light client: %w", err)
	}
	rate, failed, kept := float64(served.Load()-before)/time.Since(began).Seconds(), refused.Load(), <-renewals
	summary.Printf("%s, %s: light puts %s; keep-alives %s; flood %.1f/s, %d failed", c.System(), name, puts, kept, rate, failed)
	if c.System() == cluster.Kvctl && puts.Failures+kept.Failures > 0 {
		return fmt.Errorf("%d puts and %d keep-alives have failed", puts.Failures, kept.Failures)
	}
	return nil
}

func runLight(endpoint string) error {
	client, err := suite.NewClient(endpoint)
	if err != nil {
		return err
	}
	defer client.Close()
	put := func(ctx context.Context) error {
		_, err := client.Put(ctx, "/light/key", "value")
		return err
	}
	// The first request includes the connection's handshake.
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if err := put(ctx); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(repeat(20*time.Millisecond, put))
}

// repeat starts requests on a schedule, so that a stall counts for every request that it delays.
func repeat(interval time.Duration, request func(context.Context) error) (result sample) {
	var requests sync.WaitGroup
	var lock sync.Mutex
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for range *duration / interval {
		<-ticker.C
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			defer cancel()
			began := time.Now()
			err := request(ctx)
			took := time.Since(began)
			lock.Lock()
			defer lock.Unlock()
			if err == nil {
				result.Latencies = append(result.Latencies, took)
			} else {
				result.Failures++
			}
		})
	}
	requests.Wait()
	return result
}

func (s sample) String() string {
	if len(s.Latencies) == 0 {
		return "all failed"
	}
	sorted := slices.Sorted(slices.Values(s.Latencies))
	at := func(percent int) int64 { return sorted[(len(sorted)-1)*percent/100].Milliseconds() }
	return fmt.Sprintf("p50 %d ms, p99 %d ms, %d failed", at(50), at(99), s.Failures)
}
