// This file cuts the first member off for a few seconds while the API server lists from the store.
// It does that with RangeStream, which etcd's client does not retry.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/summary"
)

// briefPartitionTime is shorter than the time for which either store lets a request wait.
const briefPartitionTime = 5 * time.Second

func runBriefPartition(system cluster.System, endpoints int) error {
	links := faults.NewNetwork()
	defer links.Close()
	checks := []check{{"lists", func(s *suite) error { return s.listInPartition(links) }}}
	if endpoints > 1 {
		checks = append(checks, check{"equal puts", func(s *suite) error { return s.putInPartition(links) }})
	}
	_, err := variant{
		store:   cluster.Options{PeerProxy: links.Proxy, EtcdTiming: true},
		prepare: func(s *suite) error { links.Attach(s.store); s.endpoints = endpoints; return nil },
		checks:  checks,
	}.run(system)
	return err
}

// listInPartition lists 20 times per second. Each list must have every object that was created
// before it began.
func (s *suite) listInPartition(links *faults.Network) error {
	namespace, err := s.namespace("lists")
	if err != nil {
		return err
	}
	collection := namespace + "/configmaps"
	var running sync.WaitGroup
	var lock sync.Mutex
	var created atomic.Int64
	var lists, failed, stale int
	var longest time.Duration
	links.Isolate(0)
	for start := time.Now(); time.Since(start) < briefPartitionTime; lists++ {
		name := fmt.Sprint("map-", lists)
		running.Go(func() {
			if _, err := s.create(collection, configMap(name, name)); err == nil {
				created.Add(1)
			}
		})
		running.Go(func() {
			var list object
			begun, expected := time.Now(), int(created.Load())
			err := s.get(collection, &list)
			lock.Lock()
			defer lock.Unlock()
			longest = max(longest, time.Since(begun))
			if err != nil {
				failed++
			} else if len(list.Items) < expected {
				stale++
			}
		})
		time.Sleep(50 * time.Millisecond)
	}
	links.Heal()
	running.Wait()
	summary.Printf("%s, %d endpoints: of %d lists, %d failed and %d were stale; the longest took %.1f s",
		s.store.System(), s.endpoints, lists, failed, stale, longest.Seconds())
	if stale > 0 || s.store.System() == cluster.Kvctl && failed > 0 {
		err = errors.New("a list has failed, or was stale")
	}
	return errors.Join(err, s.store.WaitHealthy())
}

// putInPartition sends equal puts that require a leader, once the member has noticed its isolation.
func (s *suite) putInPartition(links *faults.Network) error {
	const puts = 300
	client, err := clientv3.New(clientv3.Config{Endpoints: s.store.URLs(), Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer client.Close()
	links.Isolate(0)
	time.Sleep(briefPartitionTime)
	start, failed := time.Now(), 0
	for range puts {
		ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(context.Background()), 2*time.Second)
		if _, err := client.Put(ctx, "equal", "value"); err != nil {
			failed++
		}
		cancel()
	}
	summary.Printf("%s: of %d equal puts, %d failed; they took %.1f s",
		s.store.System(), puts, failed, time.Since(start).Seconds())
	links.Heal()
	if s.store.System() == cluster.Kvctl && failed > 0 {
		err = errors.New("a put has failed")
	}
	return errors.Join(err, s.store.WaitHealthy())
}
