// Command bad-input sends invalid and abusive requests to a cluster of three members. After each
// step it checks the servers' memory, that a new client is served, and that no election took place.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	storeMiB    = flag.Int("store", suite.Pick(20, 200), "size of the large store, in MiB")
	growthMiB   = flag.Int("growth", 256, "how far a step may raise a server's memory, in MiB")
	connections = flag.Int("connections", 10_000, "number of idle connections")
	only        = flag.String("only", "", "run only the steps whose name contains this `text`")
	hold        = flag.Duration("hold", suite.Pick(2*time.Second, 10*time.Second),
		"how long clients stay idle")
)

// target is the cluster under test.
type target struct {
	*cluster.Cluster
	leader, follower string
	// client connects before the first step.
	client   *clientv3.Client
	term     uint64
	hasStore bool
	// peakMiB is the highest resident memory of any server so far.
	peakMiB int
}

type step struct {
	name string
	run  func(context.Context) error
	// needsStore means that the step reads the large store.
	needsStore bool
	// extraMiB is the data that the step adds to the store, with its copies in the log.
	extraMiB int
}

func main() {
	flag.Parse()
	suite.Main(func(system cluster.System) error {
		return suite.WithCluster(cluster.Options{System: system, ClientCompaction: true}, run)
	})
}

// findLeader runs before each step, because a failed step may have caused an election.
func (t *target) findLeader() error {
	leader, err := t.Leader()
	t.leader, t.follower = t.Endpoints()[leader], t.Endpoints()[(leader+1)%t.Size()]
	return err
}

func run(c *cluster.Cluster) error {
	t := &target{Cluster: c}
	err := t.findLeader()
	if err != nil {
		return err
	}
	if t.client, err = suite.NewClient(t.leader); err != nil {
		return err
	}
	defer t.client.Close()
	if err := t.checkCluster(); err != nil {
		return err
	}
	steps := []step{
		{name: "oversized messages", run: t.probe(oversized())},
		{name: "nested transactions", run: t.probe(nested())},
		{name: "invalid encodings", run: t.probe(invalid())},
		{name: "negative numbers", run: t.probe(negative())},
	}
	if c.System() == cluster.Kvctl {
		steps = append(steps, t.floods()...)
	} else {
		fmt.Println("etcd: the floods are not run, because its memory is not bounded")
	}
	steps = slices.DeleteFunc(steps, func(s step) bool { return !strings.Contains(s.name, *only) })
	if len(steps) == 0 {
		return fmt.Errorf("no step matches %q", *only)
	}
	failed := 0
	for _, s := range steps {
		if err := t.runStep(s); err != nil {
			fmt.Printf("FAIL %s: %v\n", s.name, err)
			failed++
		}
	}
	summary.Printf("%s: %d of %d steps passed, peak memory %d MiB",
		c.System(), len(steps)-failed, len(steps), t.peakMiB)
	if failed > 0 {
		return fmt.Errorf("%d steps failed", failed)
	}
	return nil
}

func (t *target) runStep(s step) error {
	timeout := suite.Pick(2*time.Minute, 10*time.Minute)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if s.needsStore {
		if err := t.writeStore(ctx); err != nil {
			return err
		}
	}
	if err := t.findLeader(); err != nil {
		return err
	}
	before, err := resetPeakMemory(t.Cluster)
	if err != nil {
		return err
	}
	start := time.Now()
	err = s.run(ctx)
	cancel()
	peaks, peakErr := memory(t.Cluster, "VmHWM")
	growth, limit := 0, *growthMiB+s.extraMiB
	for i, peak := range peaks {
		growth, t.peakMiB = max(growth, peak-before[i]), max(t.peakMiB, peak)
	}
	fmt.Printf("%s: %s: %.1f s, peak memory %v MiB, growth %d MiB (limit %d)\n",
		t.System(), s.name, time.Since(start).Seconds(), peaks, growth, limit)
	if growth > limit {
		err = errors.Join(err, fmt.Errorf("memory grew by %d MiB", growth))
	}
	return errors.Join(err, peakErr, t.checkCluster())
}

// checkCluster checks that each member serves a new client in the same term as before.
func (t *target) checkCluster() error {
	for _, endpoint := range t.Endpoints() {
		client, err := suite.NewClient(endpoint)
		if err != nil {
			return err
		}
		term, err := writeAndRead(client)
		client.Close()
		if err != nil {
			return fmt.Errorf("%s does not serve a new client: %w", endpoint, err)
		}
		before := t.term
		if t.term = term; before != 0 && term != before {
			return fmt.Errorf("an election took place: term %d, was %d", term, before)
		}
	}
	return nil
}

// writeAndRead does what a normal client does, and returns the term.
func writeAndRead(client *clientv3.Client) (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	value := time.Now().String()
	if _, err := client.Put(ctx, "normal", value); err != nil {
		return 0, err
	}
	response, err := client.Get(ctx, "normal")
	if err != nil {
		return 0, err
	}
	if len(response.Kvs) != 1 || string(response.Kvs[0].Value) != value {
		return 0, fmt.Errorf("read %v after writing %q", response.Kvs, value)
	}
	return response.Header.RaftTerm, nil
}
