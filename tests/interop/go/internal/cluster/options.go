package cluster

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// System is the store that a cluster runs.
type System string

// The supported systems.
const (
	Etcd  System = "etcd"
	Kvctl System = "kvctl"
)

// Targets returns the systems selected by INTEROP_TARGET, the control first.
func Targets() []System {
	target := cmp.Or(os.Getenv("INTEROP_TARGET"), string(Kvctl))
	if target == "both" {
		return []System{Etcd, Kvctl}
	}
	return []System{System(target)}
}

// Options describes a cluster. Only System is required.
type Options struct {
	System System
	// Members is the number of servers. The default is 3.
	Members int
	// Binary is the server program. The default is $ETCD_BIN or $KVCTL_BIN.
	Binary string
	// Wrapper is a command, such as strace -D, that executes each server in its own process.
	Wrapper []string
	// Localhost puts the first member on 127.0.0.1, for programs that have a fixed endpoint.
	// Use it only in a private network namespace.
	Localhost bool
	// NoFsync turns off fsync.
	NoFsync bool
	// ProgressInterval is the interval of periodic watch progress notifications.
	ProgressInterval time.Duration
	// ClientCompaction turns off kvctl's automatic compaction. etcd has none by default.
	ClientCompaction bool
	// EtcdTiming gives kvctl the heartbeat and the election timeout of etcd's default flags.
	EtcdTiming bool
	// TLS applies to all addresses. The default is plaintext.
	TLS TLSMode
	// Issuer provides the certificates for TLS. By default they are generated.
	Issuer Issuer
	// Auth adds the user root with RootPassword, and enables authentication.
	Auth bool
	// TokenTTL is the lifetime of a login token, in whole seconds.
	TokenTTL time.Duration
	// KvctlConfig has additional TOML lines by table, such as {"limits": {`quota = "1GiB"`}}.
	KvctlConfig map[string][]string
	// EtcdFlags has additional arguments for each etcd server.
	EtcdFlags []string
	// PrepareData, if set, is called with the path of each data directory before any server starts.
	PrepareData func(path string) error
	// PeerProxy, if set, is called once for each member before any server starts. It receives
	// the HOST:PORT on which the member listens for peers, and returns the HOST:PORT that the
	// other members connect to. Port 2381 of the member's host is free for a proxy.
	PeerProxy func(member int, listen string) (string, error)
}

func (o Options) withDefaults() (Options, error) {
	if o.System != Etcd && o.System != Kvctl {
		return o, fmt.Errorf("unknown system %q: expected etcd or kvctl", o.System)
	}
	o.Members = cmp.Or(o.Members, 3)
	if o.Members < 1 || o.Members > 9 {
		return o, fmt.Errorf("%d members: expected 1 to 9", o.Members)
	}
	if o.TLS != Plaintext && o.TLS != ServerTLS && o.TLS != MutualTLS {
		return o, fmt.Errorf("unknown TLS mode %q: expected server or mutual", o.TLS)
	}
	if o.Issuer == nil {
		o.Issuer = generate
	}
	variable := strings.ToUpper(string(o.System)) + "_BIN"
	if o.Binary = cmp.Or(o.Binary, os.Getenv(variable)); o.Binary == "" {
		return o, fmt.Errorf("%s is not set: run the suite with tests/interop/run", variable)
	}
	return o, nil
}

func (c *Cluster) command(m *member) *exec.Cmd {
	program := m.program
	if program == nil {
		program = []string{c.options.Binary}
	}
	words := slices.Concat(c.options.Wrapper, program, c.arguments(m), m.joinFlags)
	return exec.Command(words[0], words[1:]...)
}

func (c *Cluster) arguments(m *member) []string {
	if c.options.System == Kvctl {
		return []string{"--config", c.ConfigFile(), "serve", "--id", m.name}
	}
	var peers []string
	for _, peer := range c.members {
		peers = append(peers, peer.name+"="+c.url(peer.peerAdvertised))
	}
	args := []string{
		"--name=" + m.name,
		"--data-dir=" + filepath.Join(c.dir, m.name),
		"--listen-client-urls=" + c.url(m.client),
		"--advertise-client-urls=" + c.url(m.client),
		"--listen-peer-urls=" + c.url(m.peerListen),
		"--initial-advertise-peer-urls=" + c.url(m.peerAdvertised),
		"--initial-cluster=" + strings.Join(peers, ","),
		fmt.Sprint("--unsafe-no-fsync=", c.options.NoFsync),
		// The lowest cost keeps logins short.
		"--bcrypt-cost=4",
	}
	args = append(args, c.etcdTLSFlags(m)...)
	if ttl := c.options.TokenTTL; ttl > 0 {
		args = append(args, fmt.Sprint("--auth-token-ttl=", int(ttl.Seconds())))
	}
	if interval := c.options.ProgressInterval; interval > 0 {
		args = append(args, "--watch-progress-notify-interval="+interval.String())
	}
	return append(args, c.options.EtcdFlags...)
}

func (c *Cluster) kvctlConfig() string {
	var text strings.Builder
	text.WriteString("cluster = \"test\"\n")
	for _, m := range c.members {
		fmt.Fprintf(&text, "\n[[server]]\nid = %q\naddr = %q\nhttp = %q\n",
			m.name, m.peerAdvertised, m.client)
		if m.peerListen != m.peerAdvertised {
			fmt.Fprintf(&text, "listen = %q\n", m.peerListen)
		}
	}
	tables := map[string][]string{"node": {fmt.Sprintf("data = %q", c.dir+"/{id}")}}
	if c.options.NoFsync {
		tables["raft"] = []string{`fsync = "unsafe-never"`}
	}
	if c.options.EtcdTiming {
		tables["raft"] = append(tables["raft"], `heartbeat = "100ms"`, `election = "1s..2s"`)
	}
	if interval := c.options.ProgressInterval; interval > 0 {
		tables["http"] = []string{fmt.Sprintf(`watch_progress = "%dms"`, interval.Milliseconds())}
	}
	if c.options.ClientCompaction {
		tables["history"] = []string{`compaction = "clients"`}
	}
	if ttl := c.options.TokenTTL; ttl > 0 {
		tables["auth"] = []string{fmt.Sprintf(`token_ttl = "%ds"`, int(ttl.Seconds()))}
	}
	c.addKvctlTLS(tables)
	for name, lines := range c.options.KvctlConfig {
		tables[name] = append(tables[name], lines...)
	}
	for name, lines := range tables {
		fmt.Fprintf(&text, "\n[%s]\n%s\n", name, strings.Join(lines, "\n"))
	}
	return text.String()
}
