package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// TLSMode says whether clients use TLS. With TLS, peers always verify each other.
type TLSMode string

// The supported modes.
const (
	Plaintext TLSMode = ""
	// ServerTLS does not request a certificate from clients.
	ServerTLS TLSMode = "server"
	// MutualTLS requires a certificate from clients.
	MutualTLS TLSMode = "mutual"
)

// KeyPair has the paths of a certificate and its key, in PEM format.
type KeyPair struct{ Cert, Key string }

// Of replaces {id} in the paths with the name of a member.
func (p KeyPair) Of(member string) KeyPair {
	return KeyPair{
		strings.ReplaceAll(p.Cert, "{id}", member), strings.ReplaceAll(p.Key, "{id}", member),
	}
}

// Load reads both files.
func (p KeyPair) Load() (tls.Certificate, error) { return tls.LoadX509KeyPair(p.Cert, p.Key) }

// Certificates has the absolute paths of a cluster's certificates.
type Certificates struct {
	CA string
	// Server and Peer have {id} in place of the member's name.
	Server, Peer KeyPair
	// Client is presented by the clients of this package. Only MutualTLS needs it.
	Client KeyPair
}

// An Issuer returns certificates that are valid for hosts, which maps the name of each member to
// its IP address. It may create files in dir.
type Issuer func(dir string, hosts map[string]string) (Certificates, error)

// Certificates returns the files in use. They are empty without TLS.
func (c *Cluster) Certificates() Certificates { return c.certificates }

// ClientTLS returns the configuration for a client, or nil without TLS.
func (c *Cluster) ClientTLS() *tls.Config { return c.clientTLS.Clone() }

// TrustOnly returns a client configuration that verifies servers with the CA in a file.
func TrustOnly(path string) (*tls.Config, error) {
	bundle, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(bundle) {
		return nil, fmt.Errorf("%s has no certificate", path)
	}
	return &tls.Config{RootCAs: roots}, nil
}

func (c *Cluster) prepareTLS() (err error) {
	if c.options.TLS == Plaintext {
		return nil
	}
	hosts := map[string]string{}
	for _, m := range c.members {
		hosts[m.name], _, _ = net.SplitHostPort(m.client)
	}
	dir := filepath.Join(c.dir, "certs")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if c.certificates, err = c.options.Issuer(dir, hosts); err != nil {
		return err
	}
	if c.clientTLS, err = TrustOnly(c.certificates.CA); err != nil {
		return err
	}
	if c.options.TLS == MutualTLS {
		certificate, err := c.certificates.Client.Load()
		c.clientTLS.Certificates = []tls.Certificate{certificate}
		return err
	}
	return nil
}

func (c *Cluster) etcdTLSFlags(m *member) []string {
	if c.options.TLS == Plaintext {
		return nil
	}
	files := c.certificates
	server, peer := files.Server.Of(m.name), files.Peer.Of(m.name)
	flags := []string{
		"--cert-file=" + server.Cert, "--key-file=" + server.Key,
		"--peer-cert-file=" + peer.Cert, "--peer-key-file=" + peer.Key,
		"--peer-trusted-ca-file=" + files.CA, "--peer-client-cert-auth",
	}
	if c.options.TLS == MutualTLS {
		flags = append(flags, "--trusted-ca-file="+files.CA, "--client-cert-auth")
	}
	return flags
}

func (c *Cluster) addKvctlTLS(tables map[string][]string) {
	if c.options.TLS == Plaintext {
		return
	}
	lines := func(pair KeyPair) []string {
		return []string{fmt.Sprintf("cert = %q", pair.Cert), fmt.Sprintf("key = %q", pair.Key)}
	}
	files := c.certificates
	tables["tls"] = append(lines(files.Server), fmt.Sprintf("ca = %q", files.CA))
	if files.Peer != files.Server {
		tables["tls.peer"] = lines(files.Peer)
	}
	if c.options.TLS == MutualTLS {
		tables["tls"] = append(tables["tls"], fmt.Sprintf("client_ca = %q", files.CA))
		tables["tls.client"] = lines(files.Client)
	}
}

// generate is the default Issuer. The common name of its client certificate is root.
func generate(dir string, hosts map[string]string) (Certificates, error) {
	lists := map[string][]string{}
	for name, host := range hosts {
		lists[name] = []string{host}
	}
	return Generate(dir, lists)
}

// Generate is like the default Issuer, but each certificate is valid for several IP addresses.
func Generate(dir string, hosts map[string][]string) (Certificates, error) {
	paths := KeyPair{filepath.Join(dir, "{id}.crt"), filepath.Join(dir, "{id}.key")}
	ca, err := Issue(paths, "ca", nil, &x509.Certificate{
		IsCA: true, KeyUsage: x509.KeyUsageCertSign,
	})
	if err != nil {
		return Certificates{}, err
	}
	for name, list := range hosts {
		var addresses []net.IP
		for _, host := range list {
			addresses = append(addresses, net.ParseIP(host))
		}
		_, err := Issue(paths, name, ca, &x509.Certificate{
			// etcd checks a peer's source address, which is 127.0.0.1 on the loopback interface.
			IPAddresses: append(addresses, net.IPv4(127, 0, 0, 1)),
			DNSNames:    []string{"localhost"},
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		})
		if err != nil {
			return Certificates{}, err
		}
	}
	_, err = Issue(paths, "root", ca, &x509.Certificate{
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	return Certificates{paths.Of("ca").Cert, paths, paths, paths.Of("root")}, err
}

// Issue writes a certificate and its key. Without a CA, the certificate is self-signed. It is valid
// for a year, unless the template has an end.
func Issue(paths KeyPair, name string, ca *tls.Certificate, template *x509.Certificate,
) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template.Subject.CommonName = name
	template.NotBefore = time.Now().Add(-time.Hour)
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().AddDate(1, 0, 0)
	}
	template.KeyUsage |= x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	certDER, certErr := x509.CreateCertificate(
		rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	write := func(path, kind string, data []byte) error {
		return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: data}), 0o600)
	}
	pair := paths.Of(name)
	err = errors.Join(certErr, keyErr,
		write(pair.Cert, "CERTIFICATE", certDER), write(pair.Key, "PRIVATE KEY", keyDER))
	if err != nil {
		return nil, err
	}
	certificate, err := pair.Load()
	return &certificate, err
}
