// This file has the keys, the values and the requests.

package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"
	"unsafe"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	prefix = "bench/"
	// A value starts with the ten digits of its key and a space.
	headerBytes = 11
	// bulkLimit is how long a fill or a list may take.
	bulkLimit = 15 * time.Minute
)

type workload struct {
	client *clientv3.Client
	// revisions has the mod revision of each key, for update.
	revisions []int64
}

func key(number int) string { return fmt.Sprintf("%s%010d", prefix, number) }

func keyNumber(name []byte) (int, error) {
	return strconv.Atoi(string(bytes.TrimPrefix(name, []byte(prefix))))
}

// value returns a new value for a key. It is random after the header, so it cannot be compressed.
func value(name string) string {
	data := append(append(make([]byte, 0, *valueBytes+8), name[len(prefix):]...), ' ')
	random := rand.NewPCG(rand.Uint64(), 0)
	for len(data) < *valueBytes {
		data = binary.LittleEndian.AppendUint64(data, random.Uint64())
	}
	// A copy would cost CPU time that the client shares with the servers.
	return unsafe.String(&data[0], *valueBytes)
}

func isValueOf(name string, found []byte) bool {
	return len(found) == *valueBytes && string(found[:headerBytes-1]) == name[len(prefix):]
}

// timed reports the duration of work that handles every key once.
func timed(work func(context.Context) error) (report, error) {
	ctx, cancel := context.WithTimeout(context.Background(), bulkLimit)
	defer cancel()
	start, cpuBefore := time.Now(), cpuSeconds()
	err := work(ctx)
	return report{
		Ops: int64(*keys), Answered: int64(*keys),
		Seconds: time.Since(start).Seconds(), LoadCPUSeconds: cpuSeconds() - cpuBefore,
	}, err
}

// fill writes every key once.
func (w workload) fill() (report, error) {
	return timed(func(ctx context.Context) error {
		ctx, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		var running sync.WaitGroup
		for caller := range *callers {
			running.Go(func() {
				for number := caller; number < *keys && ctx.Err() == nil; number += *callers {
					if err := w.write(ctx, caller, number); err != nil {
						stop(err)
					}
				}
			})
		}
		running.Wait()
		return context.Cause(ctx)
	})
}

// write writes the key with the number of the request.
func (w workload) write(ctx context.Context, _, number int) error {
	name := key(number)
	_, err := w.client.Put(ctx, name, value(name))
	return err
}

// put writes a random key.
func (w workload) put(ctx context.Context, caller, _ int) error {
	return w.write(ctx, caller, rand.IntN(*keys))
}

// get reads a random key with a linearizable read.
func (w workload) get(ctx context.Context, _, _ int) error {
	name := key(rand.IntN(*keys))
	response, err := w.client.Get(ctx, name)
	if err == nil && (len(response.Kvs) != 1 || !isValueOf(name, response.Kvs[0].Value)) {
		err = fmt.Errorf("%s is missing or has a wrong value", name)
	}
	return err
}

// readRevisions prepares for update.
func (w workload) readRevisions() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	response, err := w.client.Get(ctx, key(0),
		clientv3.WithRange(key(*keys)), clientv3.WithKeysOnly())
	if err != nil {
		return err
	}
	for _, pair := range response.Kvs {
		if number, err := keyNumber(pair.Key); err == nil && number < *keys {
			w.revisions[number] = pair.ModRevision
		}
	}
	return nil
}

// update writes a key as Kubernetes does, with a transaction on its mod revision. Each caller has
// its own keys, so the comparison must succeed.
func (w workload) update(ctx context.Context, caller, _ int) error {
	number := caller + *callers*rand.IntN(*keys / *callers)
	name := key(number)
	response, err := w.client.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(name), "=", w.revisions[number])).
		Then(clientv3.OpPut(name, value(name))).
		Else(clientv3.OpGet(name)).
		Commit()
	if err != nil {
		return err
	}
	if !response.Succeeded {
		return errors.New("the comparison failed although no other caller writes the key")
	}
	w.revisions[number] = response.Header.Revision
	return nil
}

// list reads all keys as Kubernetes does: in pages, all at the revision of the first page.
func (w workload) list() (report, error) {
	return timed(func(ctx context.Context) error {
		from, revision, count := prefix, int64(0), 0
		for more := true; more; {
			page, err := w.client.Get(ctx, from, clientv3.WithLimit(*pageKeys),
				clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithRev(revision))
			if err != nil {
				return err
			}
			for _, pair := range page.Kvs {
				name := key(count)
				if string(pair.Key) != name || !isValueOf(name, pair.Value) {
					return fmt.Errorf("%s is missing or has a wrong value", name)
				}
				count++
			}
			if revision == 0 {
				revision = page.Header.Revision
			}
			from, more = key(count-1)+"\x00", page.More
		}
		if count != *keys {
			return fmt.Errorf("the list has %d keys, expected %d", count, *keys)
		}
		return nil
	})
}
