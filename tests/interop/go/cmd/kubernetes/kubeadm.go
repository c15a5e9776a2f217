// This file runs the control plane and etcdctl with the certificates that kubeadm generates.

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"kvctl/interop/internal/cluster"
)

// The common names that kubeadm gives to its two clients of the store.
const (
	apiServerUser   = "kube-apiserver-etcd-client"
	healthCheckUser = "kube-etcd-healthcheck-client"
)

const namespaceKey = "/registry/namespaces/default"

var kubeadmVariants = []variant{
	{
		name:       "mutual TLS",
		store:      cluster.Options{TLS: cluster.MutualTLS, Issuer: runKubeadm},
		watchCache: true,
		checks:     kubeadmChecks,
	},
	{
		name:       "mutual TLS and auth",
		store:      cluster.Options{TLS: cluster.MutualTLS, Issuer: runKubeadm, Auth: true},
		watchCache: true,
		prepare:    (*suite).addUsers,
		checks: slices.Concat(kubeadmChecks,
			[]check{{"the common name is the user", (*suite).commonNameIsUser}}),
	},
}

var kubeadmChecks = []check{
	{"a list at an earlier revision", (*suite).earlierRevision},
	{"a Deployment gets its Pods", (*suite).deployment},
	{"etcdctl with the certificate for health checks", (*suite).healthCheckClient},
	{"a 1 MiB Secret", (*suite).largeSecret},
	{"an Event expires", (*suite).eventExpiry},
	{"a watch while each server is killed", (*suite).failover},
	{"compaction", (*suite).compaction},
}

// With a version, an address and a socket in its configuration, kubeadm looks for none of them.
// It rejects a loopback address as the advertised one, which only appears in the certificates.
const kubeadmConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: %[1]q, criSocket: "unix://%[3]s/unused.sock"}
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %[4]q
certificatesDir: %[3]q
etcd: {local: {serverCertSANs: [%[2]q], peerCertSANs: [%[2]q]}}
`

// runKubeadm creates one CA, and a directory for each member as on a control plane node.
func runKubeadm(dir string, hosts map[string]string) (files cluster.Certificates, err error) {
	program := filepath.Join(*binDir, "kubeadm")
	version, err := exec.Command(program, "version", "--output=short").Output()
	if err != nil {
		return files, fmt.Errorf("%s version: %w", program, err)
	}
	generate := func(node, host string, phases ...string) error {
		config := filepath.Join(dir, node+".yaml")
		text := fmt.Appendf(nil, kubeadmConfig,
			node, host, filepath.Join(dir, node), strings.TrimSpace(string(version)))
		if err := os.WriteFile(config, text, 0o600); err != nil {
			return err
		}
		for _, phase := range phases {
			command := exec.Command(program, "init", "phase", "certs", phase, "--config", config)
			if output, err := command.CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", command, err, output)
			}
		}
		return nil
	}
	err = generate("clients", "localhost",
		"etcd-ca", "apiserver-etcd-client", "etcd-healthcheck-client")
	if err != nil {
		return files, err
	}
	for name, host := range hosts {
		if err := os.MkdirAll(filepath.Join(dir, name, "etcd"), 0o700); err != nil {
			return files, err
		}
		for _, file := range []string{"etcd/ca.crt", "etcd/ca.key"} {
			err := os.Link(filepath.Join(dir, "clients", file), filepath.Join(dir, name, file))
			if err != nil {
				return files, err
			}
		}
		if err := generate(name, host, "etcd-server", "etcd-peer"); err != nil {
			return files, err
		}
	}
	return cluster.Certificates{
		CA:     filepath.Join(dir, "clients/etcd/ca.crt"),
		Server: keyPair(dir, "{id}/etcd/server"),
		Peer:   keyPair(dir, "{id}/etcd/peer"),
		Client: keyPair(dir, "clients/apiserver-etcd-client"),
	}, nil
}

func keyPair(dir, name string) cluster.KeyPair {
	path := filepath.Join(dir, name)
	return cluster.KeyPair{Cert: path + ".crt", Key: path + ".key"}
}

// etcdctl presents the certificate for health checks, and returns stdout and stderr.
func (s *suite) etcdctl(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	ca := s.store.Certificates().CA
	client := keyPair(filepath.Dir(ca), "healthcheck-client")
	command := exec.CommandContext(ctx, os.Getenv("ETCDCTL_BIN"), append([]string{
		"--endpoints=" + strings.Join(s.store.URLs(), ","),
		"--cacert=" + ca, "--cert=" + client.Cert, "--key=" + client.Key,
		"--dial-timeout=30s", "--command-timeout=30s",
	}, args...)...)
	command.Env = []string{}
	output, err := command.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("etcdctl %s: %w: %s", strings.Join(args, " "), err, output)
	}
	return string(output), err
}

// administer runs etcdctl commands as root. The login takes precedence over the certificate.
func (s *suite) administer(commands ...string) error {
	for _, command := range commands {
		args := append(strings.Fields(command), "--user=root:"+cluster.RootPassword)
		if _, err := s.etcdctl(args...); err != nil {
			return err
		}
	}
	return nil
}

// addUsers gives the API server the role root, which its compactions need.
func (s *suite) addUsers() error {
	return s.administer(
		"user add --no-password "+apiServerUser,
		"user grant-role "+apiServerUser+" root",
		"user add --no-password "+healthCheckUser,
		"role add reader",
		"role grant-permission reader read --prefix /registry/namespaces/",
		"user grant-role "+healthCheckUser+" reader")
}

func (s *suite) healthCheckClient() error {
	for _, expected := range []struct {
		command, text string
		count         int
	}{
		{"endpoint health --cluster", "is healthy", s.store.Size()},
		{"endpoint status", "https://", s.store.Size()},
		{"member list", "started", s.store.Size()},
		{"get --keys-only " + namespaceKey, namespaceKey, 1},
	} {
		output, err := s.etcdctl(strings.Fields(expected.command)...)
		if err != nil {
			return err
		}
		if strings.Count(output, expected.text) != expected.count {
			return fmt.Errorf("etcdctl %s: expected %q %d times: %s",
				expected.command, expected.text, expected.count, output)
		}
	}
	return nil
}

// commonNameIsUser shows that each certificate has the permissions of its own user.
func (s *suite) commonNameIsUser() error {
	denied := func(subject string, err error) error {
		if err == nil || !strings.Contains(err.Error(), "etcdserver: permission denied") {
			return fmt.Errorf("%s: expected that permission is denied, got error %v", subject, err)
		}
		return nil
	}
	for _, command := range []string{"del " + namespaceKey, "get --prefix /registry/secrets/"} {
		_, err := s.etcdctl(strings.Fields(command)...)
		if err := denied("etcdctl "+command, err); err != nil {
			return err
		}
	}
	// The controller manager would exit when it fails to renew its lease.
	s.processes["kube-controller-manager"].Kill()
	delete(s.processes, "kube-controller-manager")
	if err := s.administer("user revoke-role " + apiServerUser + " root"); err != nil {
		return err
	}
	const collection = defaultNamespace + "/configmaps"
	_, err := s.create(collection, configMap("after-revocation", "value"))
	if err := denied("a write of the API server without its role", err); err != nil {
		return err
	}
	if err := s.administer("user grant-role " + apiServerUser + " root"); err != nil {
		return err
	}
	_, err = s.create(collection, configMap("after-revocation", "value"))
	return err
}
