package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// checkHandovers passes the lock from each kind of contender to each kind, and returns the number
// of pairs. The observers run throughout.
func (r recipe) checkHandovers(ctx context.Context, client *clientv3.Client) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	observed := startObservers(ctx, r)
	defer observed.running.Wait()
	defer cancel()
	kinds := slices.Sorted(maps.Keys(r.contenders))
	for _, first := range kinds {
		for _, second := range kinds {
			if err := r.handOver(ctx, client, observed, first, second); err != nil {
				return 0, fmt.Errorf("from %s to %s: %w", first, second, err)
			}
		}
	}
	return len(kinds) * len(kinds), nil
}

func (r recipe) handOver(
	ctx context.Context, client *clientv3.Client, observed *observations, first, second string,
) error {
	queueLength := func(length int64) error {
		return eventually(ctx, func() (bool, error) {
			queue, err := client.Get(ctx, r.name+"/", clientv3.WithPrefix())
			return err == nil && queue.Count == length, err
		})
	}
	firstValue, secondValue := first+" before "+second, second+" after "+first
	release, err := r.contenders[first](ctx, r.name, firstValue)
	if err != nil {
		return err
	}
	var releaseSecond func() error
	acquired := make(chan error, 1)
	go func() {
		var err error
		releaseSecond, err = r.contenders[second](ctx, r.name, secondValue)
		acquired <- err
	}()
	if err := queueLength(2); err != nil {
		return fmt.Errorf("the second contender did not join the queue: %w", err)
	}
	select {
	case err := <-acquired:
		return errors.Join(errors.New("the second contender did not wait"), err)
	case <-time.After(100 * time.Millisecond):
	}
	if err := errors.Join(observed.await(ctx, firstValue), release()); err != nil {
		return err
	}
	if err := <-acquired; err != nil {
		return err
	}
	return errors.Join(observed.await(ctx, secondValue), releaseSecond(), queueLength(0))
}

// observations has the latest value that each observer reported, or its error.
type observations struct {
	names   []string
	latest  sync.Map
	running sync.WaitGroup
}

func startObservers(ctx context.Context, r recipe) *observations {
	o := &observations{names: slices.Collect(maps.Keys(r.observers))}
	for name, observe := range r.observers {
		o.running.Go(func() {
			err := observe(ctx, r.name, func(value string) { o.latest.Store(name, value) })
			o.latest.Store(name, fmt.Errorf("it ended: %w", err))
		})
	}
	return o
}

// await waits until every observer reports the value.
func (o *observations) await(ctx context.Context, value string) error {
	for _, name := range o.names {
		var latest any
		err := eventually(ctx, func() (bool, error) {
			latest, _ = o.latest.Load(name)
			err, _ := latest.(error)
			return latest == value, err
		})
		if err != nil {
			return fmt.Errorf("observer %s reports %q, expected %q: %w", name, latest, value, err)
		}
	}
	return nil
}

// checkContention lets two contenders of each kind increment a counter without a transaction, and
// returns the number of increments.
func (r recipe) checkContention(
	ctx context.Context, client *clientv3.Client, rounds int,
) (int, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	shared := counter{client: client, key: "counter-" + r.name}
	var running sync.WaitGroup
	for kind, acquire := range r.contenders {
		for range 2 {
			running.Go(func() {
				for round := 0; round < rounds && ctx.Err() == nil; round++ {
					release, err := acquire(ctx, r.name, kind)
					if err == nil {
						err = errors.Join(shared.increment(ctx), release())
					}
					if err != nil {
						fail(fmt.Errorf("%s: %w", kind, err))
					}
				}
			})
		}
	}
	running.Wait()
	if err := context.Cause(ctx); err != nil {
		return 0, err
	}
	count, err := shared.read(ctx)
	if expected := 2 * rounds * len(r.contenders); err == nil && count != expected {
		err = fmt.Errorf("the counter is %d after %d increments", count, expected)
	}
	return count, err
}

type counter struct {
	client *clientv3.Client
	key    string
	inUse  atomic.Bool
}

func (c *counter) read(ctx context.Context) (int, error) {
	response, err := c.client.Get(ctx, c.key)
	if err != nil || len(response.Kvs) == 0 {
		return 0, err
	}
	return strconv.Atoi(string(response.Kvs[0].Value))
}

func (c *counter) increment(ctx context.Context) error {
	if c.inUse.Swap(true) {
		return errors.New("two contenders hold the lock")
	}
	defer c.inUse.Store(false)
	count, err := c.read(ctx)
	if err != nil {
		return err
	}
	// The delay gives a second holder time to overlap.
	time.Sleep(10 * time.Millisecond)
	_, err = c.client.Put(ctx, c.key, strconv.Itoa(count+1))
	return err
}
