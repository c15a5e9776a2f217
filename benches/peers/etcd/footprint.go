// This file compares the memory and the disk use of the systems under the load of Kubernetes.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"syscall"
	"time"

	"kvctl/interop/internal/procfs"
)

var footprintRate = flag.Int("footprint-rate", 700,
	"the `WRITES` per second of the footprint rows, which both systems must sustain")

type footprint struct {
	sizes
	data       dataset
	keys, rate int
}

// newFootprint returns a store with as many bytes as scale times StoreKeys values of 4 KiB.
func newFootprint(z sizes, data dataset, scale int) footprint {
	keys := scale * z.StoreKeys * storeValueBytes / data.fillBytes
	return footprint{z, data, keys, *footprintRate}
}

func (f footprint) liveBytes() float64 { return float64(f.keys * f.data.fillBytes) }

// cycle returns the number of revisions between two compactions. It is at least the writes of two
// seconds, so that the previous values of the watcher are not compacted.
func (f footprint) cycle() int {
	return max(2*f.rate, f.HistoryMiB*mebibyte/2/f.data.updateBytes)
}

func (f footprint) setup() setup { return compactedByClient(f.prepare) }

// compactedByClient returns the setup of Kubernetes, which compacts the history itself.
func compactedByClient(prepare func(*servers) error) setup {
	return setup{
		kvctl: map[string][]string{
			"history": {`compaction = "clients"`}, "limits": {`quota = "8GiB"`},
		},
		etcd:    []string{fmt.Sprint("--quota-backend-bytes=", int64(8<<30))},
		prepare: prepare,
	}
}

// prepare overwrites the size of the store, because garbage builds up slowly.
func (f footprint) prepare(s *servers) error {
	s.workload = newWorkload(f.data, f.keys)
	s.logProgress()
	stopSampling := samplePeaks(s)
	defer func() { s.fillPeaks = stopSampling() }()
	if err := s.create(); err != nil {
		return err
	}
	filled, err := s.position()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.cleanUp = append(s.cleanUp, cancel)
	go s.compactEvery(ctx, int64(f.cycle()), filled)
	return s.overwrite(f.liveBytes())
}

// run writes at the fixed rate, with a watcher.
func (f footprint) run(s *servers, seconds float64) (writes samples, err error) {
	err = s.watched(func() (err error) {
		stop := s.pace(f.rate, s.workload.update)
		time.Sleep(time.Duration(seconds * float64(time.Second)))
		writes, err = stop()
		return err
	})
	return writes, err
}

// measureLoad measures whole compaction cycles, after one cycle as a warm-up.
func (f footprint) measureLoad(s *servers) (figures, error) {
	w, cycleSeconds := s.workload, float64(f.cycle())/float64(f.rate)
	if _, err := f.run(s, cycleSeconds); err != nil {
		return nil, err
	}
	syscall.Sync()
	from, err := s.position()
	deviceFrom, deviceErr := procfs.DeviceBytesWritten(s.cluster.Dir())
	if err = errors.Join(err, deviceErr); err != nil {
		return nil, err
	}
	bytesFrom, compactionsFrom, start := w.valueBytes.Load(), s.compactions.Load(), time.Now()
	stopSampling := samplePeaks(s)
	writes, err := f.run(s, math.Ceil(f.WritesSeconds/cycleSeconds)*cycleSeconds)
	peak, seconds := stopSampling(), time.Since(start).Seconds()
	syscall.Sync()
	deviceUntil, deviceErr := procfs.DeviceBytesWritten(s.cluster.Dir())
	until, positionErr := s.position()
	if err = errors.Join(err, deviceErr, positionErr); err != nil {
		return nil, err
	}
	values := float64(w.valueBytes.Load()-bytesFrom) * float64(s.cluster.Size())
	rate := float64(len(writes)) / seconds
	return figures{
		"window_s": seconds, "ops_per_s": rate, "rate_percent": 100 * rate / float64(f.rate),
		"p50_ms": writes.quantileMs(0.5), "p99_ms": writes.quantileMs(0.99),
		"compactions": float64(s.compactions.Load() - compactionsFrom),
		"elections":   float64(until.term - from.term),

		"failed_writes":             float64(w.failedWrites.Load()),
		"resident_mib":              peak.resident / mebibyte,
		"anonymous_mib":             peak.anonymous / mebibyte,
		"anonymous_since_start_mib": peak.max(s.fillPeaks).anonymous / mebibyte,
		"directory_mib":             peak.directory / mebibyte,
		"state_mib":                 peak.state / mebibyte,
		"log_mib":                   peak.log / mebibyte,
		"disk_bytes_per_byte":       (deviceUntil - deviceFrom) / values,
	}, nil
}

func (f footprint) measureRestart(s *servers) (figures, error) {
	return s.measureRestart(s.workload.probe)
}
