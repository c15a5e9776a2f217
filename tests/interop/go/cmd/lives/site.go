// This file runs the processes of one life. Unlike in the package cluster, members come, go, and
// change their names and addresses.

package main

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

// hostsMax limits the addresses that the members of one life use, one after another.
const hostsMax = 200

type member struct {
	// slot names the directories and the log. It never changes.
	slot       int
	name, host string
	// initialFlags are the --initial-cluster flags of the first start. As in most deployments, they
	// are not updated. They are empty if the member has never started.
	initialFlags []string
	isLearner    bool
	// hasDefaultURL means that the cluster lists the member with etcdutl's default peer URL.
	hasDefaultURL bool
	// isLeaving means that the process may exit, because the member is being removed.
	isLeaving bool
	// process is nil while the member is stopped.
	process *process.Process
	// logOffset is where the output of the latest process starts.
	logOffset int64
}

// model is what the test knows about the cluster.
type model struct {
	members []*member
	// slots and hosts count those that have been used.
	slots, hosts int
	// upgrades is the index of the current release in life.releases.
	upgrades int
	// v2Keys has the top-level keys of the v2 API.
	v2Keys map[string]bool
	// hasLongName means that longName exists.
	hasLongName bool
}

// clone requires that all members are stopped.
func (m model) clone() model {
	m.members, m.v2Keys = slices.Clone(m.members), maps.Clone(m.v2Keys)
	for i, original := range m.members {
		m.members[i] = new(*original)
	}
	return m
}

// A site has the network, the directory and the members of one life.
type site struct {
	model
	life         *life
	dir, network string
	reservation  net.Listener
	certificates cluster.Certificates
	tls          *tls.Config
	// random belongs to the current event.
	random *rand.Rand
	// successor is the command that starts members in place of the current release, if it is set.
	successor []string
	// isCompared means that the other system gets the same requests, so a retry must have no effect.
	isCompared   bool
	preparations preparations
	// story has one line for each step, for the report of a failure.
	story []string
	// label is the number of the current event, if there is one.
	label string
	// isPlaintextClosed means that `await` skips the additional http URL.
	isPlaintextClosed bool
}

func newSite(l *life) (s *site, err error) {
	s = &site{life: l, v2Keys: map[string]bool{}}
	if s.network, s.reservation, err = cluster.ReserveNetwork(); err != nil {
		return nil, err
	}
	if s.dir, err = os.MkdirTemp("", fmt.Sprintf("interop-life-%d-", l.seed)); err != nil {
		return nil, err
	}
	// A relayed client gets the certificate of another member, so it must be valid for all hosts.
	var hosts []string
	for i := range hostsMax {
		hosts = append(hosts, fmt.Sprint(s.network, i+1))
	}
	if s.certificates, err = cluster.Generate(s.dir, map[string][]string{"member": hosts}); err != nil {
		return nil, err
	}
	if s.tls, err = cluster.TrustOnly(s.certificates.CA); err != nil {
		return nil, err
	}
	certificate, err := s.certificates.Client.Load()
	if l.has(clientCertificates) {
		s.tls.Certificates = []tls.Certificate{certificate}
	}
	return s, errors.Join(err, os.Mkdir(s.path("live"), 0o700))
}

func (s *site) path(parts ...string) string { return filepath.Join(s.dir, filepath.Join(parts...)) }

func (s *site) tell(format string, args ...any) {
	line := strings.ReplaceAll(fmt.Sprintf(format, args...), s.path("live")+"/", "")
	s.story = append(s.story, fmt.Sprintf("%3s %s", s.label, line))
	if *verbose {
		fmt.Printf("%s seed %d: %3s %s\n", time.Now().Format("15:04:05.0"), s.life.seed, s.label, line)
	}
}

func (s *site) release() release { return s.life.releases[s.upgrades] }

func (s *site) newHost() string {
	s.hosts++
	return fmt.Sprint(s.network, s.hosts)
}

func (s *site) newMember() *member {
	s.slots++
	return &member{slot: s.slots, name: fmt.Sprint("m", s.slots), host: s.newHost()}
}

func (s *site) filter(keep func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return !keep(m) })
}

func (s *site) voters() []*member { return s.filter(func(m *member) bool { return !m.isLearner }) }

// started returns the members that have a data directory.
func (s *site) started() []*member {
	return s.filter(func(m *member) bool { return m.initialFlags != nil })
}

func (s *site) pick(members []*member) *member { return members[s.random.IntN(len(members))] }

func (s *site) dataDir(m *member) string { return s.path("live", fmt.Sprint("m", m.slot)) }

