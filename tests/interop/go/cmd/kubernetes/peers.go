// kubeadm signs the certificates of clients and peers with one CA. This file checks that members
// refuse the API server's certificate from a peer. A relay in front of each member ends the TLS
// connections of its peers and opens new ones, so that only the client certificate changes.

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"kvctl/interop/internal/cluster"
)

// refusalTime is how long writes must fail. It covers several election timeouts of both systems.
const refusalTime = 6 * time.Second

type relays struct {
	listeners []net.Listener
	// handshakes counts the connections on which a member received the API server's certificate.
	handshakes atomic.Int64

	mutex sync.Mutex
	// files is set before the first member starts.
	files       cluster.Certificates
	asAPIServer bool
	open        []net.Conn
}

func clientAsPeer(system cluster.System) (result string, err error) {
	r := &relays{}
	defer r.close()
	store, err := cluster.Start(cluster.Options{
		System: system, TLS: cluster.MutualTLS, Issuer: r.issue, PeerProxy: r.listen,
		// By default etcd accepts every certificate of the CA. kvctl needs no such setting.
		EtcdFlags: []string{"--peer-cert-allowed-cn=s1,s2,s3"},
	})
	if err != nil {
		return "the store did not start", err
	}
	defer func() { store.Close(err != nil) }()
	if err := writeWithin(store, timeout); err != nil {
		return "no write with the peers' certificates", err
	}
	r.present(true)
	if writeWithin(store, refusalTime) == nil {
		return "accepted", errors.New("a write was replicated with the API server's certificate")
	}
	r.present(false)
	if r.handshakes.Load() == 0 {
		return "not tested", errors.New("no member received the API server's certificate")
	}
	if system == cluster.Kvctl && !logsCause(store) {
		return "refused without a cause", errors.New("no log names the API server's certificate")
	}
	if err := writeWithin(store, timeout); err != nil {
		return "no write after the peers' certificates were restored", err
	}
	return fmt.Sprintf("refused on %d connections", r.handshakes.Load()), nil
}

func logsCause(store *cluster.Cluster) bool {
	for i := range store.Size() {
		if log, _ := os.ReadFile(store.LogFile(i)); bytes.Contains(log, []byte(apiServerUser)) {
			return true
		}
	}
	return false
}

// writeWithin sends puts to the members in turn until one succeeds.
func writeWithin(store *cluster.Cluster, limit time.Duration) (err error) {
	put := func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("key")})
		return err
	}
	for i, start := 0, time.Now(); time.Since(start) < limit; i++ {
		if err = store.AsRoot(i%store.Size(), 2*time.Second, put); err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return err
}

func (r *relays) issue(dir string, hosts map[string]string) (_ cluster.Certificates, err error) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.files, err = runKubeadm(dir, hosts)
	return r.files, err
}

func (r *relays) listen(member int, target string) (string, error) {
	host, _, _ := net.SplitHostPort(target)
	listener, err := net.Listen("tcp", host+":2381")
	if err != nil {
		return "", err
	}
	r.listeners = append(r.listeners, listener)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go r.forward(conn, fmt.Sprint("s", member+1), target)
		}
	}()
	return listener.Addr().String(), nil
}

// present selects the certificate for new connections, and closes the existing ones.
func (r *relays) present(asAPIServer bool) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for _, conn := range r.open {
		conn.Close()
	}
	r.asAPIServer, r.open = asAPIServer, nil
}

func (r *relays) close() {
	for _, listener := range r.listeners {
		listener.Close()
	}
	r.present(false)
}

// forward drops a connection on any error. The members then connect again.
func (r *relays) forward(conn net.Conn, member, target string) {
	defer conn.Close()
	r.mutex.Lock()
	files, asAPIServer := r.files, r.asAPIServer
	r.open = append(r.open, conn)
	r.mutex.Unlock()

	// The relay selects the application protocol that the dialing member prefers.
	var protocols []string
	incoming := tls.Server(conn, &tls.Config{
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			protocols = hello.SupportedProtos[:min(1, len(hello.SupportedProtos))]
			certificate, err := files.Peer.Of(member).Load()
			return &tls.Config{
				Certificates: []tls.Certificate{certificate},
				ClientAuth:   tls.RequireAnyClientCert,
				NextProtos:   protocols,
			}, err
		},
	})
	if incoming.Handshake() != nil {
		return
	}
	pair := files.Peer.Of(incoming.ConnectionState().PeerCertificates[0].Subject.CommonName)
	if asAPIServer {
		pair = files.Client
	}
	config, err := cluster.TrustOnly(files.CA)
	if err != nil {
		return
	}
	config.NextProtos = protocols
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if asAPIServer {
			r.handshakes.Add(1)
		}
		certificate, err := pair.Load()
		return &certificate, err
	}
	outgoing, err := tls.Dial("tcp", target, config)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(outgoing, incoming)
		outgoing.Close()
	}()
	_, _ = io.Copy(incoming, outgoing)
}
