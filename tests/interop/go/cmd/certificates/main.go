// Command certificates presents generated certificate chains to a server and to a command-line
// client, and compares their decisions with those of crypto/x509.
package main

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

// chainsPerServer is limited because etcd sends the names of all its CAs in one TLS message.
const chainsPerServer = 400

func main() {
	seed := flag.Uint64("seed", 1, "the seed of the random chains")
	count := flag.Int("random", suite.Pick(50, 500), "the number of random chains of each kind")
	flag.Parse()
	chains := generate(rand.New(rand.NewPCG(*seed, 0)), *count)
	suite.Main(func(system cluster.System) error {
		t := tally{system: system, documented: map[string]int{}}
		for batch := range slices.Chunk(chains, chainsPerServer) {
			if err := t.compare(batch); err != nil {
				return err
			}
		}
		for _, reason := range slices.Sorted(maps.Keys(t.documented)) {
			fmt.Printf("only Go admits, as documented: %s (%d)\n", reason, t.documented[reason])
		}
		summary.Printf("%s: %d chains; %d handshakes admitted and %d refused as by Go, %d mismatches",
			system, len(chains), t.admitted, t.refused, t.mismatches)
		if t.mismatches > 0 {
			return fmt.Errorf("%d decisions differ from Go's with seed %d", t.mismatches, *seed)
		}
		return runClusters(system)
	})
}

type tally struct {
	system                        cluster.System
	admitted, refused, mismatches int
	documented                    map[string]int
}

func (t *tally) record(c *chain, role string, expected, actual error) {
	switch {
	case expected == nil && actual == nil:
		t.admitted++
	case expected != nil && actual != nil && !os.IsTimeout(actual):
		t.refused++
	case expected == nil && c.onlyGo != "" && t.system == cluster.Kvctl:
		t.documented[c.onlyGo]++
	default:
		t.mismatches++
		fmt.Printf("MISMATCH as a %s, %s: Go: %v; %s: %v\n", role, c.name, expected, t.system, actual)
	}
}

func (t *tally) compare(batch matrix) error {
	var bundle []byte
	clients, expected := make([]tls.Certificate, len(batch)), make([]error, len(batch))
	for i, c := range batch {
		own, trusted := c.build(clientHost)
		// A malformed CA would keep the server from starting, so only the client is given one.
		if _, err := x509.ParseCertificate(trusted); err == nil && c.onlyGo != badEncoding {
			bundle = append(bundle, toPEM("CERTIFICATE", trusted)...)
			clients[i], expected[i] = own, verify(own, trusted, "")
		}
	}
	options := cluster.Options{
		System: t.system, Members: 1, NoFsync: true, TLS: cluster.MutualTLS,
		Issuer: issuer(func(*template) {}, bundle),
	}
	return suite.WithCluster(options, func(server *cluster.Cluster) error {
		for i, c := range batch {
			for _, version := range versions {
				if clients[i].PrivateKey != nil {
					t.record(c, "client", expected[i], presentToServer(server, clients[i], version))
				}
			}
			own, trusted := c.build(server.Host())
			actual := presentToClient(server, own, trusted, versions[i%len(versions)])
			t.record(c, "server", verify(own, trusted, server.Host()), actual)
		}
		return server.WaitHealthy()
	})
}

// runClusters starts clusters whose CA, servers, peers and client all have unusual certificates.
// Version 1 is missing, because it cannot name a host.
func runClusters(system cluster.System) error {
	for name, change := range map[string]edit{
		"P-521":              withKey("P-521", crypto.SHA512),
		"P-256 with SHA-512": withKey("P-256", crypto.SHA512),
		"CA:TRUE":            critical(basicConstraints, seq(yes)),
		"any usage":          extension(extendedKeyUsage, seq(oid(anyUsage))),
		"empty usage":        extension(extendedKeyUsage, seq()),
		"critical policies":  critical(policies, seq(seq(oid("1.2.1")))),
		"SPIFFE": func(t *template) {
			t.names = text(uri, "spiffe://a.test/"+t.name)
			critical(nameConstraints, seq(der(0xa0, seq(text(uri, "a.test")))))(t)
		},
	} {
		// etcd compares the certificate of a peer with the source address of its connection.
		options := cluster.Options{
			System: system, NoFsync: true, TLS: cluster.MutualTLS, Issuer: issuer(change, nil),
			EtcdFlags: []string{"--peer-skip-client-san-verification"},
		}
		err := suite.WithCluster(options, func(c *cluster.Cluster) (err error) {
			for _, version := range versions {
				err = errors.Join(err, presentToServer(c, c.ClientTLS().Certificates[0], version))
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("a cluster with %s: %w", name, err)
		}
	}
	return nil
}
