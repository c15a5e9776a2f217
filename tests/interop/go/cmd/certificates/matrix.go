package main

import (
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// A chain has the leaf first and the trusted certificate last. They may be the same.
type chain struct {
	name, onlyGo string
	path         []*template
	// unused is presented after the leaf, although it has issued nothing.
	unused *template
}

// build returns what the holder of the chain presents on a host, and what the other side trusts.
func (c *chain) build(host string) (own tls.Certificate, trusted []byte) {
	last := len(c.path) - 1
	all := [][]byte{c.path[0].sign(c.path[min(1, last)], address(host))}
	if c.unused != nil {
		all = append(all, c.unused.sign(c.unused, nil))
	}
	for i := 1; i <= last; i++ {
		all = append(all, c.path[i].sign(c.path[min(i+1, last)], nil))
	}
	own = tls.Certificate{Certificate: all[:max(1, len(all)-1)], PrivateKey: c.path[0].key}
	return own, all[len(all)-1]
}

// verify returns Go's verdict: on a server's chain if host is set, and otherwise on a client's.
func verify(own tls.Certificate, trusted []byte, host string) error {
	all, err := x509.ParseCertificates(slices.Concat(trusted, slices.Concat(own.Certificate...)))
	if err != nil {
		return err
	}
	options := x509.VerifyOptions{
		Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), DNSName: host,
	}
	if host == "" {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	options.Roots.AddCert(all[0])
	for _, intermediate := range all[2:] {
		options.Intermediates.AddCert(intermediate)
	}
	_, err = all[1].Verify(options)
	return err
}

type matrix []*chain

// add appends a valid chain. Its names are unique, so that one server can trust many chains.
func (m *matrix) add(length int) *chain {
	c := &chain{name: fmt.Sprint("length ", length), path: []*template{newLeaf(fmt.Sprint(len(*m)))}}
	for i := 1; i < length; i++ {
		c.path = append(c.path, newCA(fmt.Sprint(len(*m), "-", i)))
	}
	*m = append(*m, c)
	return c
}

func (c *chain) with(position int, v variant) *chain {
	v.edit(c.path[position])
	c.name += fmt.Sprintf("; %d: %s", position, v.name)
	c.onlyGo = cmp.Or(c.onlyGo, v.onlyGo)
	return c
}

func generate(random *rand.Rand, randomChains int) (m matrix) {
	var valid []variant
	for _, v := range slices.Concat(keyVariants(), fieldVariants(), extensionVariants()) {
		for position := range 3 {
			m.add(3).with(position, v)
		}
		own, trusted := m.add(1).with(0, v).build(clientHost)
		// Two variants together could give a certificate of version 1 an extension.
		if verify(own, trusted, "") == nil && v.onlyGo == "" && !strings.HasPrefix(v.name, "version") {
			valid = append(valid, v)
		}
		c := m.add(2)
		c.name, c.onlyGo, c.unused = "unused certificate: "+v.name, v.onlyGo, newCA("unused")
		v.edit(c.unused)
	}
	for _, v := range keyVariants() {
		m.add(2).with(1, v).with(0, variant{"forged", func(t *template) { t.forged = true }, ""})
	}
	m.add(2).with(1, variant{"P-224", withKey("P-224", crypto.SHA256), weakKey})
	m.add(12)
	m.add(13).onlyGo = longChain
	m.addNames()
	for range randomChains {
		c := m.add(2 + random.IntN(3))
		for range 3 {
			c.with(random.IntN(len(c.path)), valid[random.IntN(len(valid))])
		}
		m.add(3 + random.IntN(3)).randomizePolicies(random)
	}
	return m
}

func (m *matrix) addNames() {
	const permitted, excluded = 0xa0, 0xa1
	constrain := func(add func(string, []byte) edit, list byte, base []byte) variant {
		name := fmt.Sprintf("subtree %q in list %x", base, list)
		return variant{name, add(nameConstraints, seq(der(list, seq(base)))), ""}
	}
	for _, kind := range nameKinds {
		for _, name := range kind.names {
			set := func(t *template) { t.names = text(kind.tag, name) }
			named := variant{fmt.Sprintf("name %q", name), set, ""}
			m.add(2).with(0, named)
			if strings.HasPrefix(name, `"`) {
				named.onlyGo = quotedMailbox
			}
			for _, subtree := range kind.subtrees {
				for _, list := range []byte{permitted, excluded} {
					constraint := constrain(critical, list, text(kind.tag, subtree))
					m.add(3).with(0, named).with(1, constraint)
					m.add(3).with(1, named).with(2, constraint)
				}
			}
		}
	}
	for _, list := range []byte{permitted, excluded} {
		for _, name := range []string{"OURS", "theirs"} {
			base := der(directory, seq(organization(text(19, name))))
			m.add(3).with(2, constrain(critical, list, base))
			c := m.add(3).with(2, constrain(extension, list, base))
			if (list == permitted) != (name == "OURS") {
				c.onlyGo = directoryName
			}
		}
	}
}

func (c *chain) randomizePolicies(random *rand.Rand) {
	ids := [][]byte{oid("1.2.1"), oid("1.2.2"), oid(anyPolicy)}
	for position := len(c.path) - 1; position >= 0; position-- {
		sometimes := func(percent int, id string, value []byte) {
			if random.IntN(100) < percent {
				c.with(position, variant{fmt.Sprintf("%s = %x", id, value), critical(id, value), ""})
			}
		}
		var listed []byte
		for _, i := range random.Perm(3)[:1+random.IntN(2)] {
			listed = append(listed, seq(ids[i])...)
		}
		sometimes(95, policies, seq(listed))
		sometimes(50, policyMappings, seq(seq(ids[random.IntN(2)], ids[random.IntN(2)])))
		limits := seq(number(0x80, random.IntN(3)), number(0x81, random.IntN(3)))
		sometimes(60, policyConstraints, limits)
		sometimes(30, inhibitAnyPolicy, number(2, random.IntN(2)))
		if position+1 < len(c.path) && random.IntN(6) == 0 {
			rename := func(t *template) { t.name = c.path[position+1].name }
			c.with(position, variant{"name of the issuer", rename, ""})
		}
	}
}
