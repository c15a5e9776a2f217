package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// workload sends the requests of the callers.
type workload struct {
	client  *clientv3.Client
	callers int
	// padding follows the key number and the stamp in each value.
	padding string
	// revisions has one element per key: the last mod revision that update has seen.
	revisions []int64
}

func newWorkload(keys, valueBytes, callers int) *workload {
	padding := strings.Repeat("x", max(0, valueBytes-len("0000000000 0000000000000000 ")))
	return &workload{callers: callers, padding: padding, revisions: make([]int64, keys)}
}

func key(number int) string {
	return fmt.Sprintf("bench/%010d", number)
}

func (w *workload) value(number int) string {
	return fmt.Sprintf("%010d %016x %s", number, rand.Uint64(), w.padding)
}

// fill writes every key once.
func (w *workload) fill() error {
	failures := make([]error, w.callers)
	var running sync.WaitGroup
	for caller := range w.callers {
		running.Go(func() {
			for n := caller; n < len(w.revisions) && failures[caller] == nil; n += w.callers {
				_, failures[caller] = w.client.Put(context.Background(), key(n), w.value(n))
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// put writes a random key.
func (w *workload) put(int) error {
	number := rand.IntN(len(w.revisions))
	_, err := w.client.Put(context.Background(), key(number), w.value(number))
	return err
}

// get reads a random key with a linearizable read.
func (w *workload) get(int) error {
	name := key(rand.IntN(len(w.revisions)))
	response, err := w.client.Get(context.Background(), name)
	if err != nil {
		return err
	}
	number := strings.TrimPrefix(name, "bench/")
	if len(response.Kvs) != 1 || !strings.HasPrefix(string(response.Kvs[0].Value), number) {
		return errors.New("the key is missing or has a wrong value")
	}
	return nil
}

// update writes a key as Kubernetes does, with a transaction on its mod revision. Each caller has
// its own keys, so only the first update of an existing key needs a second attempt.
func (w *workload) update(caller int) error {
	number := caller + w.callers*rand.IntN(len(w.revisions)/w.callers)
	name, value := key(number), w.value(number)
	for range 2 {
		response, err := w.client.Txn(context.Background()).
			If(clientv3.Compare(clientv3.ModRevision(name), "=", w.revisions[number])).
			Then(clientv3.OpPut(name, value)).
			Else(clientv3.OpGet(name)).
			Commit()
		if err != nil {
			return err
		}
		if response.Succeeded {
			w.revisions[number] = response.Header.Revision
			return nil
		}
		for _, current := range response.Responses[0].GetResponseRange().Kvs {
			w.revisions[number] = current.ModRevision
		}
	}
	return errors.New("the comparison failed although no other caller writes the key")
}
