package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// firstRevision is the revision of the first write to a new cluster.
const firstRevision = 2

// event is a watch event. The value of a delete is empty.
type event struct {
	revision   int64
	key, value string
}

// watcher records the events of one watch. The official client resumes it after a disconnection.
type watcher struct {
	name string

	mutex  sync.Mutex
	events []event
	err    error
}

func startWatcher(ctx context.Context, client *clientv3.Client, name string) *watcher {
	w := &watcher{name: name}
	responses := client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(firstRevision))
	go func() {
		for response := range responses {
			w.mutex.Lock()
			for _, e := range response.Events {
				received := event{e.Kv.ModRevision, string(e.Kv.Key), unpad(e.Kv.Value)}
				w.events = append(w.events, received)
			}
			if err := response.Err(); err != nil {
				w.err = fmt.Errorf("the watch on %s ended: %w", name, err)
			}
			w.mutex.Unlock()
		}
	}()
	return w
}

// wait returns the events up to the first one at the given revision or later.
func (w *watcher) wait(revision int64) ([]event, error) {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		w.mutex.Lock()
		events, err := w.events, w.err
		w.mutex.Unlock()
		for i, e := range events {
			if e.revision >= revision {
				return events[:i+1], nil
			}
		}
		if err != nil {
			return nil, err
		}
		time.Sleep(50 * time.Millisecond)
	}
	return nil, fmt.Errorf("the watch on %s did not reach revision %d", w.name, revision)
}
