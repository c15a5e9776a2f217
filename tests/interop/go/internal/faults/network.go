package faults

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"kvctl/interop/internal/cluster"
)

// link is one direction of the traffic between two members.
type link struct{ from, to int }

// notMember is the source of a connection whose process is not a running member.
const notMember = -1

// Network is a TCP proxy in front of the peer port of each member. While a link is blocked, its
// data is held back and arrives later, as it does when a real network drops packets.
type Network struct {
	cluster   atomic.Pointer[cluster.Cluster]
	listeners []net.Listener
	changed   *sync.Cond
	blocked   map[link]bool
	// hasHeldData reports whether the current partition has stopped any traffic.
	hasHeldData atomic.Bool
}

// NewNetwork returns a network without blocked links.
func NewNetwork() *Network {
	return &Network{changed: sync.NewCond(new(sync.Mutex))}
}

// Attach tells the network which processes are members.
func (n *Network) Attach(c *cluster.Cluster) { n.cluster.Store(c) }

// block replaces the set of blocked links.
func (n *Network) block(links ...link) {
	n.changed.L.Lock()
	defer n.changed.L.Unlock()
	n.hasHeldData.Store(false)
	n.blocked = map[link]bool{}
	for _, l := range links {
		n.blocked[l] = true
	}
	n.changed.Broadcast()
}

// Close stops the proxies.
func (n *Network) Close() {
	n.block()
	for _, listener := range n.listeners {
		listener.Close()
	}
}

// Proxy implements cluster.Options.PeerProxy.
func (n *Network) Proxy(member int, target string) (string, error) {
	host, _, _ := net.SplitHostPort(target)
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "2381"))
	if err != nil {
		return "", err
	}
	n.listeners = append(n.listeners, listener)
	go func() {
		for {
			incoming, err := listener.Accept()
			if err != nil {
				return
			}
			go n.forward(incoming, member, target)
		}
	}()
	return listener.Addr().String(), nil
}

func (n *Network) forward(incoming net.Conn, member int, target string) {
	defer incoming.Close()
	// The source is looked up at the first fault, because the members connect before Attach.
	source := sync.OnceValue(func() int { return n.source(incoming) })
	outbound := func() link { return link{source(), member} }
	inbound := func() link { return link{member, source()} }
	n.waitUntilOpen(outbound)
	outgoing, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go n.copy(incoming, outgoing, inbound)
	n.copy(outgoing, incoming, outbound)
}

func (n *Network) copy(to io.WriteCloser, from io.Reader, direction func() link) {
	defer to.Close()
	buffer := make([]byte, 32<<10)
	for {
		length, readErr := from.Read(buffer)
		n.waitUntilOpen(direction)
		if _, err := to.Write(buffer[:length]); err != nil || readErr != nil {
			return
		}
	}
}

func (n *Network) waitUntilOpen(direction func() link) {
	n.changed.L.Lock()
	defer n.changed.L.Unlock()
	for len(n.blocked) > 0 && n.blocked[direction()] {
		n.hasHeldData.Store(true)
		n.changed.Wait()
	}
}

// source returns the member that opened a connection. All loopback connections have the same
// source address, so it finds the socket in /proc and then the process that owns it.
func (n *Network) source(connection net.Conn) int {
	c := n.cluster.Load()
	table, _ := os.ReadFile("/proc/net/tcp")
	local, remote := procAddress(connection.RemoteAddr()), procAddress(connection.LocalAddr())
	_, row, found := strings.Cut(string(table), local+" "+remote)
	if !found {
		return notMember
	}
	row, _, _ = strings.Cut(row, "\n")
	socket := "socket:[" + strings.Fields(row)[6] + "]"
	for member := range c.Size() {
		dir := fmt.Sprintf("/proc/%d/fd/", c.Pid(member))
		files, _ := os.ReadDir(dir)
		for _, file := range files {
			if target, _ := os.Readlink(dir + file.Name()); target == socket {
				return member
			}
		}
	}
	return notMember
}

// procAddress formats an address as /proc/net/tcp does on a little-endian machine.
func procAddress(address net.Addr) string {
	tcp := address.(*net.TCPAddr)
	ip := tcp.IP.To4()
	return fmt.Sprintf("%02X%02X%02X%02X:%04X", ip[3], ip[2], ip[1], ip[0], tcp.Port)
}
