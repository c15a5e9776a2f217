// Package cluster runs a local cluster of etcd or kvctl and injects faults into it.
//
// Each cluster has its own loopback network 127.x.y.0/24 and its own temporary directory.
// Members are numbered from 0; member i is named s<i+1> and listens on 127.x.y.<i+1>. The servers
// are killed when this process exits. Methods may be called concurrently, except that faults
// must not be injected into one member from two goroutines at once.
package cluster

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"kvctl/interop/internal/process"
)

// Cluster is a running cluster.
type Cluster struct {
	options      Options
	dir          string
	reservation  net.Listener
	members      []*member
	certificates Certificates
	clientTLS    *tls.Config
	authEnabled  bool
}

type member struct {
	name           string
	client         string
	peerListen     string
	peerAdvertised string
	// program replaces Options.Binary, if it is set.
	program []string
	// joinFlags are set once the member has been replaced.
	joinFlags []string
	process   atomic.Pointer[process.Process]
	paused    atomic.Bool
	// earlierCPUTime is the CPU time of the member's earlier processes, in nanoseconds.
	earlierCPUTime atomic.Int64
}

// Start starts a cluster and waits until every member is healthy.
func Start(options Options) (*Cluster, error) {
	options, err := options.withDefaults()
	if err != nil {
		return nil, err
	}
	c := &Cluster{options: options}
	var network string
	if options.Localhost {
		network, c.reservation, err = reserve(func() string { return "127.0.0." })
	} else {
		network, c.reservation, err = ReserveNetwork()
	}
	if err != nil {
		return nil, err
	}
	if c.dir, err = os.MkdirTemp("", "interop-"+string(options.System)+"-"); err != nil {
		c.reservation.Close()
		return nil, err
	}
	if err := c.bootstrap(network); err != nil {
		c.Close(true)
		return nil, err
	}
	return c, nil
}

// ReserveNetwork returns "127.x.y.", and a listener that marks the network as taken for other
// processes.
func ReserveNetwork() (network string, reservation net.Listener, err error) {
	return reserve(func() string {
		return fmt.Sprintf("127.%d.%d.", 128+rand.IntN(127), rand.IntN(256))
	})
}

func reserve(choose func() string) (network string, reservation net.Listener, err error) {
	for range 100 {
		network = choose()
		if reservation, err = net.Listen("tcp", network+"254:2378"); err == nil {
			return network, reservation, nil
		}
	}
	return "", nil, fmt.Errorf("no free loopback network: %w", err)
}

func (c *Cluster) bootstrap(network string) (err error) {
	peerPort := map[System]string{Etcd: ":2380", Kvctl: ":10000"}[c.options.System]
	for i := range c.options.Members {
		host := fmt.Sprint(network, i+1)
		m := &member{name: fmt.Sprint("s", i+1), client: host + ":2379"}
		m.peerListen, m.peerAdvertised = host+peerPort, host+peerPort
		if c.options.PeerProxy != nil {
			if m.peerAdvertised, err = c.options.PeerProxy(i, m.peerListen); err != nil {
				return err
			}
		}
		c.members = append(c.members, m)
		if c.options.PrepareData != nil {
			if err := c.options.PrepareData(c.DataDir(i)); err != nil {
				return err
			}
		}
	}
	if err := c.prepareTLS(); err != nil {
		return err
	}
	if c.options.System == Kvctl {
		if err := os.WriteFile(c.ConfigFile(), []byte(c.kvctlConfig()), 0o600); err != nil {
			return err
		}
	}
	for i := range c.members {
		if err := c.Restart(i); err != nil {
			return err
		}
	}
	if err := c.WaitHealthy(); err != nil || !c.options.Auth {
		return err
	}
	return c.enableAuth()
}

// Close kills the servers and removes their data. If failed is true, it keeps the directory
// and prints its path.
func (c *Cluster) Close(failed bool) {
	for i := range c.members {
		c.Kill(i)
	}
	c.reservation.Close()
	if failed {
		fmt.Fprintf(os.Stderr, "the logs of %s are in %s\n", c.options.System, c.dir)
	} else {
		os.RemoveAll(c.dir)
	}
}

// System returns the store that the cluster runs.
func (c *Cluster) System() System { return c.options.System }

// Size returns the number of members.
func (c *Cluster) Size() int { return len(c.members) }

