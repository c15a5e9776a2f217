// This file builds the network of a plan, and runs the members' processes on it.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/network"
	"kvctl/interop/internal/process"
)

const (
	clientPort, peerPort = ":2379", ":2380"
	// backend is where a member listens if a proxy has its peer port.
	backend = "127.0.0.1:12380"
)

type member struct {
	setup
	index int
	name  string
	host  *network.Host
	// client runs on the member's own host, so that the links affect only the peers.
	client *clientv3.Client
	// initialFlags are the --initial-cluster flags of the first start.
	initialFlags []string
	// process is nil while the member is stopped.
	process *process.Process
	// serves is the result of the latest probe. isNew means that the process has not had one.
	serves, isNew bool
}

// A site has the network, the directory and the members of one life.
type site struct {
	plan         *plan
	dir          string
	network      *network.Network
	certificates *certificates
	members      []*member
	// program starts the members. From the step takeOver on, that is successor.
	program, successor []string
	writes             writes
	// feats are what the current step has achieved, apart from members that serve.
	feats []string
}

func newSite(p *plan, dir string, program []string) (s *site, err error) {
	s = &site{plan: p, dir: dir, program: program, successor: program}
	if p.isTakeover {
		s.program = etcd
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	if s.certificates, err = newCertificates(p, dir); err != nil {
		return nil, err
	}
	if s.network, err = network.New(p.emptyHost()+1, network.Options{}); err != nil {
		return nil, err
	}
	p.eachLink(func(from, to int, l *network.Link) { s.network.SetLink(from, to, *l) })
	for i, setup := range p.setups {
		m := &member{setup: setup, index: i, name: memberName(i), host: s.network.Hosts[i]}
		if err := s.equip(m); err != nil {
			return nil, errors.Join(err, s.close())
		}
		s.members = append(s.members, m)
	}
	return s, nil
}

// equip starts everything on a member's host except the member.
func (s *site) equip(m *member) (err error) {
	switch m.proxy {
	case tcpProxy:
		err = m.host.ProxyTCP(peerPort, backend, nil)
	case tlsProxy:
		err = m.host.ProxyTCP(peerPort, backend, s.certificates.proxyConfig(m.index))
	case httpProxy:
		err = m.host.ProxyHTTP(peerPort, backend)
	}
	err = errors.Join(err, m.host.ServeNames(s.path(m, ".etc"), s.plan.zone(), m.nameServers))
	if err != nil {
		return err
	}
	config := clientv3.Config{Endpoints: []string{s.clientURL(m)}}
	if s.plan.hasClientTLS {
		config.TLS = s.certificates.clientConfig()
	}
	m.client, err = m.host.Connect(config)
	return err
}

// close removes everything except the small files, such as logs.
func (s *site) close() (err error) {
	for _, m := range s.members {
		m.kill()
		m.client.Close()
		err = errors.Join(err, os.RemoveAll(s.path(m, ".data")))
	}
	return errors.Join(err, s.network.Close())
}

func (s *site) path(m *member, suffix string) string { return filepath.Join(s.dir, m.name+suffix) }

func (s *site) filter(keep func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return !keep(m) })
}

func (s *site) running() []*member {
	return s.filter(func(m *member) bool { return m.process != nil })
}

func (s *site) serving() []*member { return s.filter(func(m *member) bool { return m.serves }) }

func (s *site) peerURL(m *member) string { return s.plan.peerURL(m.index, m.setup) }

func (s *site) clientURL(m *member) string {
	return url(s.plan.hasClientTLS, network.Address(m.index).String()+clientPort)
}

func (s *site) initialCluster(members []*member) string {
	var peers []string
	for _, m := range members {
		peers = append(peers, m.name+"="+s.peerURL(m))
	}
	return "--initial-cluster=" + strings.Join(peers, ",")
}

// flags leaves all timeouts and limits at their defaults.
func (s *site) flags(m *member) []string {
	listen := url(m.isHTTPS, "0.0.0.0"+peerPort)
	if m.proxy != "" {
		listen = url(m.isHTTPS && m.proxy == tcpProxy, backend)
	}
	flags := append([]string{
		"--name=" + m.name, "--data-dir=" + s.path(m, ".data"),
		"--listen-client-urls=" + s.clientURL(m), "--advertise-client-urls=" + s.clientURL(m),
		"--listen-peer-urls=" + listen, "--initial-advertise-peer-urls=" + s.peerURL(m),
		// Otherwise etcd refuses a membership change for 5 seconds after each restart.
		"--strict-reconfig-check=false",
	}, m.initialFlags...)
	if m.hasCertificate {
		flags = append(flags, s.certificates.peerFlags(m.index)...)
	}
	if s.plan.hasClientTLS {
		flags = append(flags, s.certificates.serverFlags(m.index)...)
	}
	return flags
}

// start starts stopped members, and does not wait for them.
func (s *site) start(members ...*member) (err error) {
	for _, m := range members {
		command := m.host.Command(slices.Concat(s.program, s.flags(m))...)
		if m.process, err = process.StartLogged(command, s.path(m, ".log")); err != nil {
			return err
		}
		m.isNew = true
	}
	return nil
}

// stop sends SIGTERM. A member that is slow to exit is killed, as by any launcher.
func (m *member) stop() {
	if m.process != nil {
		_ = m.process.Stop(2 * time.Second)
	}
	m.kill()
}

func (m *member) kill() {
	if m.process != nil {
		m.process.Kill()
	}
	m.process, m.serves = nil, false
}

// lastOutput returns the end of a member's log.
func (s *site) lastOutput(m *member) (text string) {
	log, _ := os.ReadFile(s.path(m, ".log")) // A member that has never started has none.
	lines := slices.Collect(strings.Lines(string(log)))
	for _, line := range lines[max(len(lines)-2, 0):] {
		var record struct{ Msg, Error string }
		if json.Unmarshal([]byte(line), &record) == nil {
			line = record.Msg + " " + record.Error
		}
		text += fmt.Sprintf("\n    %s: %.300s", m.name, strings.TrimSpace(line))
	}
	return text
}
