// The floods. Each one is sent to the addresses of the suite's own cluster.

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"kvctl/interop/internal/cluster"
)

const (
	// patience is how long a client of a flood waits for the server.
	patience = 5 * time.Second
	// stallTime is longer than the election timeouts of both systems.
	stallTime = 3 * time.Second
)

// outcomes counts results by name.
type outcomes struct {
	mutex  sync.Mutex
	counts map[string]int
}

func newOutcomes() *outcomes { return &outcomes{counts: map[string]int{}} }

func (o *outcomes) add(name string) {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	o.counts[name]++
}

func (o *outcomes) String() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(o.counts)) {
		parts = append(parts, fmt.Sprint(o.counts[name], " ", name))
	}
	return strings.Join(parts, ", ")
}

// wrongLogins starts logins at a fixed rate, whatever the responses do. Each has another password,
// and every second one names an unknown user.
func wrongLogins(c *cluster.Cluster, members []int) (string, error) {
	// Several connections keep a limit on concurrent streams from slowing down the flood.
	const connectionsPerMember = 15
	var clients []pb.AuthClient
	for _, member := range slices.Repeat(members, connectionsPerMember) {
		conn, err := c.Dial(member)
		if err != nil {
			return "", err
		}
		defer conn.Close()
		clients = append(clients, pb.NewAuthClient(conn))
	}
	results, count := newOutcomes(), int(duration.Seconds()*float64(*loginRate))
	var running sync.WaitGroup
	start := time.Now()
	for i := range count {
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / time.Duration(*loginRate))))
		running.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			name := []string{user, fmt.Sprint("unknown-", i), "root", "unknown"}[i%4]
			_, err := clients[i%len(clients)].Authenticate(ctx,
				&pb.AuthenticateRequest{Name: name, Password: fmt.Sprint("wrong-", i)})
			results.add(status.Code(err).String())
		})
	}
	sending := time.Since(start)
	running.Wait()
	switch {
	case results.counts["OK"] > 0:
		return "", fmt.Errorf("a wrong password was accepted: %s", results)
	case results.counts["InvalidArgument"] == 0:
		return "", fmt.Errorf("no password was checked: %s", results)
	}
	return fmt.Sprintf("%d in %.1f s (%s)", count, sending.Seconds(), results), nil
}

// onConnections opens all connections, then uses them at the same time, and then closes them.
func onConnections(c *cluster.Cluster, address string,
	use func(index int, conn net.Conn, config *tls.Config) string,
) *outcomes {
	config := c.ClientTLS()
	config.ServerName, _, _ = net.SplitHostPort(address)
	results := newOutcomes()
	var connected, used, closed sync.WaitGroup
	connected.Add(*handshakes)
	used.Add(*handshakes)
	for i := range *handshakes {
		closed.Go(func() {
			conn, err := net.DialTimeout("tcp", address, patience)
			connected.Done()
			connected.Wait()
			if err != nil {
				results.add("not connected")
				used.Done()
				return
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(patience))
			results.add(use(i, conn, config))
			used.Done()
			used.Wait()
		})
	}
	closed.Wait()
	return results
}

func completeHandshakes(c *cluster.Cluster, address string) (string, error) {
	results := onConnections(c, address, func(_ int, conn net.Conn, config *tls.Config) string {
		if tls.Client(conn, config).Handshake() != nil {
			return "refused or timed out"
		}
		return "completed"
	})
	if results.counts["completed"] == 0 {
		return "", fmt.Errorf("no handshake was completed: %s", results)
	}
	return results.String(), nil
}

// stallingConn sends a part of its first write, which is the ClientHello, and then fails.
type stallingConn struct {
	net.Conn
	halves int
}

func (s stallingConn) Write(data []byte) (int, error) {
	sent, _ := s.Conn.Write(data[:len(data)*s.halves/2])
	return sent, errors.New("stalled")
}

// stalledHandshakes stops before the ClientHello, in the middle of it, or after it.
func stalledHandshakes(c *cluster.Cluster, address string) (string, error) {
	results := onConnections(c, address, func(i int, conn net.Conn, config *tls.Config) string {
		_ = tls.Client(stallingConn{conn, i % 3}, config).Handshake()
		time.Sleep(stallTime)
		return "stalled"
	})
	if results.counts["stalled"] == 0 {
		return "", fmt.Errorf("no connection was accepted: %s", results)
	}
	return results.String(), nil
}
