// This file turns a seed into a plan. The probabilities are such that etcd serves on most networks,
// because a network on which it fails says little about kvctl.

package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"kvctl/interop/internal/network"
)

type dice struct{ *rand.Rand }

func (d dice) chance(percent int) bool { return d.IntN(100) < percent }

func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func generate(seed uint64) *plan {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	for {
		p := newPlan(pick(d, 3, 3, 3, 3, 5), 1)
		p.flags, p.isTakeover = fmt.Sprintf("-seed %d -seeds 1", seed), d.chance(40)
		d.chooseTLS(p)
		d.chooseProxies(p)
		d.chooseNames(p)
		d.chooseLinks(p)
		d.chooseSteps(p)
		if isConnected(p) {
			return p
		}
	}
}

// isConnected reports whether one member of each pair can dial the other. Otherwise it would depend
// on the election which members serve.
func isConnected(p *plan) bool {
	all := true
	p.eachLink(func(a, b int, _ *network.Link) { all = all && (p.canDial(a, b) || p.canDial(b, a)) })
	return all
}

func (d dice) chooseTLS(p *plan) {
	percent := pick(d, 0, 0, 50, 100, 100)
	p.eachSetup(func(s *setup) {
		s.isHTTPS = d.chance(percent)
		s.hasCertificate = s.isHTTPS || percent > 0 && d.chance(75)
	})
}

func (d dice) chooseProxies(p *plan) {
	percent := pick(d, 0, 0, 40, 100)
	// Peers need not work behind an HTTP proxy, but a takeover must not strand them.
	allowsHTTP := p.isTakeover && d.chance(40)
	p.eachSetup(func(s *setup) {
		switch {
		case !d.chance(percent):
		case s.isHTTPS:
			s.proxy = pick(d, tcpProxy, tlsProxy)
		case allowsHTTP:
			s.proxy = httpProxy
		default:
			s.proxy = tcpProxy
		}
	})
	// The member that joins after a takeover has no refusal to fall back on.
	if spare := &p.setups[p.size]; spare.proxy == httpProxy {
		spare.proxy = tcpProxy
	}
}

func (d dice) chooseNames(p *plan) {
	if p.usesNames = d.chance(60); !p.usesNames {
		return
	}
	slowPercent, decoyPercent := pick(d, 0, 40, 100), pick(d, 0, 40, 100)
	p.eachSetup(func(s *setup) {
		if d.chance(slowPercent) {
			s.nameServers = pick(d,
				[]network.NameServer{{Delay: 300 * time.Millisecond}},
				[]network.NameServer{{Delay: 1200 * time.Millisecond}},
				[]network.NameServer{{IsMute: true}, {}})
		}
		if d.chance(decoyPercent) {
			s.decoy = pick(d, deadIPv6, refusingIPv4)
		}
	})
	// A member that joins must dial, so it is not a candidate.
	if d.chance(15) {
		p.setups[d.IntN(p.size)].nameServers = []network.NameServer{{IsMute: true}}
	}
}

func (d dice) chooseLinks(p *plan) {
	delayMsMax, mbitsMin := pick(d, 0, 10, 50, 150), pick(d, 8, 16, 100, 1000)
	isShared, loss := d.chance(30), pick(d, 0, 0, 0.001, 0.005)
	natPercent, oneWayPercent := pick(d, 0, 0, 50), pick(d, 0, 0, 0, 30)
	p.eachLink(func(a, b int, l *network.Link) {
		if a < b {
			l.Delay = time.Duration(d.IntN(1+delayMsMax)) * time.Millisecond
			l.Mbits, l.IsShared, l.Loss = mbitsMin, isShared, pick(d, 0, loss)
			if !isShared {
				l.Mbits = min(mbitsMin*pick(d, 1, 1, 4, 100), 1000)
			}
			p.links[b][a] = *l
			pick(d, l, &p.links[b][a]).BlocksDials = d.chance(oneWayPercent)
		}
		l.HasNAT = d.chance(natPercent)
	})
	if d.chance(15) {
		p.closePorts(d.IntN(p.size))
	}
}

func (d dice) chooseSteps(p *plan) {
	p.steps = []step{bootstrap}
	if p.isTakeover {
		p.steps = append(p.steps, takeOver(d.Perm(p.size)...))
	}
	restarted := d.IntN(p.size)
	valueBytes := min(pick(d, 200_000, 1_400_000, 1_400_000), valueBytesMax(p))
	p.steps = append(p.steps, writeValues(valueBytes),
		pick(d, stop, kill)(restarted), start(restarted), replace(d.IntN(p.size), p.size))
}

// valueBytesMax returns the size at which the slowest link needs 4 seconds for one value from each
// member. With more, etcd's requests time out, and their retries keep the link congested.
func valueBytesMax(p *plan) int {
	const seconds, segmentBytes = 4, 1448
	slowest := math.Inf(1)
	p.eachLink(func(_, _ int, l *network.Link) {
		bytesPerSecond := float64(l.Mbits) * 1e6 / 8
		if l.IsShared {
			bytesPerSecond /= float64(p.size - 1)
		}
		// Under loss, TCP sends about 1/sqrt(loss) segments in each round trip.
		slowest = min(slowest, bytesPerSecond, segmentBytes/math.Sqrt(l.Loss)/(2*l.Delay.Seconds()))
	})
	return int(slowest*seconds) / p.size
}
