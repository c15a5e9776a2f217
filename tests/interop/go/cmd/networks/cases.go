// This file has setups that operators of etcd have reported. etcd serves in all of them.

package main

import (
	"time"

	"kvctl/interop/internal/network"
)

// Each case changes a plan in which three members bootstrap on a perfect network.
var cases = map[string]func(*plan){
	"takeover-http-proxy": func(p *plan) {
		p.eachSetup(func(s *setup) { s.proxy = httpProxy })
		p.isTakeover = true
		p.then(takeOver(0, 1, 2))
	},
	"takeover-slow-dns": func(p *plan) {
		slowDNS(p)
		p.isTakeover = true
		p.then(takeOver(0, 1, 2))
	},
	"closed-port": func(p *plan) {
		p.closePorts(2)
		p.then(stop(2), start(2))
	},
	"mute-dns": func(p *plan) {
		p.usesNames, p.setups[2].nameServers = true, []network.NameServer{{IsMute: true}}
		p.then(stop(2), start(2))
	},
	"slow-dns": slowDNS,
	"dead-ipv6": func(p *plan) {
		p.usesNames = true
		p.eachSetup(func(s *setup) { s.decoy = deadIPv6 })
	},
	"tls-on": func(p *plan) { p.then(switchTLS(0), switchTLS(1), switchTLS(2)) },
	"tls-off": func(p *plan) {
		p.eachSetup(useTLS)
		p.then(switchTLS(0), switchTLS(1), switchTLS(2))
	},
	"tls-proxy": func(p *plan) {
		p.eachSetup(func(s *setup) { useTLS(s); s.proxy = tlsProxy })
	},
	"expired-peer-certificate": func(p *plan) {
		p.eachSetup(useTLS)
		p.hasClientTLS, p.peerValidity = true, *limit/4
		p.then(renewAfterExpiry)
	},
	"large-puts-16-mbit": func(p *plan) { largePuts(p, 16) },
	"large-puts-8-mbit":  func(p *plan) { largePuts(p, 8) },
	"slow-follower": func(p *plan) {
		p.eachLink(func(from, to int, l *network.Link) {
			if from == 2 || to == 2 {
				l.Mbits = 8
			}
		})
		catchUp := start(2)
		catchUp.isLong = true
		p.then(stop(2), fill(240, 100_000), catchUp)
	},
}

func newCase(name string) *plan {
	p := newPlan(3, 0)
	p.flags, p.isCase, p.steps = "-cases "+name, true, []step{bootstrap}
	cases[name](p)
	return p
}

func (p *plan) then(steps ...step) { p.steps = append(p.steps, steps...) }

func useTLS(s *setup) { s.isHTTPS, s.hasCertificate = true, true }

func slowDNS(p *plan) {
	p.usesNames = true
	p.eachSetup(func(s *setup) { s.nameServers[0].Delay = 1200 * time.Millisecond })
}

func largePuts(p *plan, mbits int) {
	p.eachLink(func(_, _ int, l *network.Link) { l.Mbits, l.IsShared = mbits, true })
	p.then(burst(4, 1_400_000))
}
