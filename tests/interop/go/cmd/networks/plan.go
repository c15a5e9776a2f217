// This file describes a network and a life. Nothing here runs.

package main

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"kvctl/interop/internal/network"
)

// A proxy listens on a member's peer URL, and relays to the member.
type proxy string

const (
	tcpProxy  proxy = "a TCP proxy"
	tlsProxy  proxy = "a proxy that ends TLS"
	httpProxy proxy = "an HTTP proxy"
)

// A decoy is an address that a member's name has before the one that works.
type decoy string

const (
	deadIPv6     decoy = "an IPv6 address that drops packets"
	refusingIPv4 decoy = "an IPv4 address that refuses connections"
)

// A setup is how one member is deployed.
type setup struct {
	// isHTTPS is the scheme of the advertised peer URL.
	isHTTPS bool
	// hasCertificate means that the member has the flags for peer TLS, whatever its own scheme is.
	hasCertificate bool
	proxy          proxy
	decoy          decoy
	nameServers    []network.NameServer
}

type plan struct {
	// flags select this plan on the command line.
	flags string
	// isCase means that etcd must serve throughout.
	isCase bool
	// size members bootstrap the cluster. A further setup belongs to a member that joins later.
	size   int
	setups []setup
	// links is indexed by the sender and then by the receiver.
	links [][]network.Link
	// usesNames means that the peer URLs have names instead of addresses.
	usesNames    bool
	hasClientTLS bool
	// peerValidity is how long the peers' certificates are valid, unless it is 0.
	peerValidity time.Duration
	// isTakeover means that the cluster runs etcd until the step takeOver.
	isTakeover bool
	steps      []step
}

// newPlan returns a perfect network without TLS.
func newPlan(size, spares int) *plan {
	p := &plan{size: size}
	for range size + spares {
		p.setups = append(p.setups, setup{nameServers: []network.NameServer{{}}})
		p.links = append(p.links, make([]network.Link, size+spares))
	}
	return p
}

func memberName(index int) string { return fmt.Sprint("m", 1+index) }

func hostName(index int) string { return memberName(index) + ".peers.test" }

func (p *plan) eachSetup(change func(*setup)) {
	for i := range p.setups {
		change(&p.setups[i])
	}
}

func (p *plan) eachLink(change func(from, to int, l *network.Link)) {
	for from := range p.links {
		for to := range p.links {
			if from != to {
				change(from, to, &p.links[from][to])
			}
		}
	}
}

// closePorts lets no other member dial a member.
func (p *plan) closePorts(member int) {
	for from := range p.links {
		p.links[from][member].BlocksDials = from != member
	}
}

func (p *plan) canDial(from, to int) bool {
	responds := func(server network.NameServer) bool { return !server.IsMute }
	return !p.links[from][to].BlocksDials &&
		(p.setups[from].hasCertificate || !p.setups[to].isHTTPS) &&
		slices.ContainsFunc(p.setups[from].nameServers, responds)
}

// emptyHost is the index of a host on which nothing listens.
func (p *plan) emptyHost() int { return len(p.setups) }

func (p *plan) zone() network.Zone {
	zone := network.Zone{}
	for i, s := range p.setups {
		decoys := map[decoy][]netip.Addr{
			deadIPv6: {network.DeadAddress(i)}, refusingIPv4: {network.Address(p.emptyHost())},
		}
		zone[hostName(i)] = append(decoys[s.decoy], network.Address(i))
	}
	return zone
}

// A description is a list of properties.
type description []string

func (d *description) add(condition bool, format string, args ...any) {
	if condition {
		*d = append(*d, fmt.Sprintf(format, args...))
	}
}

func (p *plan) describeMember(index int) (d description) {
	s := p.setups[index]
	d.add(true, "%s", p.peerURL(index, s))
	d.add(s.hasCertificate && !s.isHTTPS, "has a peer certificate")
	d.add(s.proxy != "", "behind %s", s.proxy)
	d.add(s.decoy != "", "its name also has %s", s.decoy)
	for i, server := range s.nameServers {
		d.add(server.IsMute, "name server %d of %d is mute", 1+i, len(s.nameServers))
		d.add(server.Delay > 0, "its lookups take %v", server.Delay)
	}
	return d
}

func (p *plan) describeLink(a, b int) (d description) {
	l := p.links[a][b]
	d.add(l.Delay > 0, "%v each way", l.Delay)
	d.add(l.Mbits > 0 && !l.IsShared, "%d Mbit/s", l.Mbits)
	d.add(l.IsShared, "shared uplinks of %d Mbit/s", l.Mbits)
	d.add(l.Loss > 0, "%g %% loss", 100*l.Loss)
	for _, ends := range [][2]int{{a, b}, {b, a}} {
		from, to := ends[0], ends[1]
		d.add(p.links[from][to].HasNAT, "%s dials through NAT", memberName(from))
		d.add(p.links[from][to].BlocksDials, "the dials of %s are dropped", memberName(from))
	}
	return d
}

func (p *plan) peerURL(index int, s setup) string {
	host := network.Address(index).String()
	if p.usesNames {
		host = hostName(index)
	}
	return url(s.isHTTPS, host+peerPort)
}

func url(isHTTPS bool, address string) string {
	if isHTTPS {
		return "https://" + address
	}
	return "http://" + address
}

// String describes the members and the links that are not perfect.
func (p *plan) String() string {
	var text strings.Builder
	for i := range p.setups {
		fmt.Fprintf(&text, "  %-6s %s\n", memberName(i), strings.Join(p.describeMember(i), ", "))
	}
	p.eachLink(func(a, b int, _ *network.Link) {
		if d := p.describeLink(a, b); a < b && d != nil {
			fmt.Fprintf(&text, "  %s-%s  %s\n", memberName(a), memberName(b), strings.Join(d, ", "))
		}
	})
	if p.isTakeover {
		text.WriteString("  etcd bootstraps the cluster in both lives\n")
	}
	return text.String()
}
