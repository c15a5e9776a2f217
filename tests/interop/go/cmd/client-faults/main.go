// Command client-faults checks that client libraries keep working through faults.
//
//	client-faults NGINX NAME=COMMAND...
//	client-faults -partition NAME=COMMAND...
//
// Each command gets root's password and the URLs as arguments. It watches the key "watched" from
// revision 1 and prints the version of each event, or "reopened" if its library has given up. For
// each key on its standard input, it uses a lease, a put and a transaction, and prints "ok" or
// "failed". For a key that starts with "lease/", it instead opens another client, which puts the key
// with a lease of 5 s and keeps that alive.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

type test struct {
	cluster *cluster.Cluster
	// clients are those that have not failed.
	clients  []*client
	failures []error
	version  int64
}

func main() {
	suite.Main(func(system cluster.System) error {
		// etcd's simple tokens do not survive a restart, so the control uses JWTs.
		key, err := os.CreateTemp("", "jwt-key-")
		if err != nil {
			return err
		}
		defer os.Remove(key.Name())
		defer key.Close()
		if _, err := key.WriteString(cluster.RootPassword); err != nil {
			return err
		}
		options := cluster.Options{
			System: system, Auth: true, TokenTTL: time.Hour,
			EtcdFlags: []string{
				"--grpc-keepalive-interval=2s", "--grpc-keepalive-timeout=2m",
				"--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key=" + key.Name(),
			},
			KvctlConfig: map[string][]string{
				"http": {`keepalive_interval = "2s"`, `keepalive_timeout = "2m"`},
				"raft": {`snapshot_every = "1MiB"`},
			},
		}
		if os.Args[1] == "-partition" {
			return runPartitions(options)
		}
		return suite.WithCluster(options, run)
	})
}

func run(c *cluster.Cluster) error {
	nginx, err := startNginx(c, os.Args[1])
	if err != nil {
		return err
	}
	defer nginx.Kill()
	t := &test{cluster: c, failures: []error{checkGateway(c)}}
	routes := map[string][]string{"-direct": c.URLs(), "-nginx": {"http://" + c.Host() + ":2379"}}
	for _, argument := range os.Args[2:] {
		name, line, _ := strings.Cut(argument, "=")
		for route, urls := range routes {
			if name+route == "go-3.5.0-nginx" {
				// This client puts its endpoints into the authority, where nginx rejects a slash.
				urls = []string{c.Host() + ":2379"}
			}
			started, err := startClient(c.Dir(), name+route, line, urls)
			if err != nil {
				return err
			}
			defer started.Kill()
			t.clients = append(t.clients, started)
		}
	}
	total := len(t.clients)
	for _, step := range []struct {
		name     string
		fault    func() error
		restarts bool
	}{
		{"start", func() error { return nil }, false},
		{"idle", func() error { time.Sleep(15 * time.Second); return nil }, false},
		{"pause", t.pauseClients, false},
		{"rolling restart", t.restartEach, true},
		{"no leader", t.restartAlone, true},
	} {
		if err := errors.Join(step.fault(), t.write(1)); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		t.check(step.name, step.restarts)
	}
	summary.Printf("%s: %d of %d clients passed", c.System(), len(t.clients), total)
	return errors.Join(t.failures...)
}

func (t *test) check(step string, afterRestart bool) {
	clients, results := t.clients, make([]error, len(t.clients))
	var checks sync.WaitGroup
	for i, c := range clients {
		checks.Go(func() { results[i] = c.check(t.version, afterRestart) })
	}
	checks.Wait()
	t.clients = nil
	for i, c := range clients {
		if results[i] == nil {
			t.clients = append(t.clients, c)
		} else {
			c.Kill()
			t.failures = append(t.failures, fmt.Errorf("%s: %s: %w", step, c.name, results[i]))
		}
	}
	fmt.Printf("%s: %d of %d clients passed\n", step, len(t.clients), len(clients))
}

// write makes events that are larger than the initial window of an HTTP/2 stream.
func (t *test) write(count int) error {
	return t.cluster.AsRoot(0, time.Minute, func(ctx context.Context, conn *grpc.ClientConn) error {
		for range count {
			put := &pb.PutRequest{Key: []byte("watched"), Value: make([]byte, 100_000)}
			if _, err := pb.NewKVClient(conn).Put(ctx, put); err != nil {
				return err
			}
			t.version++
		}
		return nil
	})
}

func (t *test) pauseClients() error {
	// A client that has exited fails its next check.
	for _, c := range t.clients {
		c.Signal(syscall.SIGSTOP)
		defer c.Signal(syscall.SIGCONT)
	}
	err := t.write(20)
	time.Sleep(40 * time.Second)
	return err
}

func (t *test) restartEach() error {
	c := t.cluster
	for i := range c.Size() {
		if err := errors.Join(c.Stop(i), c.Restart(i), c.WaitHealthy(), t.write(1)); err != nil {
			return err
		}
	}
	return nil
}

func (t *test) restartAlone() error {
	c := t.cluster
	for i := range c.Size() {
		c.Kill(i)
	}
	err := c.Restart(0)
	time.Sleep(20 * time.Second)
	return errors.Join(err, c.Restart(1), c.Restart(2), c.WaitHealthy())
}
