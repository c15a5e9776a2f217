// Command login-flood sends wrong logins and TLS handshakes to a cluster that it starts. No step
// may cause an election, or fail a write of a client that logged in earlier.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

const (
	user     = "writer"
	password = "writer-password"
	// writeTimeout is the default of etcdctl and of kvctl.
	writeTimeout = 5 * time.Second
)

var (
	loginRate  = flag.Int("rate", 1000, "wrong logins per second")
	handshakes = flag.Int("handshakes", 1000, "number of simultaneous handshakes")
	only       = flag.String("only", "", "run only the steps whose name contains this `text`")
	duration   = flag.Duration("duration", suite.Pick(2*time.Second, 10*time.Second),
		"how long each step sends logins")
)

// A step returns a description of what it sent and received.
type step struct {
	name string
	run  func() (string, error)
}

func main() {
	if flag.Parse(); *loginRate < 1 || *handshakes < 1 || *duration <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	suite.Main(func(system cluster.System) error {
		options := cluster.Options{System: system, TLS: cluster.ServerTLS, Auth: true}
		return suite.WithCluster(options, run)
	})
}

func steps(c *cluster.Cluster, leader int) []step {
	all := []int{leader, (leader + 1) % c.Size(), (leader + 2) % c.Size()}
	result := []step{
		{"wrong logins on the leader", func() (string, error) { return wrongLogins(c, all[:1]) }},
		{"wrong logins on all members", func() (string, error) { return wrongLogins(c, all) }},
	}
	for _, member := range suite.Pick(all[:1], all) {
		for i, address := range []string{c.Endpoints()[member], c.PeerEndpoints()[member]} {
			where := fmt.Sprintf("the %s address of s%d", []string{"client", "peer"}[i], member+1)
			result = append(result, step{"handshakes on " + where, func() (string, error) {
				return completeHandshakes(c, address)
			}}, step{"stalled handshakes on " + where, func() (string, error) {
				return stalledHandshakes(c, address)
			}})
		}
	}
	return slices.DeleteFunc(result, func(s step) bool { return !strings.Contains(s.name, *only) })
}

func run(c *cluster.Cluster) error {
	if err := c.AddUser(user, password, "flood/"); err != nil {
		return err
	}
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	var writers []*clientv3.Client
	for _, endpoint := range c.Endpoints() {
		client, err := logIn(c, endpoint)
		if err != nil {
			return err
		}
		defer client.Close()
		writers = append(writers, client)
	}
	selected, failed, slowest := steps(c, leader), 0, time.Duration(0)
	if len(selected) == 0 {
		return fmt.Errorf("no step matches %q", *only)
	}
	for _, s := range selected {
		latency, err := runStep(c, writers, s)
		if slowest = max(slowest, latency); err != nil {
			fmt.Printf("FAIL %s: %v\n", s.name, err)
			failed++
		}
	}
	summary.Printf("%s: %d of %d steps passed, slowest write %d ms",
		c.System(), len(selected)-failed, len(selected), slowest.Milliseconds())
	if failed > 0 {
		return fmt.Errorf("%d steps failed", failed)
	}
	return nil
}

func logIn(c *cluster.Cluster, endpoint string) (*clientv3.Client, error) {
	return suite.Connect(clientv3.Config{
		Endpoints: []string{endpoint}, TLS: c.ClientTLS(), DialTimeout: time.Minute,
		Username: user, Password: password,
	})
}

// runStep returns the latency of the slowest write.
func runStep(c *cluster.Cluster, writers []*clientv3.Client, s step) (time.Duration, error) {
	before, err := term(writers)
	if err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancel(context.Background())
	latencies, errs := make([][]time.Duration, len(writers)), make([]error, len(writers))
	var writing sync.WaitGroup
	for i, client := range writers {
		writing.Go(func() { latencies[i], errs[i] = writeUntil(ctx, client) })
	}
	description, err := s.run()
	stop()
	writing.Wait()
	writes := slices.Concat(latencies...)
	errs = append(errs, err, newClientsAreServed(c))
	after, err := term(writers)
	if err == nil && after != before {
		err = fmt.Errorf("an election took place: the term rose from %d to %d", before, after)
	}
	if err = errors.Join(append(errs, err)...); err == nil {
		fmt.Printf("PASS %s: %s; %d writes, slowest %d ms\n",
			s.name, description, len(writes), slices.Max(writes).Milliseconds())
	}
	return slices.Max(writes), err
}

// writeUntil writes at least once, and returns the latencies.
func writeUntil(done context.Context, client *clientv3.Client) (latencies []time.Duration, _ error) {
	for {
		start := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), writeTimeout)
		_, err := client.Put(ctx, "flood/key", "value")
		cancel()
		if latencies = append(latencies, time.Since(start)); err != nil {
			return latencies, fmt.Errorf("a write through %s failed: %w", client.Endpoints()[0], err)
		}
		if done.Err() != nil {
			return latencies, nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// term returns the highest term of any member.
func term(clients []*clientv3.Client) (highest uint64, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, client := range clients {
		status, err := client.Status(ctx, client.Endpoints()[0])
		if err != nil {
			return 0, fmt.Errorf("status of %s: %w", client.Endpoints()[0], err)
		}
		highest = max(highest, status.RaftTerm)
	}
	return highest, nil
}

// newClientsAreServed allows the members some time to work off their queues.
func newClientsAreServed(c *cluster.Cluster) error {
	deadline := time.Now().Add(time.Minute)
	for _, endpoint := range c.Endpoints() {
		client, err := logIn(c, endpoint)
		for ; err != nil && time.Now().Before(deadline); client, err = logIn(c, endpoint) {
			time.Sleep(100 * time.Millisecond)
		}
		if err != nil {
			return fmt.Errorf("a new client cannot log in on %s: %w", endpoint, err)
		}
		client.Close()
	}
	return nil
}
