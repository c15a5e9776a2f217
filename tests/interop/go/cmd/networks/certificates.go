// This file issues each member one certificate for its peers and one for its clients.

package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"path/filepath"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/network"
)

type certificates struct {
	paths cluster.KeyPair
	ca    *tls.Certificate
	roots *x509.CertPool
	peers []*tls.Certificate
	// peerExpiry is the zero time, unless the plan limits the validity of the peers' certificates.
	peerExpiry time.Time
}

func newCertificates(p *plan, dir string) (c *certificates, err error) {
	c = &certificates{roots: x509.NewCertPool(), paths: cluster.KeyPair{
		Cert: filepath.Join(dir, "{id}.crt"), Key: filepath.Join(dir, "{id}.key"),
	}}
	template := &x509.Certificate{IsCA: true, KeyUsage: x509.KeyUsageCertSign}
	if c.ca, err = cluster.Issue(c.paths, "ca", nil, template); err != nil {
		return nil, err
	}
	c.roots.AddCert(c.ca.Leaf)
	if p.peerValidity > 0 {
		c.peerExpiry = time.Now().Add(p.peerValidity)
	}
	for i := range p.setups {
		peer, err := c.issue(memberName(i), i, c.peerExpiry)
		if err := errors.Join(err, c.renewServer(i)); err != nil {
			return nil, err
		}
		c.peers = append(c.peers, peer)
	}
	return c, nil
}

func (c *certificates) issue(name string, member int, expiry time.Time) (*tls.Certificate, error) {
	return cluster.Issue(c.paths, name, c.ca, &x509.Certificate{
		NotAfter: expiry,
		DNSNames: []string{hostName(member)},
		// etcd checks a peer's source address, which NAT and proxies change.
		IPAddresses: []net.IP{
			network.Address(member).AsSlice(), network.TranslatedAddress(member).AsSlice(),
			net.IPv4(127, 0, 0, 1),
		},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

func serverName(member int) string { return memberName(member) + "-server" }

// renewServer writes the certificate that a member shows to its clients.
func (c *certificates) renewServer(member int) error {
	_, err := c.issue(serverName(member), member, time.Time{})
	return err
}

func (c *certificates) peerFlags(member int) []string {
	pair := c.paths.Of(memberName(member))
	return []string{
		"--peer-cert-file=" + pair.Cert, "--peer-key-file=" + pair.Key,
		"--peer-trusted-ca-file=" + c.paths.Of("ca").Cert, "--peer-client-cert-auth",
	}
}

func (c *certificates) serverFlags(member int) []string {
	pair := c.paths.Of(serverName(member))
	return []string{"--cert-file=" + pair.Cert, "--key-file=" + pair.Key}
}

func (c *certificates) clientConfig() *tls.Config { return &tls.Config{RootCAs: c.roots} }

func (c *certificates) proxyConfig(member int) *tls.Config {
	return &tls.Config{
		Certificates: []tls.Certificate{*c.peers[member]},
		ClientAuth:   tls.RequireAndVerifyClientCert, ClientCAs: c.roots,
	}
}
