// Command locks checks that the locks and elections of kvctl's command line, etcdctl, the Go
// client's concurrency package and the v3lock and v3election services exclude each other.
// Against etcd, kvctl's command line is left out.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

// A contender waits until it holds the lock or leads the election called name. The value is what
// observers of an election see.
type contender func(ctx context.Context, name, value string) (release func() error, err error)

// An observer reports the value of each leader until the context ends.
type observer func(ctx context.Context, name string, report func(value string)) error

// recipe lists the implementations of a lock or of an election by name.
type recipe struct {
	name       string
	contenders map[string]contender
	observers  map[string]observer
}

func main() {
	suite.Main(func(system cluster.System) error {
		return suite.WithCluster(cluster.Options{System: system, NoFsync: true}, run)
	})
}

func run(c *cluster.Cluster) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	client, err := suite.NewClient(c.Endpoints()...)
	if err != nil {
		return err
	}
	defer client.Close()
	lock, election := recipes(c, client)
	for _, r := range []recipe{lock, election} {
		pairs, err := r.checkHandovers(ctx, client)
		if err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		turns, err := r.checkContention(ctx, client, suite.Pick(5, 25))
		if err != nil {
			return fmt.Errorf("%s under contention: %w", r.name, err)
		}
		summary.Printf("%s %s: %d kinds, %d observers, %d handovers, %d contended turns",
			c.System(), r.name, len(r.contenders), len(r.observers), pairs, turns)
	}
	return nil
}

func recipes(c *cluster.Cluster, client *clientv3.Client) (lock, election recipe) {
	l, etcdctl := library{client}, etcdctl(c)
	lock = recipe{name: "lock", contenders: map[string]contender{
		"concurrency.Mutex": l.mutex,
		"v3lock":            l.lockService,
		"etcdctl lock":      etcdctl.lock,
	}}
	election = recipe{
		name: "election",
		contenders: map[string]contender{
			"concurrency.Election": l.campaign,
			"v3election":           l.campaignService,
			"etcdctl elect":        etcdctl.elect,
		},
		observers: map[string]observer{
			"concurrency.Election": l.observe,
			"v3election":           l.observeService,
			"etcdctl elect":        etcdctl.observer("--listen"),
		},
	}
	if c.System() == cluster.Kvctl {
		kvctl := kvctl(c)
		lock.contenders["kvctl lock"] = kvctl.lock
		election.contenders["kvctl elect"] = kvctl.elect
		election.observers["kvctl elect"] = kvctl.observer("--observe", "--output=value")
	}
	return lock, election
}

// eventually polls until condition holds.
func eventually(ctx context.Context, condition func() (bool, error)) error {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		holds, err := condition()
		if err = errors.Join(err, ctx.Err()); holds || err != nil {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
	return errors.New("timed out")
}
