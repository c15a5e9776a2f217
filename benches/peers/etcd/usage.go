// This file observes the memory, the disk space and the metrics of running servers.

package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"kvctl/interop/internal/procfs"
)

// peaks has the highest values of any one server, in bytes. A directory is a log and a state.
type peaks struct{ resident, anonymous, log, state, directory float64 }

func (p peaks) max(other peaks) peaks {
	return peaks{
		max(p.resident, other.resident), max(p.anonymous, other.anonymous),
		max(p.log, other.log), max(p.state, other.state), max(p.directory, other.directory),
	}
}

// usage returns the present values of one server.
func (s *servers) usage(member int) (now peaks) {
	dir, logDir := s.cluster.DataDir(member), "log"
	if s.Name == etcd {
		logDir = "member/wal"
	}
	logDir = filepath.Join(dir, logDir)
	now.resident, now.anonymous = procfs.Memory(s.cluster.Pid(member))
	now.log, now.state = allocatedBytes(logDir, ""), allocatedBytes(dir, logDir)
	now.directory = now.log + now.state
	return now
}

// A sampler records the peaks of each server.
type sampler struct {
	lock  sync.Mutex
	peaks []peaks
	stop  func()
}

func newSampler(s *servers) *sampler {
	done := make(chan struct{})
	m := &sampler{peaks: make([]peaks, s.cluster.Size()), stop: func() { done <- struct{}{} }}
	go func() {
		for {
			for i := range s.cluster.Size() {
				now := s.usage(i)
				m.lock.Lock()
				m.peaks[i] = m.peaks[i].max(now)
				m.lock.Unlock()
			}
			select {
			case <-done:
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	}()
	return m
}

// of returns the peaks of one server so far.
func (m *sampler) of(member int) peaks {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.peaks[member]
}

// samplePeaks samples the servers until the returned function is called.
func samplePeaks(s *servers) (stop func() peaks) {
	m := newSampler(s)
	return func() (peak peaks) {
		m.stop()
		for i := range s.cluster.Size() {
			peak = peak.max(m.of(i))
		}
		return peak
	}
}

// metrics returns the sum of each metric over all servers.
func (s *servers) metrics(names ...string) ([]float64, error) {
	sums := make([]float64, len(names))
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, url := range s.cluster.URLs() {
		response, err := client.Get(url + "/metrics")
		if err != nil {
			return sums, err
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		for i, name := range names {
			value, found := procfs.NumberAfter(string(text), name+" ")
			if err != nil || !found {
				return sums, errors.Join(fmt.Errorf("the metric %s is missing", name), err)
			}
			sums[i] += value
		}
	}
	return sums, nil
}
