// This file measures a large store in its steady state: latency, memory, disk use and restarts.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const (
	storeValueBytes = 4 << 10
	// kvctl charges a version with its key, its value and 120 bytes.
	versionBytes = 16 + storeValueBytes + 120
	mebibyte     = 1 << 20
)

type store struct {
	sizes
	keys int
}

func (st store) title() string {
	return fmt.Sprintf("%.1g GB", float64(st.keys)*storeValueBytes/1e9)
}

// cycle returns the number of revisions between two compactions of etcd: half of kvctl's history.
func (st store) cycle() int { return st.HistoryMiB * mebibyte / versionBytes / 2 }

func (st store) setup() setup {
	return setup{
		kvctl:   map[string][]string{"history": {fmt.Sprintf(`size = "%dMiB"`, st.HistoryMiB)}},
		etcd:    []string{fmt.Sprint("--quota-backend-bytes=", int64(8<<30))},
		prepare: st.prepare,
	}
}

func (st store) puts(rate int, seconds float64) load {
	return load{
		operation: "put", callers: 256, connections: 1, keys: st.keys, valueBytes: storeValueBytes,
		rate: rate, seconds: seconds,
	}
}

// prepare fills the store and its history, and continues until both systems reuse freed space.
func (st store) prepare(s *servers) error {
	stopSampling := samplePeaks(s)
	defer func() { s.fillPeaks = stopSampling() }()
	if err := s.fill(st.keys, storeValueBytes); err != nil {
		return err
	}
	filled, err := s.position()
	if err != nil {
		return err
	}
	if s.Name == etcd {
		ctx, cancel := context.WithCancel(context.Background())
		s.cleanUp = append(s.cleanUp, cancel)
		go s.compactEvery(ctx, int64(st.cycle()), filled)
	}
	for written := 0; written < 3*st.cycle(); {
		result, _, err := st.puts(0, st.Seconds/2).sample(s)
		if err != nil {
			return err
		}
		written += int(result.Answered)
	}
	return nil
}

// compactEvery compacts as Kubernetes does, to the revision at which the last cycle ended. etcd's
// own compaction by revision runs only every five minutes, so it cannot keep to a size.
func (s *servers) compactEvery(ctx context.Context, cycle int64, from position) {
	for last := from.revision; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
		status, err := s.cluster.Status(from.leader)
		if err != nil || status.Header.Revision < last+cycle {
			continue
		}
		last += (status.Header.Revision - last) / cycle * cycle
		if err := s.compact(from.leader, last-cycle); err == nil {
			s.compactions.Add(1)
		} else if ctx.Err() == nil {
			log.Printf("%s was not compacted: %v", s.Name, err)
		}
	}
}

func (s *servers) compact(member int, revision int64) error {
	request := &pb.CompactionRequest{Revision: revision, Physical: true}
	return s.cluster.AsRoot(member, 5*time.Minute,
		func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := pb.NewKVClient(conn).Compact(ctx, request)
			return err
		})
}

// window writes at a fixed rate, and counts kvctl's snapshots or etcd's compactions.
func (st store) window(s *servers, rate int, seconds float64) (report, figures, error) {
	name, count := "snapshots", s.snapshots
	if s.Name == etcd {
		name = "compactions"
		count = func() (float64, error) { return float64(s.compactions.Load()), nil }
	}
	from, fromErr := count()
	result, measured, err := st.puts(rate, seconds).sample(s)
	until, untilErr := count()
	if measured != nil {
		measured[name], measured["window_s"] = until-from, seconds
	}
	return result, measured, errors.Join(err, fromErr, untilErr)
}

// measureLoad measures for two compaction cycles, after a warm-up at the same rate.
func (st store) measureLoad(s *servers) (figures, error) {
	const rate = 1500
	if _, _, err := st.puts(rate, 2*st.Seconds).sample(s); err != nil {
		return nil, err
	}
	stopSampling := samplePeaks(s)
	_, measured, err := st.window(s, rate, 2*float64(st.cycle())/rate)
	peak := stopSampling()
	if measured != nil {
		measured["resident_mib"] = peak.resident / mebibyte
		measured["anonymous_mib"] = peak.anonymous / mebibyte
		measured["directory_mib"] = peak.directory / mebibyte
		sinceStart := max(peak.directory, s.fillPeaks.directory)
		measured["directory_since_start_mib"] = sinceStart / mebibyte
	}
	return measured, err
}

// measureWrites counts the bytes that reach the device, including those of the file system.
func (st store) measureWrites(s *servers) (figures, error) {
	const rate = 2000
	seconds := st.WritesSeconds
	if s.Name == etcd {
		// etcd's writes repeat with each compaction, so a longer window would give the same result.
		seconds = 3 * float64(st.cycle()) / rate
	}
	syscall.Sync()
	from, err := deviceBytesWritten(s.cluster.Dir())
	if err != nil {
		return nil, err
	}
	result, measured, err := st.window(s, rate, seconds)
	syscall.Sync()
	until, deviceErr := deviceBytesWritten(s.cluster.Dir())
	if measured != nil && deviceErr == nil {
		values := result.Answered * storeValueBytes * float64(s.cluster.Size())
		measured["disk_bytes_per_byte"] = (until - from) / values
	}
	return measured, errors.Join(err, deviceErr)
}

func (st store) measureRestart(s *servers) (figures, error) {
	return s.measureRestart(func(ctx context.Context, conn *grpc.ClientConn) error {
		key := fmt.Appendf(nil, "bench/%010d", st.keys-1)
		response, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key})
		if err == nil && (len(response.Kvs) != 1 || len(response.Kvs[0].Value) != storeValueBytes) {
			err = fmt.Errorf("%s is missing or has a wrong value", key)
		}
		return err
	})
}

// A probe is a linearizable read that verifies its result.
type probe = func(context.Context, *grpc.ClientConn) error

// measureRestart restarts the followers in turn, because their last snapshots differ in age.
func (s *servers) measureRestart(read probe) (figures, error) {
	leader, err := s.cluster.Leader()
	if err != nil {
		return nil, err
	}
	follower := (leader + 1 + s.restarts%2) % s.cluster.Size()
	s.restarts++
	killed := time.Now()
	if err := s.cluster.Restart(follower); err != nil {
		return nil, err
	}
	if err := s.awaitRead(follower, read); err != nil {
		return nil, err
	}
	return figures{"duration_s": time.Since(killed).Seconds()}, s.cluster.WaitHealthy()
}

// awaitRead uses a new connection for each attempt, so that gRPC's backoff is not measured.
func (s *servers) awaitRead(member int, read probe) error {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		err := s.cluster.AsRoot(member, time.Minute, read)
		if err == nil || time.Since(start) > 10*time.Minute || !s.cluster.Running(member) {
			return err
		}
	}
}

// snapshots returns the number of snapshots that the kvctl servers have written.
func (s *servers) snapshots() (float64, error) {
	sums, err := s.metrics("kvctl_snapshot_duration_seconds_count")
	return sums[0], err
}
