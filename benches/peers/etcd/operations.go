// This file measures the operations on the store of capacity.go, and their effect on other clients.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// operationLimit ends an operation that hangs, so that the later steps still run.
const operationLimit = time.Hour

// A recording has the paced requests during an operation.
type recording struct {
	start, end    time.Time
	writes, reads samples
}

// record runs an operation during paced writes and hot reads, which start earlier as a warm-up.
func (c *capacity) record(s *servers, operation func() error) (r recording, err error) {
	err = s.watched(func() error {
		stopWrites := s.pace(capacityRate, s.workload.update)
		stopReads := s.pace(capacityRate, s.workload.getHot)
		time.Sleep(c.periods(5))
		r.start = time.Now()
		err := operation()
		r.end = time.Now()
		var writeErr, readErr error
		r.writes, writeErr = stopWrites()
		r.reads, readErr = stopReads()
		return errors.Join(err, writeErr, readErr)
	})
	return r, err
}

// periods returns a multiple of --seconds.
func (c *capacity) periods(count float64) time.Duration {
	return time.Duration(count * c.Seconds * float64(time.Second))
}

// latencies returns the figures of the requests that were due in a period.
func (c *capacity) latencies(r recording, from, until time.Time) figures {
	measured := figures{"duration_s": until.Sub(from).Seconds()}
	for name, all := range map[string]samples{"write": r.writes, "read": r.reads} {
		all = all.between(from, until)
		measured[name+"_p99_ms"], measured[name+"_max_ms"] = all.quantileMs(0.99), all.quantileMs(1)
		if idle := c.idle[name+"_p99_ms"]; idle > 0 {
			measured[name+"_p99_ratio"] = measured[name+"_p99_ms"] / idle
		}
	}
	return measured
}

// during measures an operation and the latencies while it runs.
func (c *capacity) during(s *servers, operation func() error) (figures, error) {
	r, err := c.record(s, operation)
	return c.latencies(r, r.start, r.end), err
}

// measureIdle first waits for the work that the fill has left, which would lower all ratios.
func (c *capacity) measureIdle(s *servers) (figures, error) {
	_, err := c.awaitQuiet(s, func(last, now fileUsage) bool { return now != last })
	if err != nil {
		return nil, err
	}
	c.idle, err = c.during(s, func() error {
		time.Sleep(c.periods(30))
		return nil
	})
	return c.idle, err
}

// duringCold measures an operation on a connection to the leader, with an empty page cache.
func (c *capacity) duringCold(s *servers,
	operation func(context.Context, *grpc.ClientConn) error,
) (figures, error) {
	conn, err := s.dialLeader()
	if err != nil {
		return figures{}, err
	}
	defer conn.Close()
	if err := s.evictAll(); err != nil {
		return figures{}, err
	}
	return c.during(s, func() error {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer time.AfterFunc(operationLimit, cancel).Stop()
		return operation(ctx, conn)
	})
}

func (c *capacity) measureList(s *servers) (figures, error) {
	valueBytes := 0
	measured, err := c.duringCold(s, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		valueBytes, err = s.workload.list(ctx, pb.NewKVClient(conn))
		return err
	})
	measured["verified_gb"] = float64(valueBytes) / 1e9
	return measured, err
}

func (s *servers) evictAll() (err error) {
	for i := range s.cluster.Size() {
		err = errors.Join(err, evict(s.cluster.DataDir(i)))
	}
	return err
}

// byteCounter discards what is written to it.
type byteCounter int64

func (count *byteCounter) Write(data []byte) (int, error) {
	*count += byteCounter(len(data))
	return len(data), nil
}

func (s *servers) kvctlCommand(arguments ...string) *exec.Cmd {
	options := []string{"--config", s.cluster.ConfigFile(), "--timeout=1h"}
	return exec.Command(s.binary, append(options, arguments...)...)
}

// command runs kvctl as a client of the cluster.
func (s *servers) command(stdout io.Writer, arguments ...string) error {
	command := s.kvctlCommand(arguments...)
	command.Stdout = stdout
	return runFor(command, operationLimit)
}

func (c *capacity) measureUsage(s *servers) (figures, error) {
	return c.during(s, func() error { return s.command(io.Discard, "du") })
}

func (c *capacity) measureBackup(s *servers) (figures, error) {
	if err := s.evictAll(); err != nil {
		return nil, err
	}
	var size byteCounter
	measured, err := c.during(s, func() error { return s.command(&size, "snapshot", "save", "-") })
	measured["backup_gb"] = float64(size) / 1e9
	return measured, err
}

