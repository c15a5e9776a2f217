// Package network connects network namespaces through a router in this process.
//
// Each host is a namespace with one TUN device (host.go). The router passes IP packets between the
// devices, and delays, limits, drops and translates them (link.go). TCP runs between the kernels'
// own sockets, so its windows and its congestion control behave as on a real network.
//
// The namespaces have no names. They disappear when the network is closed or this process exits.
// The package needs iproute2, util-linux, /dev/net/tun, and root or a user namespace.
package network

import (
	"errors"
	"io"
	"net/netip"
	"sync"
)

// Options are the TCP settings of all hosts.
type Options struct {
	// Congestion names the algorithm for congestion control. The default is cubic.
	Congestion string
	// BufferBytes limits the buffers of a socket, and so its window. With 0, the kernel's limits stay.
	BufferBytes int
}

// A Network has a fixed set of hosts, and a link in each direction between any two of them.
type Network struct {
	Hosts []*Host
	// links is indexed by the sender and then by the receiver.
	links [][]*link
	// routers read from the hosts, and deliverers write to them.
	routers, deliverers sync.WaitGroup
}

// Address returns the IPv4 address of the host with an index.
func Address(host int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + host)}) }

// TranslatedAddress returns the source address of a host's connections over a link with NAT.
func TranslatedAddress(host int) netip.Addr {
	return netip.AddrFrom4([4]byte{198, 51, 100, byte(1 + host)})
}

// DeadAddress returns the IPv6 address of a host. The router drops all IPv6 packets.
func DeadAddress(host int) netip.Addr {
	return netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 15: byte(1 + host)})
}

// New creates a network whose links have no delay and no limit.
func New(hosts int, options Options) (*Network, error) {
	n := &Network{links: make([][]*link, hosts)}
	for index := range hosts {
		host, err := newHost(index, options)
		if err != nil {
			return nil, errors.Join(err, n.Close())
		}
		n.Hosts = append(n.Hosts, host)
	}
	for from := range hosts {
		for _, receiver := range n.Hosts {
			l := newLink()
			n.links[from] = append(n.links[from], l)
			n.deliverers.Go(func() { l.deliver(receiver.device) })
		}
	}
	for from := range hosts {
		n.routers.Go(func() { n.route(from) })
	}
	return n, nil
}

// SetLink changes one direction of a link.
func (n *Network) SetLink(from, to int, settings Link) {
	n.links[from][to].settings.Store(&settings)
}

// Close removes the network. The caller must first stop the processes that run on its hosts.
func (n *Network) Close() (err error) {
	for _, host := range n.Hosts {
		for _, resource := range append([]io.Closer{host.device, host.namespace}, host.services...) {
			err = errors.Join(err, resource.Close())
		}
	}
	n.routers.Wait()
	for _, links := range n.links {
		for _, l := range links {
			close(l.inFlight)
		}
	}
	n.deliverers.Wait()
	return err
}

// route passes on the packets of one host until its device is closed.
func (n *Network) route(from int) {
	var uplink queue
	buffer := make([]byte, packetBytesMax)
	for {
		size, err := n.Hosts[from].device.Read(buffer)
		if err != nil {
			return
		}
		p := packet(buffer[:size])
		if !p.isTCP() {
			continue
		}
		to := int(p.destination().As4()[3]) - 1
		if to < 0 || to >= len(n.Hosts) {
			continue
		}
		l := n.links[from][to]
		settings := l.settings.Load()
		switch {
		case p.destination() == TranslatedAddress(to) && !p.isFromDialer():
			p.setAddresses(Address(from), Address(to))
		case p.destination() != Address(to), settings.BlocksDials && p.isFromDialer():
			continue
		case settings.HasNAT && p.isFromDialer():
			p.setAddresses(TranslatedAddress(from), Address(to))
		}
		if settings.IsShared {
			l.send(p, &uplink)
		} else {
			l.send(p, &l.queue)
		}
	}
}
