// This file creates three control plane nodes and a workstation, and sets them up with kubeadm.
// The program must run in the namespaces that `isolated` in deploy/lib.sh creates.

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
	"kvctl/interop/internal/summary"
)

// A node has its own network, processes, /etc/kubernetes and /var/lib.
type node struct{ name, address string }

var (
	cp1, cp2, cp3 = node{"cp1", "192.0.2.1"}, node{"cp2", "192.0.2.2"}, node{"cp3", "192.0.2.3"}
	nodes         = []node{cp1, cp2, cp3}
)

func (n node) peerURL() string   { return "https://" + n.address + ":2380" }
func (n node) clientURL() string { return "https://" + n.address + ":2379" }

// bootScript has the arguments NAME, NUMBER and PROGRAM, and runs in the node's directory.
const bootScript = `set -e
"$INTEROP_DIR/deploy/add-host.sh" "$1" "$2"
ip -n "$1" route add default via 192.0.2.254
mkdir etc overlay kubernetes lib
echo $$ >pid
exec nsenter --net="/run/netns/$1" unshare --mount --uts --pid --fork --kill-child --mount-proc \
	sh -ec 'hostname "$1"
		mount -t overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/overlay" none /etc
		mkdir -p /etc/kubernetes
		mount --bind kubernetes /etc/kubernetes
		mount --bind lib /var/lib
		touch booted
		exec "$3" -kubelet "$PWD"' sh "$@"`

// sshScript runs a command on a node.
const sshScript = `#!/bin/sh
pid=$(cat "${0%/*}/../$1/pid")
shift
exec env -i PATH="$PATH" nsenter --target "$pid" --mount --net --uts \
	--pid="/proc/$pid/ns/pid_for_children" sh -ec "$*"
`

const nodeConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: %s, criSocket: "unix:///run/unused.sock"}
localAPIEndpoint: {advertiseAddress: %s}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %s
controlPlaneEndpoint: 192.0.2.1:6443
encryptionAlgorithm: ECDSA-P256
controllerManager: {extraArgs: [{name: flex-volume-plugin-dir, value: /var/lib/volume-plugins}]}
etcd: {local: {%s}}
`

// site is the nodes and the workstation, whose working directory is dir.
type site struct {
	suite
	dir, version string
	// system is the store that kubeadm installs.
	system   cluster.System
	kubelets []*process.Process
}

type siteCheck struct {
	name string
	run  func() error
}

// runSite runs the checks in order on new nodes. It keeps their logs if a check fails.
func runSite(label string, system cluster.System, checks func(*site) []siteCheck) error {
	dir, err := os.MkdirTemp("", "interop-nodes-")
	if err != nil {
		return err
	}
	s := &site{controlPlane: &controlPlane{}, dir: dir, system: system}
	fmt.Println("--", label)
	all := append([]siteCheck{{"the nodes boot", s.boot}}, checks(s)...)
	for _, check := range all {
		start := time.Now()
		if err := check.run(); err != nil {
			s.shutDown()
			summary.Printf("%s: failed: %s", label, check.name)
			return fmt.Errorf("%s: %w\nthe logs are in %s", check.name, err, dir)
		}
		fmt.Printf("PASS %s (%.1f s)\n", check.name, time.Since(start).Seconds())
	}
	s.shutDown()
	summary.Printf("%s: %d checks passed", label, len(all)-1)
	return os.RemoveAll(dir)
}

func (s *site) path(parts ...string) string { return filepath.Join(s.dir, filepath.Join(parts...)) }

func (s *site) installPrograms() error {
	links := map[string]string{"kvctl-image/etcd": os.Getenv("KVCTL_BIN")}
	for _, name := range []string{"kvctl", "etcd", "etcdctl", "etcdutl"} {
		links["bin/"+name] = os.Getenv(strings.ToUpper(name) + "_BIN")
	}
	for _, name := range []string{"kubeadm", "kube-apiserver", "kube-controller-manager"} {
		links["bin/"+name], _ = filepath.Abs(filepath.Join(*binDir, name))
	}
	err := errors.Join(os.Mkdir(s.path("bin"), 0o700), os.Mkdir(s.path("kvctl-image"), 0o700),
		os.WriteFile(s.path("bin/ssh"), []byte(sshScript), 0o700))
	for link, target := range links {
		if target != "" {
			err = errors.Join(err, os.Symlink(target, s.path(link)))
		}
	}
	return err
}

func (s *site) boot() error {
	self, err := os.Executable()
	if err = errors.Join(err, s.installPrograms()); err != nil {
		return err
	}
	for i, n := range nodes {
		command := exec.Command("sh", "-c", bootScript, "sh", n.name, fmt.Sprint(i+1), self)
		command.Dir = s.path(n.name)
		if err := os.Mkdir(command.Dir, 0o700); err != nil {
			return err
		}
		kubelet, err := process.StartLogged(command, s.path(n.name, "kubelet.log"))
		if err != nil {
			return err
		}
		s.kubelets = append(s.kubelets, kubelet)
		if err := s.until("test -e " + n.name + "/booted"); err != nil {
			return err
		}
	}
	s.version, err = s.output("kubeadm version --output=short")
	return err
}

func (s *site) shutDown() {
	for i, kubelet := range s.kubelets {
		kubelet.Kill()
		_ = s.run(fmt.Sprintf("ip link delete veth%d; ip netns delete %s", i+1, nodes[i].name))
	}
}

// shell returns a command that runs a script on the workstation.
func (s *site) shell(ctx context.Context, script string) *exec.Cmd {
	command := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	command.Dir, command.WaitDelay = s.dir, time.Second
	command.Env = []string{"PATH=" + s.path("bin") + ":" + os.Getenv("PATH")}
	return command
}

// output runs a script on the workstation, and returns its standard output.
func (s *site) output(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*timeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	command := s.shell(ctx, script)
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", script, err, &stdout, &stderr)
	}
	return strings.TrimSpace(stdout.String()), nil
}

func (s *site) run(script string) error {
	_, err := s.output(script)
	return err
}

// until retries a script until it succeeds.
func (s *site) until(script string) error {
	return s.eventually(func() error { return s.run(script) })
}

// on runs a script on a node.
func (s *site) on(n node, script string) error {
	return s.run("ssh " + n.name + " '" + strings.ReplaceAll(script, "'", `'\''`) + "'")
}

// initPhases runs phases of `kubeadm init`. etcdFlags has NAME=VALUE for etcd's manifest.
func (s *site) initPhases(n node, etcdFlags []string, phases ...string) error {
	var args []string
	if *ballast > 0 {
		etcdFlags = append(etcdFlags, "quota-backend-bytes=8589934592")
	}
	for _, flag := range etcdFlags {
		name, value, _ := strings.Cut(flag, "=")
		args = append(args, fmt.Sprintf("{name: %s, value: %q}", name, value))
	}
	etcd := "extraArgs: [" + strings.Join(args, ", ") + "]"
	if s.system == cluster.Kvctl {
		etcd += ", imageRepository: " + kvctlRepository + ", imageTag: 3.7.5-0"
	}
	config := fmt.Appendf(nil, nodeConfig, n.name, n.address, s.version, etcd)
	err := os.WriteFile(s.path(n.name, "kubernetes/kubeadm.yaml"), config, 0o600)
	for _, phase := range phases {
		if err == nil {
			err = s.on(n, "kubeadm init phase "+phase+" --config /etc/kubernetes/kubeadm.yaml")
		}
	}
	return err
}

// initFirstNode creates the certificates and starts a store with one member.
func (s *site) initFirstNode() error {
	if err := s.initPhases(cp1, nil, "certs all", "kubeconfig all", "etcd local"); err != nil {
		return err
	}
	if err := s.run("cp cp1/kubernetes/pki/etcd/{ca.crt,healthcheck-client.*} ."); err != nil {
		return err
	}
	return s.waitForProbes(cp1)
}

// clientTLS loads a CA and a key pair from the workstation's directory.
func (s *site) clientTLS(ca, client string) (*tls.Config, error) {
	files := keyPair(s.dir, client)
	pair, pairErr := tls.LoadX509KeyPair(files.Cert, files.Key)
	root, rootErr := os.ReadFile(s.path(ca))
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
	config.RootCAs.AppendCertsFromPEM(root)
	return config, errors.Join(pairErr, rootErr)
}

// startAPIServer starts the only API server, on the first node.
func (s *site) startAPIServer() error {
	if err := s.initPhases(cp1, nil, "control-plane apiserver"); err != nil {
		return err
	}
	err := s.run(`extract() { sed -n "s/.*$1: //p" cp1/kubernetes/super-admin.conf | base64 -d; }
		extract client-certificate-data >admin.crt
		extract client-key-data >admin.key`)
	if err != nil {
		return err
	}
	config, err := s.clientTLS("cp1/kubernetes/pki/ca.crt", "admin")
	if err != nil {
		return err
	}
	s.url = "https://" + cp1.address + ":6443"
	s.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig: config, MaxIdleConnsPerHost: 32, DisableCompression: true,
	}}
	return s.eventually(func() error { return s.get("/readyz", nil) })
}
