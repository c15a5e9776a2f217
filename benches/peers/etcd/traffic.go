// This file decides when the requests of a workload start, and records their latency.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// patience is how long requests or events may make no progress.
const patience = 2 * time.Minute

// A request gets the number of its caller, which is less than writers.
type request func(ctx context.Context, kv pb.KVClient, caller int) error

func (s *servers) dialLeader() (*grpc.ClientConn, error) {
	leader, err := s.cluster.Leader()
	if err != nil {
		return nil, err
	}
	return s.cluster.Dial(leader)
}

// awaitProgress waits until a counter reaches its goal. It gives up if the counter stalls.
func awaitProgress(ctx context.Context, counter *atomic.Int64, goal int64) bool {
	last, changed := counter.Load(), time.Now()
	for ; last < goal; time.Sleep(20 * time.Millisecond) {
		if now := counter.Load(); now != last {
			last, changed = now, time.Now()
		} else if ctx.Err() != nil || time.Since(changed) > patience {
			return false
		}
	}
	return true
}

// saturate sends count writes to the leader in a closed loop. It retries those that fail, which the
// workload counts, so that the store reaches its size.
func (s *servers) saturate(count int,
	send func(ctx context.Context, kv pb.KVClient, writer, number int) error,
) error {
	conn, err := s.dialLeader()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(context.Background())
	var started, finished atomic.Int64
	var firstFailure sync.Once
	var running sync.WaitGroup
	for writer := range writers {
		running.Go(func() {
			kv := pb.NewKVClient(conn)
			for n := int(started.Add(1)) - 1; n < count && ctx.Err() == nil; {
				if err := send(ctx, kv, writer, n); err != nil {
					firstFailure.Do(func() { log.Printf("a write failed: %v", err) })
					time.Sleep(time.Second)
					continue
				}
				finished.Add(1)
				n = int(started.Add(1)) - 1
			}
		})
	}
	if !awaitProgress(ctx, &finished, int64(count)) {
		err = fmt.Errorf("the writes stalled after %d of %d", finished.Load(), count)
	}
	cancel(nil)
	running.Wait()
	return err
}

// create writes the first version of every key of the workload.
func (s *servers) create() error {
	w := s.workload
	batches := (len(w.states) + w.batch - 1) / w.batch
	return s.saturate(batches, func(ctx context.Context, kv pb.KVClient, writer, n int) error {
		first := n * w.batch
		return w.write(ctx, kv, writer, w.collection, first, min(w.batch, len(w.states)-first))
	})
}

// overwrite updates the keys until about this many bytes have become history.
func (s *servers) overwrite(bytes float64) error {
	w := s.workload
	count := int(bytes) / w.updateBytes * leaseInterval / (leaseInterval - 1)
	return s.saturate(count, func(ctx context.Context, kv pb.KVClient, writer, _ int) error {
		return w.update(ctx, kv, writer)
	})
}

// watched runs work while a watcher on the leader verifies every change.
func (s *servers) watched(work func() error) error {
	conn, err := s.dialLeader()
	if err != nil {
		return err
	}
	defer conn.Close()
	finish, err := s.workload.watch(conn)
	if err != nil {
		return err
	}
	return errors.Join(work(), finish())
}

// A sample is one request of an open loop. Its latency counts from the time at which it was due,
// so a server that stalls is charged for the requests that had to wait.
type sample struct {
	due     time.Time
	latency time.Duration
}

type samples []sample

// pace sends requests to the leader at a fixed rate, until the returned function is called.
func (s *servers) pace(rate int, send request) (stop func() (samples, error)) {
	conn, err := s.dialLeader()
	if err != nil {
		return func() (samples, error) { return nil, err }
	}
	finish := pace([]*grpc.ClientConn{conn}, rate, send)
	return func() (samples, error) {
		defer conn.Close()
		return finish()
	}
}

// pace spreads the callers over the connections.
func pace(conns []*grpc.ClientConn, rate int, send request) (stop func() (samples, error)) {
	// A deadline would be sent with every request, and cost the server a timer.
	ctx, cancel := context.WithCancel(context.Background())
	var stopped atomic.Bool
	var running sync.WaitGroup
	var results [writers]samples
	var failures [writers]error
	dueTimes := make(chan time.Time, rate*int(patience.Seconds()))
	running.Go(func() {
		defer close(dueTimes)
		for due := time.Now(); !stopped.Load(); due = due.Add(time.Second / time.Duration(rate)) {
			// Go's timers can be a millisecond late, which would count as latency.
			for time.Until(due) > 0 {
				pause := syscall.NsecToTimespec(int64(time.Until(due)))
				_ = syscall.Nanosleep(&pause, nil) // The loop resumes an interrupted sleep.
			}
			dueTimes <- due
		}
	})
	for caller := range writers {
		running.Go(func() {
			kv := pb.NewKVClient(conns[caller%len(conns)])
			for due := range dueTimes {
				failures[caller] = cmp.Or(failures[caller], send(ctx, kv, caller))
				results[caller] = append(results[caller], sample{due, time.Since(due)})
			}
		})
	}
	return func() (samples, error) {
		defer cancel()
		defer time.AfterFunc(patience, cancel).Stop()
		stopped.Store(true)
		running.Wait()
		return slices.Concat(results[:]...), cmp.Or(failures[:]...)
	}
}

// between returns the requests that were due in a period.
func (all samples) between(from, until time.Time) samples {
	return slices.DeleteFunc(slices.Clone(all), func(s sample) bool {
		return s.due.Before(from) || s.due.After(until)
	})
}

// quantileMs sorts the samples.
func (all samples) quantileMs(share float64) float64 {
	if len(all) == 0 {
		return 0
	}
	slices.SortFunc(all, func(a, b sample) int { return cmp.Compare(a.latency, b.latency) })
	return all[int(share*float64(len(all)-1))].latency.Seconds() * 1e3
}

// logProgress logs the state of the workload and the servers every 30 seconds, until they stop.
func (s *servers) logProgress() {
	ticker, done := time.NewTicker(30*time.Second), make(chan struct{})
	s.cleanUp = append(s.cleanUp, func() { close(done) })
	go func() {
		defer ticker.Stop()
		for w := s.workload; ; {
			select {
			case <-done:
				return
			case <-ticker.C:
			}
			line := fmt.Sprintf("%s: %d writes (%.2f GB), %d failed, %d listed; MiB of", s.Name,
				w.writes.Load(), float64(w.valueBytes.Load())/1e9, w.failedWrites.Load(),
				w.listed.Load())
			line += " anonymous memory/state/log:"
			for i := range s.cluster.Size() {
				now := s.usage(i)
				line += fmt.Sprintf(" %.0f/%.0f/%.0f",
					now.anonymous/mebibyte, now.state/mebibyte, now.log/mebibyte)
			}
			log.Print(line)
		}
	}()
}
