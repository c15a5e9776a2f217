// This file cuts each member off from its peers in turn, and reports what that costs each library.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

const (
	// partitionTime exceeds the request timeout of both systems.
	partitionTime      = 12 * time.Second
	leasesPerPartition = 6
)

// tally is what the partitions have cost one client.
type tally struct{ succeeded, failed, reopened, expired int }

func runPartitions(options cluster.Options) error {
	links := faults.NewNetwork()
	defer links.Close()
	options.PeerProxy, options.EtcdTiming = links.Proxy, true
	return suite.WithCluster(options, func(c *cluster.Cluster) error {
		links.Attach(c)
		t, tallies := &test{cluster: c}, map[*client]*tally{}
		for _, argument := range os.Args[2:] {
			name, line, _ := strings.Cut(argument, "=")
			started, err := startClient(c.Dir(), name, line, c.URLs())
			if err != nil {
				return err
			}
			defer started.Kill()
			t.clients, tallies[started] = append(t.clients, started), &tally{}
		}
		// The leader is last, so that each member is cut off in its original role.
		leader, err := c.Leader()
		for i := 1; i <= c.Size() && err == nil; i++ {
			err = t.partition(links, (leader+i)%c.Size(), tallies)
		}
		for _, client := range t.clients {
			it := tallies[client]
			summary.Printf("%s, %s: %d rounds succeeded, %d failed, %d of %d leases expired",
				c.System(), client.name, it.succeeded, it.failed, it.expired, c.Size()*leasesPerPartition)
			isGo := strings.HasPrefix(client.name, "go-")
			if c.System() == cluster.Kvctl && (it.reopened > 0 || isGo && it.expired > 0) {
				err = errors.Join(err, fmt.Errorf("%s has lost a watch or a lease", client.name))
			}
		}
		return errors.Join(append(t.failures, err)...)
	})
}

func (t *test) partition(links *faults.Network, member int, tallies map[*client]*tally) error {
	prefix := func(c *client) string { return fmt.Sprint("lease/", member, "/", c.name, "/") }
	err := t.eachClient(func(c *client) error {
		for i := range leasesPerPartition {
			if worked, err := c.work(fmt.Sprint(prefix(c), i), tallies[c]); !worked {
				return errors.Join(errors.New("could not create a lease"), err)
			}
		}
		return nil
	})
	if err = errors.Join(err, t.write(1)); err != nil {
		return err
	}
	links.Isolate(member)
	end := time.Now().Add(partitionTime)
	time.AfterFunc(partitionTime, links.Heal)
	err = t.eachClient(func(c *client) error {
		for ; time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			worked, err := c.work(c.name, tallies[c])
			if err != nil {
				return err
			}
			if worked {
				tallies[c].succeeded++
			} else {
				tallies[c].failed++
			}
		}
		return nil
	})
	if err = errors.Join(err, t.cluster.WaitHealthy(), t.write(1)); err != nil {
		return err
	}
	t.check(fmt.Sprint("partition of s", member+1), true)
	root, err := suite.Connect(clientv3.Config{
		Endpoints: t.cluster.Endpoints(), Username: "root", Password: cluster.RootPassword,
	})
	if err != nil {
		return err
	}
	defer root.Close()
	return t.eachClient(func(c *client) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		left, err := root.Get(ctx, prefix(c), clientv3.WithPrefix())
		if err == nil {
			tallies[c].expired += leasesPerPartition - int(left.Count)
		}
		return err
	})
}

func (t *test) eachClient(action func(*client) error) error {
	results := make([]error, len(t.clients))
	var running sync.WaitGroup
	for i, c := range t.clients {
		running.Go(func() {
			if err := action(c); err != nil {
				results[i] = fmt.Errorf("%s: %w", c.name, err)
			}
		})
	}
	running.Wait()
	return errors.Join(results...)
}

// work sends one key, and returns whether its operations have succeeded.
func (c *client) work(key string, counts *tally) (bool, error) {
	if err := c.pipe.SetReadDeadline(time.Now().Add(90 * time.Second)); err != nil {
		return false, err
	}
	fmt.Fprintln(c.input, key)
	for c.lines.Scan() {
		switch line := c.lines.Text(); line {
		case "ok", "failed":
			return line == "ok", nil
		case fmt.Sprint(c.version + 1):
			c.version++
		case "reopened":
			counts.reopened++
		default:
			return false, fmt.Errorf("printed %q after event %d", line, c.version)
		}
	}
	return false, fmt.Errorf("stopped after event %d (%v)", c.version, c.lines.Err())
}
