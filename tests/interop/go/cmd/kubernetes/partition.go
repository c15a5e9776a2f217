// This file cuts a member of the store off from its peers while clients create ConfigMaps.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/summary"
)

const (
	partitionTime = 20 * time.Second
	// noticeTime is the start of a partition, whose writes are not counted.
	noticeTime = 3 * time.Second
)

func runPartitions(system cluster.System) error {
	links := faults.NewNetwork()
	defer links.Close()
	partition := func(role string, offset int) check {
		return check{"a partition of " + role, func(s *suite) error { return s.partition(links, role, offset) }}
	}
	_, err := variant{
		store:      cluster.Options{PeerProxy: links.Proxy, EtcdTiming: true},
		watchCache: true,
		prepare:    func(s *suite) error { links.Attach(s.store); return nil },
		checks:     []check{partition("a follower", 1), partition("the leader", 0)},
	}.run(system)
	return errors.Join(err, runBriefPartition(system, 3), runBriefPartition(system, 1))
}

// partition isolates the member at an offset from the leader.
func (s *suite) partition(links *faults.Network, role string, offset int) error {
	namespace, err := s.namespace(fmt.Sprint("partition-", offset))
	if err != nil {
		return err
	}
	leader, err := s.store.Leader()
	if err != nil {
		return err
	}
	var lock sync.Mutex
	var running sync.WaitGroup
	var counted, failed, stale int
	start := time.Now()
	links.Isolate((leader + offset) % s.store.Size())
	for i := 0; time.Since(start) < partitionTime; i++ {
		running.Go(func() {
			isCounted := time.Since(start) > noticeTime
			isWritten, isListed := s.createAndList(namespace+"/configmaps", fmt.Sprint("map-", i))
			lock.Lock()
			defer lock.Unlock()
			if isCounted {
				counted++
				if !isWritten {
					failed++
				} else if !isListed {
					stale++
				}
			}
		})
		time.Sleep(50 * time.Millisecond)
	}
	running.Wait()
	links.Heal()
	summary.Printf("%s, %s: of %d creations, %d failed, and %d more were not in the watch cache in time",
		s.store.System(), role, counted, failed, stale)
	if s.store.System() == cluster.Kvctl && 100*failed >= counted {
		err = errors.New("1 % of the creations or more have failed")
	}
	return errors.Join(err, s.store.WaitHealthy())
}

// createAndList creates an object, and looks for it in the watch cache. Both must take at most 2 s.
func (s *suite) createAndList(collection, name string) (isWritten, isListed bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	succeeds := func(method, path, body string) bool {
		response, err := s.open(ctx, method, path, body)
		if err == nil {
			response.Close()
		}
		return err == nil
	}
	if !succeeds("POST", collection, configMap(name, name)) {
		return false, false
	}
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if succeeds("GET", collection+"/"+name+"?resourceVersion=0", "") {
			return true, true
		}
	}
	return true, false
}
