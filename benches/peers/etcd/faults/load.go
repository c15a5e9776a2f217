// This file runs closed loops of calls, and summarizes them.

package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/suite"
)

// warmUp is the load before each fault.
const warmUp = time.Second

type sample struct {
	start, end time.Time
	failed     bool
}

type samples []sample

// A load has callers that each put a key of their own, and one that reads.
type load struct {
	client  *clientv3.Client
	stop    context.CancelFunc
	running sync.WaitGroup
	puts    []samples
	reads   samples
}

func keyOf(caller int) string { return fmt.Sprint("caller/", caller) }

// startLoad returns after the warm-up.
func (t trial) startLoad(timeout time.Duration) (*load, error) {
	client, err := suite.NewClient(t.Endpoints()...)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	l := &load{client: client, stop: stop, puts: make([]samples, t.callers)}
	repeat := func(into *samples, pause time.Duration, call func(context.Context) error) {
		for ; ctx.Err() == nil; time.Sleep(pause) {
			limited, cancel := context.WithTimeout(context.Background(), timeout)
			start := time.Now()
			err := call(limited)
			*into = append(*into, sample{start, time.Now(), err != nil})
			cancel()
		}
	}
	for caller := range t.callers {
		l.running.Go(func() {
			repeat(&l.puts[caller], 0, func(ctx context.Context) error {
				_, err := client.Put(ctx, keyOf(caller), fmt.Sprint(len(l.puts[caller])))
				return err
			})
		})
	}
	l.running.Go(func() {
		repeat(&l.reads, 100*time.Millisecond, func(ctx context.Context) error {
			_, err := client.Get(ctx, keyOf(0))
			return err
		})
	})
	time.Sleep(warmUp)
	return l, nil
}

// finish waits for the calls in flight, and returns all puts.
func (l *load) finish() samples {
	l.stop()
	l.running.Wait()
	return slices.Concat(l.puts...)
}

// close fails unless the version of each key lies between its acknowledged and its attempted puts.
func (l *load) close() error {
	defer l.client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for caller, puts := range l.puts {
		response, err := l.client.Get(ctx, keyOf(caller))
		if err != nil {
			return err
		}
		version := 0
		for _, kv := range response.Kvs {
			version = int(kv.Version)
		}
		if version > len(puts) || version < len(puts)-puts.failed() {
			return fmt.Errorf("%s has version %d after %d puts, of which %d failed",
				keyOf(caller), version, len(puts), puts.failed())
		}
	}
	return nil
}

func (s samples) startedAfter(moment time.Time) samples {
	return slices.DeleteFunc(slices.Clone(s), func(it sample) bool { return it.start.Before(moment) })
}

func (s samples) failed() (count int) {
	for _, it := range s {
		if it.failed {
			count++
		}
	}
	return count
}

func (s samples) failures() string { return fmt.Sprint(s.failed(), " of ", len(s)) }

// p90 includes the calls that have failed.
func (s samples) p90() string {
	if len(s) == 0 {
		return "no call"
	}
	var latencies []time.Duration
	for _, it := range s {
		latencies = append(latencies, it.end.Sub(it.start))
	}
	slices.Sort(latencies)
	return fmt.Sprintf("%.1f", latencies[len(latencies)*9/10].Seconds()*1e3)
}

// gap is the longest time without a success, until the last call has ended.
func (s samples) gap() string {
	sorted := slices.SortedFunc(slices.Values(s), func(a, b sample) int { return a.end.Compare(b.end) })
	var longest time.Duration
	previous := sorted[0].start
	for _, it := range sorted {
		longest = max(longest, it.end.Sub(previous))
		if !it.failed {
			previous = it.end
		}
	}
	return fmt.Sprintf("%.2f", longest.Seconds())
}
