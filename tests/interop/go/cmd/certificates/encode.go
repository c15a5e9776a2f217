package main

// This file encodes certificates itself, because crypto/x509 writes neither version 1 nor
// malformed fields.

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

const (
	subjectKeyID      = "2.5.29.14"
	keyUsage          = "2.5.29.15"
	alternativeNames  = "2.5.29.17"
	basicConstraints  = "2.5.29.19"
	nameConstraints   = "2.5.29.30"
	crlPoints         = "2.5.29.31"
	policies          = "2.5.29.32"
	policyMappings    = "2.5.29.33"
	authorityKeyID    = "2.5.29.35"
	policyConstraints = "2.5.29.36"
	extendedKeyUsage  = "2.5.29.37"
	inhibitAnyPolicy  = "2.5.29.54"
	authorityAccess   = "1.3.6.1.5.5.7.1.1"
)

// The tags of general names.
const email, dns, directory, uri, ip = 0x81, 0x82, 0xa4, 0x86, 0x87

var yes, null = der(1, []byte{0xff}), der(5)

// must is for errors that mean a bug in this program or a broken machine.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func der(tag byte, parts ...[]byte) []byte {
	element := must(asn1.Marshal(slices.Concat(parts...)))
	element[0] = tag
	return element
}

func seq(parts ...[]byte) []byte         { return der(0x30, parts...) }
func text(tag byte, value string) []byte { return der(tag, []byte(value)) }
func number(tag byte, value int) []byte  { return der(tag, []byte{byte(value)}) }
func address(host string) []byte         { return der(ip, netip.MustParseAddr(host).AsSlice()) }
func organization(value []byte) []byte   { return der(0x31, seq(oid("2.5.4.10"), value)) }
func oid(dotted string) []byte {
	return der(6, must(must(x509.ParseOID(dotted)).MarshalBinary()))
}

// A template describes a certificate. Its byte slices are encoded elements.
type template struct {
	name                                      string
	version                                   int
	serial, organization, notBefore, notAfter []byte
	uniqueID                                  []byte
	key                                       crypto.Signer
	extensions                                map[string][]byte
	// names are the subject alternative names in addition to the host.
	names []byte
	// hash and pss describe the signatures that this certificate's key makes.
	hash crypto.Hash
	pss  bool
	// forged certificates have a signature of other contents.
	forged bool
}

func newLeaf(name string) *template {
	return &template{
		name: name, version: 3, serial: number(2, 1), organization: text(12, "ours"),
		notBefore: text(23, "200101000000Z"), notAfter: text(24, "21200101000000Z"),
		key: newKey("P-256"), hash: crypto.SHA256, extensions: map[string][]byte{},
	}
}

func newCA(name string) *template {
	ca := newLeaf(name)
	critical(basicConstraints, seq(yes))(ca)
	return ca
}

// rsaKeys has one key of each size, because they take long to generate.
var rsaKeys = map[string]crypto.Signer{}

func newKey(kind string) crypto.Signer {
	if bits, ok := strings.CutPrefix(kind, "RSA-"); ok {
		if rsaKeys[bits] == nil {
			rsaKeys[bits] = must(rsa.GenerateKey(rand.Reader, must(strconv.Atoi(bits))))
		}
		return rsaKeys[bits]
	}
	curves := []elliptic.Curve{elliptic.P224(), elliptic.P256(), elliptic.P384(), elliptic.P521()}
	for _, curve := range curves {
		if curve.Params().Name == kind {
			return must(ecdsa.GenerateKey(curve, rand.Reader))
		}
	}
	_, key, err := ed25519.GenerateKey(rand.Reader)
	return must(key, err)
}

func (t *template) subject() []byte {
	return seq(organization(t.organization), der(0x31, seq(oid("2.5.4.3"), text(12, t.name))))
}

func (t *template) algorithm() ([]byte, crypto.SignerOpts) {
	const pkcs1 = "1.2.840.113549.1.1."
	suffix := map[crypto.Hash]struct{ ecdsa, rsa, digest string }{
		crypto.SHA1: {"1", "5", "0"}, crypto.SHA256: {"3.2", "11", "1"},
		crypto.SHA384: {"3.3", "12", "2"}, crypto.SHA512: {"3.4", "13", "3"},
	}[t.hash]
	switch t.key.(type) {
	case ed25519.PrivateKey:
		return seq(oid("1.3.101.112")), crypto.Hash(0)
	case *ecdsa.PrivateKey:
		return seq(oid("1.2.840.10045.4." + suffix.ecdsa)), t.hash
	}
	if !t.pss {
		return seq(oid(pkcs1+suffix.rsa), null), t.hash
	}
	digest, salt := seq(oid("2.16.840.1.101.3.4.2."+suffix.digest), null), t.hash.Size()
	mask := seq(oid(pkcs1+"8"), digest)
	parameters := seq(der(0xa0, digest), der(0xa1, mask), der(0xa2, number(2, salt)))
	return seq(oid(pkcs1+"10"), parameters), &rsa.PSSOptions{Hash: t.hash, SaltLength: salt}
}

// sign encodes the certificate. host is a general name, or nil.
func (t *template) sign(issuer *template, host []byte) []byte {
	var version, extensions []byte
	if t.version != 1 {
		version = der(0xa0, number(2, t.version-1))
	}
	for _, id := range slices.Sorted(maps.Keys(t.extensions)) {
		extensions = append(extensions, t.extensions[id]...)
	}
	names := slices.Concat(host, t.names)
	if t.version >= 3 && len(names) > 0 && t.extensions[alternativeNames] == nil {
		extensions = append(extensions, seq(oid(alternativeNames), der(4, seq(names)))...)
	}
	if extensions != nil {
		extensions = der(0xa3, seq(extensions))
	}
	algorithm, options := issuer.algorithm()
	body := seq(version, t.serial, algorithm, issuer.subject(), seq(t.notBefore, t.notAfter),
		t.subject(), must(x509.MarshalPKIXPublicKey(t.key.Public())), t.uniqueID, extensions)
	signed := body
	if t.forged {
		signed = body[1:]
	}
	signature := must(crypto.SignMessage(issuer.key, rand.Reader, signed, options))
	return seq(body, algorithm, der(3, []byte{0}, signature))
}

func toPEM(label string, contents []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: contents})
}
