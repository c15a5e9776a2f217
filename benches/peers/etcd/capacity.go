// This file fills kvctl with a store that exceeds its memory, and lists the steps on that store.

package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"time"

	"kvctl/interop/peers/objects"
)

var (
	capacityValues  = flag.String("capacity-values", "pods", "the `KIND` of values: pods or random")
	capacityLive    = flag.Float64("capacity-live", 15, "the size of the current values in `GB`")
	capacityHistory = flag.Float64("capacity-history", 15, "the size of the history in `GB`")
	capacityServers = flag.Int("capacity-servers", 3, "the `NUMBER` of servers")
	capacityKeys    = flag.Int("capacity-small-keys", 0,
		"write this `NUMBER` of values of 100 bytes instead, with the default history")
)

// capacityRate is the number of writes, and also of hot reads, per second during a step.
const capacityRate = 500

type capacity struct {
	sizes
	data         dataset
	keys         int
	historyBytes float64
	kvctl        map[string][]string

	// The remaining fields belong to the running cluster.
	sampler *sampler
	// term is the Raft term that the cluster has if there was no election.
	term uint64
	// idle has the latencies with which later steps are compared.
	idle figures
	// collection is measured together with the compaction, because it follows at once.
	collection    figures
	collectionErr error
}

func chooseCapacity(z sizes) (*capacity, error) {
	live, history := *capacityLive*1e9, *capacityHistory*1e9
	if *quick {
		live, history = min(live, 100e6), min(history, 100e6)
	}
	c := &capacity{sizes: z, data: randomValues, historyBytes: history}
	if *capacityValues == "pods" {
		c.data = pods()
	} else if *capacityValues != "random" {
		return nil, fmt.Errorf("unknown values %q: expected pods or random", *capacityValues)
	}
	c.keys = int(live) / c.data.fillBytes
	// The limits leave room for the keys, and for the writes during the steps.
	historyMiB := int(2*history)/mebibyte + 8<<10
	c.kvctl = map[string][]string{
		"history": {fmt.Sprintf(`size = "%dMiB"`, historyMiB)},
		"limits":  {fmt.Sprintf(`quota = "%dMiB"`, historyMiB+int(2*live)/mebibyte)},
	}
	if *capacityKeys != 0 {
		c.data, c.keys, c.historyBytes, c.kvctl = smallValues, *capacityKeys, 0, nil
	}
	switch {
	case c.keys < writers || history < 0 || *capacityServers < 1:
		return nil, fmt.Errorf("capacity needs at least 1 server, %d keys and 0 GB of history",
			writers)
	case c.data.prefix == objects.PodPrefix && c.keys > objects.PodsMax:
		return nil, fmt.Errorf("too many Pods: %d (limit %d)", c.keys, objects.PodsMax)
	}
	return c, nil
}

func (c *capacity) section() *section {
	var rows []*row
	add := func(name, title string, measure func(*servers) (figures, error)) {
		rows = append(rows, &row{
			Name: "capacity." + name, Title: title, withoutEtcd: true,
			measure: c.step(title, measure),
		})
	}
	add("fill", "fill", c.measureFill)
	add("idle", "idle", c.measureIdle)
	add("list", "cold list", c.measureList)
	add("du", "kvctl du", c.measureUsage)
	add("backup", "backup", c.measureBackup)
	add("stream", "backup through etcd's API", c.measureEtcdBackup)
	add("restart", "restart", c.measureRestart)
	if *capacityServers >= 3 {
		add("replace", "replacement of a follower", c.measureReplacement)
	}
	add("compact", "compaction", c.measureCompaction)
	add("collect", "garbage collection", c.measureCollection)
	add("total", "whole run", c.measureTotal)
	return &section{
		Name: "capacity", Title: "A store that exceeds the memory",
		Notes: fmt.Sprintf(`kvctl (servers: %d) gets %s keys with %s, and %.3g GB of history.
			Keys per transaction of the fill: %d.
			During each later step except the restart, the leader gets
			%d writes and as many reads of %s hot keys per second, and a watcher with prev_kv
			verifies every change. A ratio is a p99 latency divided by its idle value. The list and
			the backups start with the servers' files evicted from the page cache. The list verifies
			every value. The backups are discarded. That of kvctl's command has the current keys, and
			passes through a temporary file. That through etcd's API has the history too, and is only
			streamed. The compaction removes all history.
			Memory and disk space are those of the largest server; the state is the data directory
			without the Raft log.`, *capacityServers, thousands(c.keys), c.data.title,
			c.historyBytes/1e9, c.data.batch, capacityRate, thousands(hotKeys)),
		groups: []group{{
			setup:      setup{members: *capacityServers, kvctl: c.kvctl, prepare: c.prepare},
			startsOnce: true, keepsCluster: true, rows: rows,
		}},
	}
}

