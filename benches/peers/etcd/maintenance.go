// This file compacts and restarts the servers of a measurement.

package main

import (
	"context"
	"log"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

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
