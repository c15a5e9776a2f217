// This file finds out which members serve. A member serves if it acknowledges a write, and then
// returns all acknowledged writes in a linearizable read.

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const prefix = "networks/"

// errLost is a failure on any network, whatever etcd does.
var errLost = errors.New("an acknowledged write is missing or has another value")

// A write has a key of its own, from which its value follows. It may therefore be retried.
type write struct {
	key        string
	valueBytes int
}

// value is random, so that it cannot be compressed.
func (w write) value() []byte {
	value := make([]byte, w.valueBytes)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(w.key))).Read(value) // It never fails.
	return value
}

type writes struct {
	count        atomic.Int64
	lock         sync.Mutex
	acknowledged []write
}

func (w *writes) next(valueBytes int) write {
	return write{fmt.Sprint(prefix, w.count.Add(1)), valueBytes}
}

func (w *writes) put(ctx context.Context, m *member, next write) error {
	if _, err := m.client.Put(ctx, next.key, string(next.value())); err != nil {
		return err
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	w.acknowledged = append(w.acknowledged, next)
	return nil
}

// verify requires that no put is in flight.
func (w *writes) verify(ctx context.Context, m *member) error {
	response, err := m.client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	values := map[string][]byte{}
	for _, pair := range response.Kvs {
		values[string(pair.Key)] = pair.Value
	}
	for _, want := range w.acknowledged {
		if !bytes.Equal(values[want.key], want.value()) {
			return fmt.Errorf("%w: %s", errLost, want.key)
		}
	}
	return nil
}

// retry repeats an attempt until it succeeds, the member exits, or the context ends. A request that
// is lost in an election gets no response, so each attempt has a deadline, which grows.
func (m *member) retry(ctx context.Context, first time.Duration, attempt func(context.Context) error,
) error {
	for timeout := first; ; time.Sleep(100 * time.Millisecond) {
		limited, cancel := context.WithTimeout(ctx, timeout)
		err := attempt(limited)
		if limited.Err() != nil {
			timeout += timeout / 2
		}
		cancel()
		switch {
		case err == nil, errors.Is(err, errLost), ctx.Err() != nil:
			return err
		case !m.process.Running():
			return fmt.Errorf("it has exited (%v)", m.process.Wait())
		}
	}
}

// attemptTime is the deadline of the first attempt at a small request.
const attemptTime = 2 * time.Second

// write retries a put. A large one gets more time, because retries would congest a slow link.
func (s *site) write(ctx context.Context, m *member, valueBytes int) error {
	next, extra := s.writes.next(valueBytes), time.Duration(valueBytes/100_000)*time.Second
	return m.retry(ctx, attemptTime+extra, func(ctx context.Context) error {
		return s.writes.put(ctx, m, next)
	})
}

// probe sets `serves` of the running members, and returns the errors of those that do not serve.
// It gives the others only as much time as the awaited members need.
func (s *site) probe(ctx context.Context, valueBytes int, awaited []*member) map[*member]error {
	var lock sync.Mutex
	problems := map[*member]error{}
	inParallel := func(members []*member, work func(context.Context, *member) error) {
		ctx, cancel := context.WithCancel(ctx)
		var required, optional sync.WaitGroup
		for _, m := range members {
			group := &optional
			if slices.Contains(awaited, m) {
				group = &required
			}
			group.Go(func() {
				err := work(ctx, m)
				lock.Lock()
				defer lock.Unlock()
				if m.serves, m.isNew = err == nil, false; err != nil {
					problems[m] = err
				}
			})
		}
		required.Wait()
		cancel()
		optional.Wait()
	}
	inParallel(s.running(), func(ctx context.Context, m *member) error {
		return s.write(ctx, m, valueBytes)
	})
	// A member that does not serve has used up the time, so the reads get their own.
	ctx, cancel := context.WithTimeout(context.Background(), *limit/6)
	defer cancel()
	awaited = s.serving()
	inParallel(awaited, func(ctx context.Context, m *member) error {
		return m.retry(ctx, attemptTime, func(ctx context.Context) error {
			return s.writes.verify(ctx, m)
		})
	})
	return problems
}
