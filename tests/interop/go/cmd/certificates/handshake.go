package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

const timeout = time.Minute

// clientHost is the name in the certificates of clients. Nothing connects to it.
const clientHost = "127.0.0.2"

var versions = []uint16{tls.VersionTLS12, tls.VersionTLS13}

// issuer applies an edit to the CA, the servers and the client of a cluster. The servers also trust
// the certificates in others, which is in PEM.
func issuer(change edit, others []byte) cluster.Issuer {
	return func(dir string, hosts map[string]string) (cluster.Certificates, error) {
		ca := newCA("ca")
		change(ca)
		path := filepath.Join(dir, "{id}.pem")
		pair := cluster.KeyPair{Cert: path, Key: path}
		files := cluster.Certificates{
			CA: pair.Of("ca").Cert, Server: pair, Peer: pair, Client: pair.Of("root"),
		}
		err := os.WriteFile(files.CA, append(toPEM("CERTIFICATE", ca.sign(ca, nil)), others...), 0o600)
		issue := func(name, host string) {
			leaf := newLeaf(name)
			change(leaf)
			contents := slices.Concat(toPEM("CERTIFICATE", leaf.sign(ca, address(host))),
				toPEM("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(leaf.key))))
			err = errors.Join(err, os.WriteFile(pair.Of(name).Cert, contents, 0o600))
		}
		issue("root", clientHost)
		for name, host := range hosts {
			issue(name, host)
		}
		return files, err
	}
}

// presentToServer returns why the first server refuses a client. It makes a request, because in
// TLS 1.3 the client's handshake ends before the server has decided.
func presentToServer(c *cluster.Cluster, own tls.Certificate, version uint16) error {
	config := c.ClientTLS()
	config.MaxVersion = version
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &own, nil
	}
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: timeout}).Get(c.URLs()[0] + "/version")
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// presentToClient returns why the system's command-line client refuses a server.
func presentToClient(c *cluster.Cluster, own tls.Certificate, trusted []byte, version uint16) error {
	listener := must(net.Listen("tcp", c.Host()+":0"))
	defer listener.Close()
	ca := filepath.Join(c.Dir(), "trusted.pem")
	must(ca, os.WriteFile(ca, toPEM("CERTIFICATE", trusted), 0o600))
	endpoint := listener.Addr().String()
	command := exec.Command(os.Getenv("KVCTL_BIN"), "-e", endpoint)
	if c.System() == cluster.Etcd {
		command = exec.Command(os.Getenv("ETCDCTL_BIN"), "--endpoints", "https://"+endpoint)
	}
	command.Args, command.Dir = append(command.Args, "--cacert", ca, "get", "key"), c.Dir()
	client := must(process.Start(command))
	defer client.Kill()
	// A client that cannot parse the CA file exits without connecting.
	go func() { client.Wait(); listener.Close() }()
	connection, err := listener.Accept()
	if err != nil {
		return fmt.Errorf("the client did not connect: %v", client.Wait())
	}
	defer connection.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	config := &tls.Config{
		Certificates: []tls.Certificate{own}, MaxVersion: version, NextProtos: []string{"h2", "kvctl"},
	}
	return tls.Server(connection, config).HandshakeContext(ctx)
}
