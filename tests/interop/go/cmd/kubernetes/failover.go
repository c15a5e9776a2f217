// This file kills each server of the store while writers increment counters in ConfigMaps.
//
// Each increment is conditional on the resource version, so a counter takes every value exactly
// once, even if the outcome of a write is unknown. A single watch must deliver all these values
// in order, each acknowledged one at the resource version of its acknowledgement.

package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"
)

const (
	writerCount   = 3
	writeInterval = 10 * time.Millisecond
	// lastValue replaces the counter at the end, which tells the watcher to stop.
	lastValue = "last"
)

// writer increments one counter.
type writer struct {
	name string
	// revisions maps each acknowledged value to its resource version. Only run writes to it.
	revisions map[string]string

	lock  sync.Mutex
	stats writeStats
	// lastWrite is the time of the most recent acknowledgement.
	lastWrite time.Time
}

type writeStats struct {
	acknowledged, failed int
	// pause is the longest time between two acknowledgements to the same writer.
	pause time.Duration
}

func (s writeStats) String() string {
	return fmt.Sprintf("longest write pause %d ms, %d failed", s.pause.Milliseconds(), s.failed)
}

func (w *writer) run(ctx context.Context, client *api, path string, current object) {
	for ; ctx.Err() == nil; time.Sleep(writeInterval) {
		counter, _ := strconv.Atoi(current.Data["value"])
		value := strconv.Itoa(counter + 1)
		var updated object
		err := client.do("PUT", path, fmt.Sprintf(
			`{"metadata": {"name": %q, "resourceVersion": %q}, "data": {"value": %q}}`,
			w.name, current.Metadata.ResourceVersion, value), &updated)
		w.record(err)
		if err == nil {
			w.revisions[value] = updated.Metadata.ResourceVersion
			current = updated
		} else if client.get(path, &updated) == nil {
			current = updated
		}
	}
}

func (w *writer) record(err error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	if err != nil {
		w.stats.failed++
		fmt.Printf("     %s\n", err)
		return
	}
	w.stats.acknowledged++
	w.stats.pause = max(w.stats.pause, time.Since(w.lastWrite))
	w.lastWrite = time.Now()
}

// takeStats returns the statistics since the previous call.
func (w *writer) takeStats() (stats writeStats) {
	w.lock.Lock()
	defer w.lock.Unlock()
	stats, w.stats = w.stats, writeStats{}
	return stats
}

func (s *suite) failover() error {
	namespace, err := s.namespace("failover")
	if err != nil {
		return err
	}
	collection := namespace + "/configmaps"
	var writers []*writer
	var initial []object
	for i := range writerCount {
		w := &writer{name: fmt.Sprint("counter-", i), revisions: map[string]string{}}
		created, err := s.create(collection, configMap(w.name, "0"))
		if err != nil {
			return err
		}
		writers, initial = append(writers, w), append(initial, created)
	}
	watch, err := s.watch(collection, "fieldSelector=metadata.name!%3Dkube-root-ca.crt",
		initial[writerCount-1].Metadata.ResourceVersion)
	if err != nil {
		return err
	}
	defer watch.Close()
	var events []object
	watched := make(chan error, 1)
	go func() {
		var err error
		events, err = collect(watch)
		watched <- err
	}()

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i, w := range writers {
		w.lastWrite = time.Now()
		running.Go(func() { w.run(ctx, &s.api, collection+"/"+w.name, initial[i]) })
	}
	err = s.killEachServer(writers)
	cancel()
	running.Wait()
	if err != nil {
		return err
	}
	for _, w := range writers {
		if _, err := s.patch(collection+"/"+w.name, configMap(w.name, lastValue)); err != nil {
			return err
		}
	}
	if err := <-watched; err != nil {
		return err
	}
	fmt.Printf("     the watch delivered %d updates\n", len(events))
	return verify(events, writers)
}

// killEachServer starts with the leader, so that at least one election takes place.
func (s *suite) killEachServer(writers []*writer) error {
	if _, err := s.waitForWrites(writers); err != nil {
		return err
	}
	first, err := s.store.Leader()
	if err != nil {
		return err
	}
	for i := range s.store.Size() {
		if err := s.killAndRestart((first+i)%s.store.Size(), writers); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) killAndRestart(member int, writers []*writer) error {
	leader, err := s.store.Leader()
	if err != nil {
		return err
	}
	killed := time.Now()
	s.store.Kill(member)
	stats, err := s.waitForWrites(writers)
	if err != nil {
		return err
	}
	role := "follower"
	if member == leader {
		role = "leader"
		s.leaderPause = max(s.leaderPause, stats.pause)
	}
	fmt.Printf("     killed s%d (%s): %s\n", member+1, role, stats)
	if err := s.store.Restart(member); err != nil {
		return err
	}
	if err := s.store.WaitHealthy(member); err != nil {
		return err
	}
	// gRPC waits before it reconnects: 1 s at first, then 1.6 times as long, with 20% jitter.
	// Without this delay, the next pause could measure that backoff instead of the store.
	time.Sleep(1200*time.Millisecond + time.Since(killed)*3/4)
	if stats, err = s.waitForWrites(writers); err == nil {
		fmt.Printf("     restarted s%d: %s\n", member+1, stats)
	}
	return err
}

// waitForWrites waits for 20 more acknowledgements to each writer. It returns the failures and the
// longest pause since the previous call.
func (s *suite) waitForWrites(writers []*writer) (total writeStats, err error) {
	acknowledged := make([]int, len(writers))
	first := true
	err = s.eventually(func() (err error) {
		for i, w := range writers {
			stats := w.takeStats()
			total.failed += stats.failed
			total.pause = max(total.pause, stats.pause)
			if !first {
				acknowledged[i] += stats.acknowledged
			}
			if acknowledged[i] < 20 {
				err = fmt.Errorf("the writes to %s have stopped", w.name)
			}
		}
		first = false
		return err
	})
	return total, err
}

// collect returns the updates up to the last value of every counter.
func collect(w *watch) (updates []object, err error) {
	for finished := 0; finished < writerCount; {
		update, err := w.expect("MODIFIED")
		if err != nil {
			return nil, err
		}
		if update.Data["value"] == lastValue {
			finished++
		} else {
			updates = append(updates, update)
		}
	}
	return updates, nil
}

func verify(updates []object, writers []*writer) error {
	revisions := map[string]map[string]string{}
	for _, w := range writers {
		revisions[w.name] = map[string]string{}
	}
	previous := 0
	for _, update := range updates {
		name, value := update.Metadata.Name, update.Data["value"]
		revision, _ := strconv.Atoi(update.Metadata.ResourceVersion)
		if revision <= previous {
			return fmt.Errorf("the watch delivered revision %d after %d", revision, previous)
		}
		previous = revision
		if next := strconv.Itoa(len(revisions[name]) + 1); value != next {
			return fmt.Errorf("the watch delivered %s=%s, expected %s", name, value, next)
		}
		revisions[name][value] = update.Metadata.ResourceVersion
	}
	for _, w := range writers {
		for value, acknowledged := range w.revisions {
			if watched := revisions[w.name][value]; watched != acknowledged {
				return fmt.Errorf("%s=%s was acknowledged at revision %s; the watch has %s",
					w.name, value, acknowledged, cmp.Or(watched, "no such update"))
			}
		}
	}
	return nil
}