func (c *capacity) prepare(s *servers) error {
	s.workload, c.sampler = newWorkload(c.data, c.keys), newSampler(s)
	s.cleanUp = append(s.cleanUp, c.sampler.stop)
	s.logProgress()
	start, err := s.position()
	c.term, c.idle, c.collection, c.collectionErr = start.term, nil, nil, nil
	return err
}

// step adds the figures that every step has. It first restarts servers that an earlier step has
// lost, and fills the store if the fill was not selected.
func (c *capacity) step(title string,
	measure func(*servers) (figures, error),
) func(*servers) (figures, error) {
	return func(s *servers) (figures, error) {
		var lost error
		for i := range s.cluster.Size() {
			if !s.cluster.Running(i) {
				lost = errors.Join(lost, s.exits(), s.cluster.Restart(i), s.cluster.WaitHealthy(i))
			}
		}
		if s.workload.writes.Load() == 0 && title != "fill" {
			if _, err := c.measureFill(s); err != nil {
				return nil, err
			}
		}
		log.Printf("next step: %s", title)
		failedFrom, stopSampling := s.workload.failedWrites.Load(), samplePeaks(s)
		measured, err := measure(s)
		var now peaks
		for i := range s.cluster.Size() {
			now = now.max(s.usage(i))
		}
		all := figures{
			"anonymous_peak_mib": stopSampling().anonymous / mebibyte,
			"state_mib":          now.state / mebibyte, "log_mib": now.log / mebibyte,
			"failed_writes": float64(s.workload.failedWrites.Load() - failedFrom),
		}
		maps.Copy(all, measured)
		return all, errors.Join(lost, err)
	}
}

func (c *capacity) measureFill(s *servers) (figures, error) {
	w, measured := s.workload, figures{}
	timed := func(name string, work func() error) error {
		start, writes, bytes := time.Now(), w.writes.Load(), w.valueBytes.Load()
		err := work()
		seconds := time.Since(start).Seconds()
		measured[name+"_s"] = seconds
		measured[name+"_writes_per_s"] = float64(w.writes.Load()-writes) / seconds
		measured[name+"_mb_per_s"] = float64(w.valueBytes.Load()-bytes) / 1e6 / seconds
		log.Printf("writing the %s took %.0f s", name, seconds)
		return err
	}
	err := timed("keys", s.create)
	if err == nil && c.historyBytes > 0 {
		err = timed("history", func() error {
			return s.watched(func() error { return s.overwrite(c.historyBytes) })
		})
	}
	sizes, metricsErr := s.metrics("kvctl_keys_bytes", "kvctl_history_bytes")
	measured["keys_gb"] = sizes[0] / 1e9 / float64(s.cluster.Size())
	measured["history_gb"] = sizes[1] / 1e9 / float64(s.cluster.Size())
	return measured, errors.Join(err, metricsErr)
}

func (c *capacity) measureTotal(s *servers) (figures, error) {
	failed := s.workload.failedWrites.Load()
	measured, peak := figures{"failed_writes": float64(failed)}, peaks{}
	for i := range s.cluster.Size() {
		measured[fmt.Sprintf("s%d_anonymous_peak_mib", i+1)] = c.sampler.of(i).anonymous / mebibyte
		peak = peak.max(c.sampler.of(i))
	}
	measured["anonymous_peak_mib"] = peak.anonymous / mebibyte
	measured["state_peak_mib"], measured["log_peak_mib"] = peak.state/mebibyte, peak.log/mebibyte
	end, err := s.position()
	if err != nil {
		return measured, err
	}
	measured["elections"] = float64(end.term - c.term)
	if end.term != c.term || failed > 0 {
		err = fmt.Errorf("%d elections and %d failed writes", end.term-c.term, failed)
	}
	return measured, err
}
