// This file measures the pause of a migration with writes through the API server.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
)

const probeWrites = defaultNamespace + "/configmaps"

// probeWriter creates one object after another, so that each acknowledged write can be found.
type probeWriter struct {
	api *api
	// stop may be called more than once.
	stop   func()
	mutex  sync.Mutex
	writes []acknowledgement
	// measured is the last write that takePause has seen.
	measured int
}

type acknowledgement struct {
	at     time.Time
	object object
}

func startProbeWriter(a *api) *probeWriter {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w := &probeWriter{api: a, stop: func() { cancel(); running.Wait() }}
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			w.write(ctx, fmt.Sprint("probe-", i))
			time.Sleep(50 * time.Millisecond)
		}
	})
	return w
}

// write has a short timeout, so that a request to a stopped server does not extend the downtime.
func (w *probeWriter) write(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	response, err := w.api.open(ctx, "POST", probeWrites, configMap(name, name))
	if err != nil {
		return
	}
	defer response.Close()
	var created object
	if json.NewDecoder(response).Decode(&created) == nil {
		w.mutex.Lock()
		defer w.mutex.Unlock()
		w.writes = append(w.writes, acknowledgement{time.Now(), created})
	}
}

// acknowledgedAfter returns a condition for eventually.
func (w *probeWriter) acknowledgedAfter(moment time.Time) func() error {
	return func() error {
		w.mutex.Lock()
		defer w.mutex.Unlock()
		if len(w.writes) == 0 || w.writes[len(w.writes)-1].at.Before(moment) {
			return errors.New("no write was acknowledged")
		}
		return nil
	}
}

// takePause returns the longest time between two writes since the previous call.
func (w *probeWriter) takePause() (longest time.Duration) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	for ; w.measured+1 < len(w.writes); w.measured++ {
		longest = max(longest, w.writes[w.measured+1].at.Sub(w.writes[w.measured].at))
	}
	return longest.Round(100 * time.Millisecond)
}

// verify requires that every acknowledged write exists. The writer must have stopped.
func (w *probeWriter) verify() error {
	for _, write := range w.writes {
		var read object
		if err := w.api.get(probeWrites+"/"+write.object.Metadata.Name, &read); err != nil {
			return err
		}
		if read.Metadata != write.object.Metadata {
			return fmt.Errorf("wrote %+v, read %+v", write.object.Metadata, read.Metadata)
		}
	}
	return nil
}