func (c *capacity) measureEtcdBackup(s *servers) (figures, error) {
	size := 0
	measured, err := c.duringCold(s, func(ctx context.Context, conn *grpc.ClientConn) error {
		stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
		for err == nil {
			var part *pb.SnapshotResponse
			part, err = stream.Recv()
			size += len(part.GetBlob())
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	measured["backup_gb"] = float64(size) / 1e9
	return measured, err
}

func (c *capacity) measureRestart(s *servers) (figures, error) {
	if s.cluster.Size() == 1 {
		c.term++ // The only server has to elect itself again.
	}
	return s.measureRestart(s.workload.probe)
}

// measureReplacement follows the manual, and ends with the first read on the new member.
func (c *capacity) measureReplacement(s *servers) (figures, error) {
	leader, err := s.cluster.Leader()
	if err != nil {
		return nil, err
	}
	follower := (leader + 1) % s.cluster.Size()
	s.cluster.Kill(follower)
	if err := os.RemoveAll(s.cluster.DataDir(follower)); err != nil {
		return nil, err
	}
	return c.during(s, func() error {
		if err := s.cluster.Restart(follower); err != nil {
			return err
		}
		name := fmt.Sprint("s", follower+1)
		if err := s.command(io.Discard, "member", "replace", name); err != nil {
			return err
		}
		return s.awaitRead(follower, s.workload.probe)
	})
}

// fileUsage has the metrics of the value files and the history, as means over the servers.
type fileUsage struct{ history, files, garbage, collected float64 }

func (s *servers) fileUsage() (fileUsage, error) {
	sums, err := s.metrics("kvctl_history_bytes", "kvctl_value_file_bytes",
		"kvctl_value_garbage_bytes", "kvctl_value_collected_bytes_total")
	count := float64(s.cluster.Size())
	return fileUsage{sums[0] / count, sums[1] / count, sums[2] / count, sums[3] / count}, err
}

// isCollectionDue has a margin above the five sixteenths at which kvctl starts a collection.
func (u fileUsage) isCollectionDue() bool { return u.garbage > 0.35*u.files+4*mebibyte }

// awaitQuiet returns the time of the last poll that showed activity, once none has for a while and
// no collection is due.
func (c *capacity) awaitQuiet(s *servers, isActive func(last, now fileUsage) bool,
) (time.Time, error) {
	start := time.Now()
	last, err := s.fileUsage()
	active := start
	for err == nil && (time.Since(active) < c.periods(15) || last.isCollectionDue()) {
		if time.Since(active) > c.periods(150) {
			return active, fmt.Errorf("no collection for %v, with %.0f MiB of garbage in %.0f MiB",
				c.periods(150), last.garbage/mebibyte, last.files/mebibyte)
		}
		if time.Since(start) > operationLimit {
			return active, fmt.Errorf("the servers are still busy after %v", operationLimit)
		}
		time.Sleep(250 * time.Millisecond)
		var now fileUsage
		if now, err = s.fileUsage(); err == nil && isActive(last, now) {
			active = time.Now()
		}
		last = now
	}
	return active, err
}

// measureCompaction also measures the collection. The compaction lasts until the history stops
// shrinking, and the collection from then until the files do. Each lasts at least one period, so
// that it has enough requests for a p99.
func (c *capacity) measureCompaction(s *servers) (figures, error) {
	at, err := s.position()
	from, usageErr := s.fileUsage()
	if err = errors.Join(err, usageErr); err != nil {
		return nil, err
	}
	var responded, compacted, progressed, collected time.Time
	r, err := c.record(s, func() (err error) {
		if err := s.compact(at.leader, at.revision); err != nil {
			return err
		}
		responded = time.Now()
		compacted = responded
		collected, err = c.awaitQuiet(s, func(last, now fileUsage) bool {
			if now.history < last.history {
				compacted = time.Now()
			}
			isCollecting := now.files < last.files || now.collected > last.collected
			if isCollecting && progressed.IsZero() {
				progressed = time.Now()
			}
			return isCollecting || now.history < last.history
		})
		time.Sleep(time.Until(compacted.Add(c.periods(1))))
		return err
	})
	until, usageErr := s.fileUsage()
	c.collectionErr = errors.Join(err, usageErr)
	if compacted.IsZero() {
		return nil, c.collectionErr
	}
	phase := func(from, until time.Time) figures {
		duration := max(0, until.Sub(from))
		measured := c.latencies(r, from, from.Add(max(duration, c.periods(1))))
		measured["duration_s"] = duration.Seconds()
		return measured
	}
	c.collection = phase(compacted, collected)
	c.collection["first_progress_s"] = max(0, progressed.Sub(responded)).Seconds()
	c.collection["files_before_mib"] = from.files / mebibyte
	c.collection["files_after_mib"] = until.files / mebibyte
	c.collection["garbage_after_mib"] = until.garbage / mebibyte
	c.collection["rewritten_mib"] = (until.collected - from.collected) / mebibyte
	measured := phase(r.start, compacted)
	measured["response_s"] = responded.Sub(r.start).Seconds()
	measured["history_before_gb"] = from.history / 1e9
	measured["history_after_gb"] = until.history / 1e9
	return measured, c.collectionErr
}

func (c *capacity) measureCollection(s *servers) (figures, error) {
	if c.collection == nil && c.collectionErr == nil {
		if _, err := c.measureCompaction(s); err != nil {
			return c.collection, err
		}
	}
	return c.collection, c.collectionErr
}
