package faults

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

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

// Isolate blocks all traffic between a member and its peers, until Heal.
func (n *Network) Isolate(member int) {
	var links []link
	for peer := range n.cluster.Load().Size() {
		links = append(links, both(member, peer)...)
	}
	n.block(links...)
}

// Heal opens all links.
func (n *Network) Heal() { n.block() }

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
	if len(n.blocked) == 0 {
		return
	}
	// The first lookup of the source must not delay other connections.
	n.changed.L.Unlock()
	l := direction()
	n.changed.L.Lock()
	for n.blocked[l] {
		n.hasHeldData.Store(true)
		n.changed.Wait()
	}
}

// source returns the member that opened a connection. All loopback connections have the same
// source address, so it finds the socket and then the process that owns it.
func (n *Network) source(connection net.Conn) int {
	c := n.cluster.Load()
	inode, err := inodeOfDialer(connection)
	if err != nil {
		return notMember
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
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

// inodeOfDialer asks the kernel for the other socket of a loopback connection; see sock_diag(7).
// Reading /proc/net/tcp would be too slow for etcd, which opens a connection for many keep-alives.
func inodeOfDialer(connection net.Conn) (uint32, error) {
	const sockDiagByFamily, inodeOffset = 20, syscall.NLMSG_HDRLEN + 68
	fd, err := syscall.Socket(syscall.AF_NETLINK, syscall.SOCK_RAW|syscall.SOCK_CLOEXEC, syscall.NETLINK_INET_DIAG)
	if err != nil {
		return 0, err
	}
	defer syscall.Close(fd)
	request := struct {
		header           syscall.NlMsghdr
		family, protocol uint8
		_                [6]byte
		ports            [2][2]byte
		addresses        [2][16]byte
		_                uint32
		cookie           int64
	}{family: syscall.AF_INET, protocol: syscall.IPPROTO_TCP, cookie: -1}
	request.header = syscall.NlMsghdr{
		Len: uint32(binary.Size(request)), Type: sockDiagByFamily, Flags: syscall.NLM_F_REQUEST,
	}
	for i, address := range []net.Addr{connection.RemoteAddr(), connection.LocalAddr()} {
		tcp := address.(*net.TCPAddr)
		binary.BigEndian.PutUint16(request.ports[i][:], uint16(tcp.Port))
		copy(request.addresses[i][:], tcp.IP.To4())
	}
	encoded, err := binary.Append(nil, binary.NativeEndian, request)
	if err == nil {
		_, err = syscall.Write(fd, encoded)
	}
	response := make([]byte, 1024)
	if err == nil {
		_, err = syscall.Read(fd, response)
	}
	if err == nil && binary.NativeEndian.Uint16(response[4:]) != sockDiagByFamily {
		err = errors.New("the kernel has no such socket")
	}
	return binary.NativeEndian.Uint32(response[inodeOffset:]), err
}
