// This file starts and stops the systems.

package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

// The names of the systems.
const (
	kvctl    = "kvctl"
	before   = "before"
	etcd     = "etcd"
	baseline = "baseline"
)

const (
	// The user is not root, so that its permissions are looked up.
	user      = "bench"
	password  = "bench-password"
	syncDelay = 5 * time.Millisecond
)

type system struct {
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	// SHA256 tells apart builds that have the same version.
	SHA256 string `json:"sha256"`
	binary string
}

func (s system) isKvctl() bool { return s.Name == kvctl || s.Name == before }

// findSystems returns the systems that the rows measure.
func findSystems(rows []*row) (systems []system, err error) {
	for _, sys := range []system{
		{Name: kvctl, binary: *kvctlBinary}, {Name: etcd, binary: *etcdBinary},
		{Name: before, binary: *beforeBinary}, {Name: baseline, binary: sibling("floor")},
	} {
		isMeasured := slices.ContainsFunc(rows, func(r *row) bool { return r.includes(sys) })
		if !isMeasured || sys.Name == before && sys.binary == "" {
			continue
		}
		if sys.binary == "" {
			return nil, errors.New("a binary is missing; run benches/peers/run etcd --kvctl FILE")
		}
		if err := sys.identify(); err != nil {
			return nil, fmt.Errorf("%s: %w", sys.Name, err)
		}
		systems = append(systems, sys)
	}
	return systems, nil
}

// setup describes how a cluster differs from the default.
type setup struct {
	// secure means TLS and auth.
	secure, onlyTLS, slowDisk bool
	// members is the number of servers. The default is 3.
	members int
	// kvctl has configuration lines by table, and etcd has flags.
	kvctl map[string][]string
	etcd  []string
	// prepare runs before the first row.
	prepare func(*servers) error
}

// servers is a running system.
type servers struct {
	system
	setup setup
	// cluster is nil for the baseline.
	cluster *cluster.Cluster
	// The baseline's processes, of which the first is the leader, and its address.
	baseline        []*process.Process
	baselineAddress string
	// cleanUp runs in reverse order when the servers are stopped.
	cleanUp []func()
	// filled has the number of keys and the size of the values of the last fill.
	filled [2]int
	// measured lets rows that are the same load for etcd share one measurement.
	measured map[load]figures
	// The remaining fields are used by the rows of a store.
	compactions atomic.Int64
	fillPeaks   peaks
	restarts    int
	workload    *workload
}

func start(sys system, config setup) (s *servers, err error) {
	s = &servers{system: sys, setup: config, measured: map[load]figures{}}
	if sys.Name == baseline {
		err = s.startBaseline()
	} else {
		err = s.startCluster()
	}
	if err == nil {
		if s.settle(); config.prepare != nil {
			err = config.prepare(s)
		}
	}
	if err != nil {
		err = errors.Join(err, s.exits())
		s.stop()
		return nil, err
	}
	return s, nil
}

func (s *servers) startCluster() (err error) {
	options := cluster.Options{
		System: cluster.Kvctl, Binary: s.binary, KvctlConfig: s.setup.kvctl,
		Members: s.setup.members,
		// By default etcd logs every slow request, which would cost it CPU time.
		EtcdFlags: append([]string{"--log-level=error"}, s.setup.etcd...),
	}
	if s.Name == etcd {
		options.System = cluster.Etcd
	}
	if s.setup.secure || s.setup.onlyTLS {
		options.TLS, options.Auth = cluster.ServerTLS, s.setup.secure
	}
	if s.setup.slowDisk {
		// With -D the server keeps its process id. strace stops a new thread at every system call
		// until the thread makes a traced one, so the set includes two that threads start with.
		options.Wrapper = []string{
			"strace", "-D", "-f", "--seccomp-bpf", "-o", os.DevNull,
			"-e", "trace=fsync,fdatasync,set_robust_list,sigaltstack",
			"-e", fmt.Sprint("inject=fsync,fdatasync:delay_exit=", syncDelay.Microseconds()),
		}
	}
	if s.cluster, err = cluster.Start(options); err != nil {
		return err
	}
	s.cleanUp = append(s.cleanUp, func() { s.cluster.Close(false) })
	if s.setup.secure {
		return s.cluster.AddUser(user, password, "bench/")
	}
	return nil
}

func (s *servers) startBaseline() error {
	dir, err := os.MkdirTemp("", "baseline-")
	if err != nil {
		return err
	}
	s.cleanUp = append(s.cleanUp, func() { os.RemoveAll(dir) })
	// The listener reserves its port number, which the three processes use on other addresses.
	reservation, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	s.cleanUp = append(s.cleanUp, func() { reservation.Close() })
	address := func(i int) string {
		return fmt.Sprintf("127.127.0.%d:%d", i+1, reservation.Addr().(*net.TCPAddr).Port)
	}
	s.baselineAddress = address(0)
	leader := []string{"lead", "--followers", address(1) + "," + address(2)}
	for i, role := range [][]string{leader, {"follow"}, {"follow"}} {
		file := filepath.Join(dir, fmt.Sprint(i))
		command := exec.Command(s.binary, append(role, "--listen", address(i), "--file", file)...)
		p, err := process.StartLogged(command, file+".log")
		if err != nil {
			return err
		}
		s.baseline, s.cleanUp = append(s.baseline, p), append(s.cleanUp, p.Kill)
	}
	probe := sizes{Seconds: 0.1}.closed("put", 1, 100)
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		if _, err := probe.run(s, 0); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// stop removes the servers and their data. It does nothing if s is nil.
func (s *servers) stop() {
	if s == nil {
		return
	}
	for i := len(s.cleanUp) - 1; i >= 0; i-- {
		s.cleanUp[i]()
	}
	// The next system must not be charged for these writes.
	syscall.Sync()
}

func (s *servers) pids() (pids []int) {
	for _, p := range s.baseline {
		pids = append(pids, p.Pid())
	}
	for i := 0; s.cluster != nil && i < s.cluster.Size(); i++ {
		pids = append(pids, s.cluster.Pid(i))
	}
	return pids
}

func (s *servers) cpuTime() (total time.Duration) {
	if s.cluster != nil {
		return s.cluster.CPUTime()
	}
	for _, p := range s.baseline {
		total += p.CPUTime()
	}
	return total
}

// settle waits up to five seconds for the background work that a start or a fill has caused,
// which must not be charged to the next load.
func (s *servers) settle() {
	for range 50 {
		cpu := s.cpuTime()
		if time.Sleep(100 * time.Millisecond); s.cpuTime()-cpu <= 10*time.Millisecond {
			return
		}
	}
}

// position is the state of a cluster before or after a load. It is zero for the baseline.
type position struct {
	leader   int
	term     uint64
	revision int64
}

func (s *servers) position() (position, error) {
	if s.cluster == nil {
		return position{}, nil
	}
	leader, err := s.cluster.Leader()
	if err != nil {
		return position{}, err
	}
	status, err := s.cluster.Status(leader)
	return position{leader, status.GetRaftTerm(), status.GetHeader().GetRevision()}, err
}

// exits returns the end of the log of each server that has exited.
func (s *servers) exits() (all error) {
	for i := 0; s.cluster != nil && i < s.cluster.Size(); i++ {
		if !s.cluster.Running(i) {
			text, _ := os.ReadFile(s.cluster.LogFile(i))
			tail := strings.TrimSpace(string(text[max(0, len(text)-1000):]))
			all = errors.Join(all, fmt.Errorf("s%d has exited: %s", i+1, tail))
		}
	}
	return all
}