func (s *site) walDir(m *member) string {
	if s.life.has(walDir) {
		return s.dataDir(m) + "-wal"
	}
	return s.dataDir(m) + "/member/wal"
}

func (s *site) logFile(m *member) string { return s.path(fmt.Sprintf("m%d.log", m.slot)) }

func (s *site) url(secure feature, m *member, port int) string {
	if s.life.has(secure) {
		return fmt.Sprintf("https://%s:%d", m.host, port)
	}
	return fmt.Sprintf("http://%s:%d", m.host, port)
}

func (s *site) peerURL(m *member) string { return s.url(peerTLS, m, 2380) }

// clientURLs returns the URLs on which a member listens. It advertises the first.
func (s *site) clientURLs(m *member) []string {
	urls := []string{s.url(clientTLS, m, 2379)}
	if s.life.has(httpListener) {
		urls = append(urls, "http://"+m.host+":4001")
	}
	return urls
}

func (s *site) initialCluster() string {
	var peers []string
	for _, m := range s.members {
		peers = append(peers, m.name+"="+s.peerURL(m))
	}
	return "--initial-cluster=" + strings.Join(peers, ",")
}

func (s *site) flags(m *member) []string {
	flags := append([]string{
		"--name=" + m.name,
		"--data-dir=" + s.dataDir(m),
		"--listen-client-urls=" + strings.Join(s.clientURLs(m), ","),
		"--advertise-client-urls=" + s.clientURLs(m)[0],
		"--listen-peer-urls=" + s.peerURL(m),
		"--initial-advertise-peer-urls=" + s.peerURL(m),
		"--heartbeat-interval=40", "--election-timeout=400", "--bcrypt-cost=4",
		// Otherwise etcd refuses a membership change for 5 seconds after each restart.
		"--strict-reconfig-check=false",
	}, m.initialFlags...)
	add := func(condition bool, more ...string) {
		if condition {
			flags = append(flags, more...)
		}
	}
	has, ca, pair := s.life.has, s.certificates.CA, s.certificates.Server.Of("member")
	add(has(clientTLS), "--cert-file="+pair.Cert, "--key-file="+pair.Key)
	add(has(clientTLS) && has(clientCertificates), "--trusted-ca-file="+ca, "--client-cert-auth")
	add(has(peerTLS), "--peer-cert-file="+pair.Cert, "--peer-key-file="+pair.Key,
		"--peer-trusted-ca-file="+ca, "--peer-client-cert-auth")
	add(has(walDir), "--wal-dir="+s.walDir(m))
	add(has(snapshotCount), fmt.Sprint("--snapshot-count=", 5+s.life.choices%40))
	add(s.life.usesV2(), "--enable-v2")
	return flags
}

// start starts a stopped member, and does not wait for it.
func (s *site) start(m *member, extraFlags ...string) (err error) {
	program := s.successor
	if program == nil {
		program = []string{s.release().etcd}
	}
	if info, err := os.Stat(s.logFile(m)); err == nil {
		m.logOffset = info.Size()
	}
	words := slices.Concat(program, s.flags(m), extraFlags)
	m.process, err = process.StartLogged(exec.Command(words[0], words[1:]...), s.logFile(m))
	return err
}

// startAll starts the members that are stopped, and waits until all members serve clients.
func (s *site) startAll(extraFlags ...string) error {
	for _, m := range s.started() {
		if m.process != nil {
			continue
		}
		if err := s.start(m, extraFlags...); err != nil {
			return err
		}
	}
	return s.await(s.started()...)
}

// stop sends SIGTERM. A member that is slow to exit is killed, as by any launcher.
func stop(members ...*member) {
	var group sync.WaitGroup
	for _, m := range members {
		if p := m.process; p != nil {
			group.Go(func() { _ = p.Stop(2 * time.Second) })
		}
	}
	group.Wait()
	kill(members...)
}

func kill(members ...*member) {
	for _, m := range members {
		if m.process != nil {
			m.process.Kill()
			m.process = nil
		}
	}
}

// erase kills members and deletes their data.
func (s *site) erase(members ...*member) (err error) {
	kill(members...)
	for _, m := range members {
		err = errors.Join(err, os.RemoveAll(s.dataDir(m)), os.RemoveAll(s.walDir(m)))
	}
	return err
}

// An exitError reports a server that has exited by itself.
type exitError struct{ name, output string }

func (e *exitError) Error() string { return e.name + " has exited:\n" + e.output }

func (s *site) checkProcesses() error {
	for _, m := range s.members {
		if m.process != nil && !m.process.Running() && !m.isLeaving {
			return &exitError{m.name, cmp.Or(s.lastOutput(m), m.process.Wait().String())}
		}
	}
	return nil
}