// Dir returns the temporary directory. Callers may add their own files to it.
func (c *Cluster) Dir() string { return c.dir }

// ConfigFile returns the path of kvctl's configuration file.
func (c *Cluster) ConfigFile() string { return filepath.Join(c.dir, "kvctl.toml") }

// LogFile returns the path of the output of member i.
func (c *Cluster) LogFile(i int) string { return filepath.Join(c.dir, c.members[i].name+".log") }

// DataDir returns the data directory of member i.
func (c *Cluster) DataDir(i int) string { return filepath.Join(c.dir, c.members[i].name) }

// Flags returns the arguments of member i.
func (c *Cluster) Flags(i int) []string { return c.arguments(c.members[i]) }

// Host returns an address in the cluster's network for the caller's own servers.
func (c *Cluster) Host() string { return c.reservation.Addr().(*net.TCPAddr).IP.String() }

// Endpoints returns the HOST:PORT of etcd's API on each member.
func (c *Cluster) Endpoints() []string {
	return c.each(func(m *member) string { return m.client })
}

// URLs returns the endpoints as http://HOST:PORT, or with TLS as https://HOST:PORT.
func (c *Cluster) URLs() []string {
	return c.each(func(m *member) string { return c.url(m.client) })
}

func (c *Cluster) url(address string) string {
	if c.options.TLS == Plaintext {
		return "http://" + address
	}
	return "https://" + address
}

// PeerEndpoints returns the HOST:PORT on which each member listens for peers.
func (c *Cluster) PeerEndpoints() []string {
	return c.each(func(m *member) string { return m.peerListen })
}

// NativeEndpoints returns the HOST:PORT of kvctl's binary protocol on each member, bypassing
// PeerProxy. It returns nil for etcd.
func (c *Cluster) NativeEndpoints() []string {
	if c.options.System != Kvctl {
		return nil
	}
	return c.PeerEndpoints()
}

func (c *Cluster) each(field func(*member) string) (values []string) {
	for _, m := range c.members {
		values = append(values, field(m))
	}
	return values
}

// Pid returns the id of the most recent process of member i.
func (c *Cluster) Pid(i int) int { return c.members[i].process.Load().Pid() }

// Running reports whether the process of member i exists. A paused member is running.
func (c *Cluster) Running(i int) bool { return c.members[i].process.Load().Running() }

// CPUTime returns the CPU time of all members since the cluster started.
func (c *Cluster) CPUTime() (total time.Duration) {
	for _, m := range c.members {
		total += time.Duration(m.earlierCPUTime.Load()) + m.process.Load().CPUTime()
	}
	return total
}

// Kill kills member i with SIGKILL and waits for it to exit.
func (c *Cluster) Kill(i int) {
	if p := c.members[i].process.Load(); p != nil {
		p.Kill()
	}
}

// Stop shuts down member i with SIGTERM and waits for it to exit.
func (c *Cluster) Stop(i int) error {
	return errors.Join(c.Resume(i), c.members[i].process.Load().Stop(timeout))
}

// Pause suspends member i with SIGSTOP.
func (c *Cluster) Pause(i int) error {
	c.members[i].paused.Store(true)
	return c.members[i].process.Load().Signal(syscall.SIGSTOP)
}

// Resume continues a paused member.
func (c *Cluster) Resume(i int) error {
	c.members[i].paused.Store(false)
	return c.members[i].process.Load().Signal(syscall.SIGCONT)
}

// Replace restarts member i with another program and the same arguments.
func (c *Cluster) Replace(i int, program ...string) error {
	c.members[i].program = program
	return c.Restart(i)
}

// TakeOver restarts member i of an etcd cluster with kvctl.
func (c *Cluster) TakeOver(i int) error { return c.Replace(i, os.Getenv("KVCTL_BIN"), "etcd") }

// Restart starts member i with its existing data, after killing it if it is running. It does
// not wait for the member to become healthy; see WaitHealthy.
func (c *Cluster) Restart(i int) error {
	c.Kill(i)
	m := c.members[i]
	p, err := process.StartLogged(c.command(m), c.LogFile(i))
	if err != nil {
		return err
	}
	if earlier := m.process.Swap(p); earlier != nil {
		m.earlierCPUTime.Add(int64(earlier.CPUTime()))
	}
	m.paused.Store(false)
	return nil
}
