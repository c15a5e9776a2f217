package main

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

const (
	// compactionInterval is also the shortest time for which a revision stays readable.
	compactionInterval = 10 * time.Second
	eventTTL           = 3 * time.Second
	// timeout limits each wait. It is long because tests share the machine.
	timeout = 3 * time.Minute
)

const kubeconfig = `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority: cert.pem}}]
users: [{name: test, user: {token: %q}}]
`

// controlPlane runs the Kubernetes processes. Their files are in the store's directory.
type controlPlane struct {
	api
	store     *cluster.Cluster
	processes map[string]*process.Process
	// endpoints is the number of members that the API server knows, or 0 for all.
	endpoints int
	// flags has further arguments by program name. They override the usual ones.
	flags map[string][]string
}

func (c *controlPlane) start(watchCache bool) error {
	c.processes = map[string]*process.Process{}
	if err := c.writeCredentials(); err != nil {
		return err
	}
	servers := c.store.URLs()[:cmp.Or(c.endpoints, c.store.Size())]
	err := c.spawn("kube-apiserver", append(c.storeTLSFlags(),
		"--etcd-servers="+strings.Join(servers, ","),
		fmt.Sprint("--watch-cache=", watchCache),
		fmt.Sprint("--etcd-compaction-interval=", compactionInterval),
		fmt.Sprint("--event-ttl=", eventTTL),
		"--bind-address="+c.store.Host(),
		"--advertise-address="+c.store.Host(),
		"--endpoint-reconciler-type=none",
		"--service-cluster-ip-range=10.0.0.0/24",
		"--tls-cert-file=cert.pem",
		"--tls-private-key-file=key.pem",
		"--token-auth-file=tokens.csv",
		"--authorization-mode=RBAC",
		"--service-account-issuer="+c.url,
		"--service-account-key-file=key.pem",
		"--service-account-signing-key-file=key.pem")...)
	if err != nil {
		return err
	}
	if err := c.eventually(func() error { return c.get("/readyz", nil) }); err != nil {
		return err
	}
	var version struct{ GitVersion string }
	if err := c.get("/version", &version); err != nil {
		return err
	}
	fmt.Println("kube-apiserver", version.GitVersion, "is ready")
	return c.startControllers()
}

func (c *controlPlane) startControllers() error {
	return c.spawn("kube-controller-manager",
		"--kubeconfig=kubeconfig",
		"--secure-port=0",
		"--service-account-private-key-file=key.pem",
		"--root-ca-file=cert.pem",
		// The controller manager creates this directory, by default under /usr.
		"--flex-volume-plugin-dir="+filepath.Join(c.store.Dir(), "volume-plugins"))
}

func (c *controlPlane) storeTLSFlags() []string {
	files := c.store.Certificates()
	if files.CA == "" {
		return nil
	}
	return []string{
		"--etcd-cafile=" + files.CA,
		"--etcd-certfile=" + files.Client.Cert,
		"--etcd-keyfile=" + files.Client.Key,
	}
}

// writeCredentials creates a token and a self-signed certificate, and configures the client.
func (c *controlPlane) writeCredentials() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		NotAfter:              time.Now().Add(24 * time.Hour),
		NotBefore:             time.Now().Add(-time.Hour),
		IPAddresses:           []net.IP{net.ParseIP(c.store.Host())},
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	template.Subject.CommonName = "kube-apiserver"
	certDER, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	keyDER, keyErr := x509.MarshalECPrivateKey(key)
	if err := errors.Join(certErr, keyErr); err != nil {
		return err
	}
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	c.url, c.token = "https://"+c.store.Host()+":6443", rand.Text()
	c.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig:     &tls.Config{RootCAs: roots},
		MaxIdleConnsPerHost: 32,
		DisableCompression:  true,
	}}
	for name, content := range map[string][]byte{
		"cert.pem":   cert,
		"key.pem":    pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}),
		"tokens.csv": []byte(c.token + ",admin,admin,system:masters\n"),
		"kubeconfig": fmt.Appendf(nil, kubeconfig, c.url, c.token),
	} {
		if err := os.WriteFile(filepath.Join(c.store.Dir(), name), content, 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (c *controlPlane) spawn(name string, args ...string) error {
	return c.spawnFrom(*binDir, name, args...)
}

func (c *controlPlane) spawnFrom(dir, name string, args ...string) error {
	program, err := filepath.Abs(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	command := exec.Command(program, append(args, c.flags[name]...)...)
	command.Dir = c.store.Dir()
	p, err := process.StartLogged(command, filepath.Join(c.store.Dir(), name+".log"))
	if err == nil {
		c.processes[name] = p
	}
	return err
}

func (c *controlPlane) stop() {
	for _, p := range c.processes {
		p.Kill()
	}
}

// exited returns an error if a Kubernetes process has exited. The controller manager exits when
// it cannot renew its leader lease.
func (c *controlPlane) exited() error {
	for name, p := range c.processes {
		if !p.Running() {
			return fmt.Errorf("%s exited (%v)", name, p.Wait())
		}
	}
	return nil
}

// eventually retries condition until it returns nil.
func (c *controlPlane) eventually(condition func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		err := condition()
		if err == nil {
			return nil
		}
		if err := c.exited(); err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v: %w", timeout, err)
		}
	}
}
