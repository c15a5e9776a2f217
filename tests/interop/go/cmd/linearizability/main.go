// Command linearizability records the operations and watch events of official Go clients while it
// kills, pauses and partitions the members of a cluster, and then checks the history.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	duration = flag.Duration("duration", suite.Pick(20*time.Second, 10*time.Minute),
		"how long to inject faults")
	rate         = flag.Int("rate", 200, "maximum number of operations per second")
	seed         = flag.Uint64("seed", 1, "seed for the choice of operations and faults")
	checkTimeout = flag.Duration("check-timeout", 2*time.Minute, "time limit for Porcupine")
	serializable = flag.Bool("serializable", false, "request stale reads; the check then fails")
)

func main() {
	flag.Parse()
	suite.Main(func(system cluster.System) error {
		if *etcds != "" {
			return runTakeovers()
		}
		links := faults.NewNetwork()
		defer links.Close()
		options := cluster.Options{System: system, ClientCompaction: true, PeerProxy: links.Proxy}
		return suite.WithCluster(options, func(c *cluster.Cluster) error {
			links.Attach(c)
			return runFaults(c, links)
		})
	})
}

func runFaults(c *cluster.Cluster, links *faults.Network) error {
	injector := faults.Injector{Cluster: c, Links: links, Random: rand.New(rand.NewPCG(*seed, 0))}
	count := 0
	recorded, term, err := record(c, func() (err error) {
		// Even the shortest run has a partition, a kill and a pause.
		for start := time.Now(); err == nil && (count < 3 || time.Since(start) < *duration); count++ {
			err = injector.Inject(faults.Basic[count%len(faults.Basic)])
		}
		return err
	})
	if err != nil {
		return err
	}
	summary.Printf("%s: %v, %d faults, final term %d, %s", c.System(), *duration, count,
		term, recorded.counts())
	if err := recorded.check(filepath.Join(c.Dir(), "history.html")); err != nil {
		return err
	}
	if err := recorded.checkTampered(); err != nil {
		return err
	}
	summary.Printf("linearizable, no gaps in %d watches", len(recorded.watches))
	return nil
}

// record runs the workload during disturb, and returns its history and the final term.
func record(c *cluster.Cluster, disturb func() error) (recorded history, term uint64, err error) {
	// One client is tied to each member, so that partitioned members keep receiving requests.
	// The last client uses all members.
	var endpoints [][]string
	for _, endpoint := range c.Endpoints() {
		endpoints = append(endpoints, []string{endpoint})
	}
	endpoints = append(endpoints, c.Endpoints())
	load, err := newWorkload(endpoints)
	if err != nil {
		return recorded, 0, err
	}
	defer load.close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var watchers []*watcher
	for i, client := range load.clients {
		watchers = append(watchers, startWatcher(ctx, client, fmt.Sprint(endpoints[i])))
	}

	stop := load.start()
	err = disturb()
	stop()
	if err != nil {
		return recorded, 0, err
	}
	last, err := load.finish()
	if err != nil {
		return recorded, 0, err
	}
	recorded.operations = load.operations
	if *prepare.Enabled {
		// The other watches have received the earlier revisions from etcd, not from prepared files.
		for i, client := range load.clients[:c.Size()] {
			watchers = append(watchers, startWatcher(ctx, client, fmt.Sprint(endpoints[i], " afterwards")))
		}
	}
	for _, w := range watchers {
		events, err := w.wait(last)
		if err != nil {
			return recorded, 0, err
		}
		recorded.watches = append(recorded.watches, watched{w.name, events})
	}
	return recorded, load.term, nil
}
