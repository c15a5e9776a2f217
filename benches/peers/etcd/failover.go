// This file measures how long writes pause when the leader is lost.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

const failoverInterval = 5 * time.Millisecond

func lostLeader(z sizes) *section {
	// Go's listeners use Multipath TCP by default, and dropPackets cannot filter such sockets.
	os.Setenv("GODEBUG", "multipathtcp=0")
	of := func(name, title string, fault func(s *servers, leader int) error) group {
		return group{rows: []*row{{
			Name: "failover." + name, Title: title,
			measure: func(s *servers) (figures, error) { return measureFailover(s, z, fault) },
		}}}
	}
	return &section{
		Name: "failover", Title: "The loss of the leader",
		Notes: fmt.Sprintf(`etcd's Go client starts a put on one of the followers every %v. The
			pause is the longest time between two acknowledged puts. A frozen leader is stopped with
			SIGSTOP. An unreachable leader also loses all packets, as it does in a partition or a
			power failure. Each system has its default election timeout: 1 to 2 s for etcd, and 0.5
			to 1 s for kvctl. Throughout the run, etcd listens without Multipath TCP.`, failoverInterval),
		groups: []group{
			of("killed", "killed", func(s *servers, leader int) error {
				s.cluster.Kill(leader)
				return nil
			}),
			of("frozen", "frozen", func(s *servers, leader int) error {
				return s.cluster.Pause(leader)
			}),
			of("unreachable", "unreachable", func(s *servers, leader int) error {
				return errors.Join(s.cluster.Pause(leader), dropPackets(s.cluster.Pid(leader)))
			}),
		},
	}
}

func measureFailover(s *servers, z sizes, fault func(*servers, int) error) (figures, error) {
	leader, err := s.cluster.Leader()
	if err != nil {
		return nil, err
	}
	followers := slices.Delete(s.cluster.Endpoints(), leader, leader+1)
	client, err := clientv3.New(clientv3.Config{Endpoints: followers, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var lock sync.Mutex
	var running sync.WaitGroup
	var pause, slowest time.Duration
	var failed float64
	start := time.Now()
	acknowledged, faulty := start, make(chan error, 1)
	time.AfterFunc(time.Second, func() { faulty <- fault(s, leader) })
	for end := start.Add(time.Duration(3+z.Seconds) * time.Second); time.Now().Before(end); {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			sent := time.Now()
			_, err := client.Put(ctx, "bench/failover", "value")
			lock.Lock()
			defer lock.Unlock()
			slowest = max(slowest, time.Since(sent))
			if err != nil {
				failed++
			} else {
				pause, acknowledged = max(pause, time.Since(acknowledged)), time.Now()
			}
		})
		time.Sleep(failoverInterval)
	}
	running.Wait()
	if err = <-faulty; acknowledged.Sub(start) < 2*time.Second {
		err = errors.Join(err, errors.New("the writes did not resume"))
	}
	return figures{
		"pause_ms": pause.Seconds() * 1e3, "slowest_ms": slowest.Seconds() * 1e3,
		"failed_puts": failed,
	}, err
}

// dropPackets makes every socket of a child process discard what it receives. Unlike a firewall
// rule, this needs no privileges and ends with the process.
func dropPackets(pid int) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	defer unix.Close(process)
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return err
	}
	filter := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	for _, file := range files {
		number, _ := strconv.Atoi(file.Name())
		fd, err := unix.PidfdGetfd(process, number, 0)
		if err != nil {
			return fmt.Errorf("cannot copy file %d of process %d: %w", number, pid, err)
		}
		if port, _ := unix.Getsockname(fd); isIPv4(port) {
			err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, filter)
		}
		if unix.Close(fd); err != nil {
			return err
		}
	}
	return nil
}

func isIPv4(address unix.Sockaddr) bool {
	_, found := address.(*unix.SockaddrInet4)
	return found
}
