package main

import (
	"crypto"
	"fmt"
	"maps"
	"slices"
)

// The reasons for which only Go may admit a chain. docs/operating/SECURITY.md lists each of them.
const (
	weakKey       = "weak key"
	directoryName = "violated constraint on directory names"
	quotedMailbox = "quoted e-mail address"
	longChain     = "more than 10 intermediates"
	badEncoding   = "invalid encoding"
)

const anyPolicy, anyUsage = "2.5.29.32.0", "2.5.29.37.0"

type edit func(*template)

// A variant is a change to one certificate. If onlyGo has a reason, kvctl may refuse it.
type variant struct {
	name   string
	edit   edit
	onlyGo string
}

func extension(id string, value []byte) edit {
	return func(t *template) { t.extensions[id] = seq(oid(id), der(4, value)) }
}

func critical(id string, value []byte) edit {
	return func(t *template) { t.extensions[id] = seq(oid(id), yes, der(4, value)) }
}

func withKey(kind string, hash crypto.Hash) edit {
	return func(t *template) { t.key, t.hash = newKey(kind), hash }
}

func withVersion(version int) edit {
	return func(t *template) { t.version = version; clear(t.extensions) }
}

func keyVariants() (all []variant) {
	for _, hash := range []crypto.Hash{crypto.SHA1, crypto.SHA256, crypto.SHA384, crypto.SHA512} {
		for _, kind := range []string{"P-256", "P-384", "P-521", "RSA-2048"} {
			all = append(all, variant{fmt.Sprint(kind, " with ", hash), withKey(kind, hash), ""})
		}
		pss := func(t *template) { withKey("RSA-2048", hash)(t); t.pss = true }
		all = append(all, variant{fmt.Sprint("RSA-PSS with ", hash), pss, ""})
	}
	return append(all, variant{"Ed25519", withKey("Ed25519", crypto.SHA512), ""},
		variant{"RSA-1024", withKey("RSA-1024", crypto.SHA256), weakKey})
}

func fieldVariants() []variant {
	all := []variant{
		{"unchanged", func(*template) {}, ""},
		{"forged", func(t *template) { t.forged = true }, ""},
		{"version 1", withVersion(1), ""},
		{"version 2", withVersion(2), ""},
		{"version 3 without extensions", withVersion(3), ""},
		{"version 4", func(t *template) { t.version = 4 }, ""},
		{"version 1 with extensions", func(t *template) { t.version = 1 }, badEncoding},
		{"expired", func(t *template) { t.notAfter = text(23, "210101000000Z") }, ""},
		{"not valid yet", func(t *template) { t.notBefore = text(24, "21000101000000Z") }, ""},
		{"February 30", func(t *template) { t.notBefore = text(23, "200230000000Z") }, ""},
		{"second 60", func(t *template) { t.notBefore = text(23, "200101235960Z") }, ""},
		{"valid since 1950", func(t *template) { t.notBefore = text(23, "500101000000Z") }, ""},
		{"no expiry", func(t *template) { t.notAfter = text(24, "99991231235959Z") }, ""},
		{"no seconds", func(t *template) { t.notBefore = text(23, "2001010000Z") }, badEncoding},
		{"unique ID", func(t *template) { t.uniqueID = text(0x82, "\x00a") }, ""},
		{"data after a value", extension(subjectKeyID, []byte{4, 1, 1, 5, 0}), badEncoding},
		{"repeated extension", func(t *template) {
			t.extensions["1.2.3"] = slices.Repeat(seq(oid("1.2.3"), der(4, null)), 2)
		}, ""},
	}
	serials := []string{"", "\x00", "\x80", "\x00\x80", "\x00\x01", "longer than twenty bytes"}
	for _, serial := range serials {
		set := func(t *template) { t.serial = text(2, serial) }
		all = append(all, variant{fmt.Sprintf("serial %q", serial), set, ""})
	}
	for _, tag := range []byte{4, 12, 18, 19, 20, 22, 26, 28, 30} {
		for _, value := range []string{"12", "a_b", "\xd8\x01"} {
			set := func(t *template) { t.organization = text(tag, value) }
			all = append(all, variant{fmt.Sprintf("subject %q of type %d", value, tag), set, ""})
		}
	}
	return all
}

// extensionVariants has valid and invalid values of each extension, both critical and not.
func extensionVariants() (all []variant) {
	const purpose = "1.3.6.1.5.5.7.3."
	url, policy := text(uri, "http://ca.test/a"), seq(oid("1.2.1"))
	statement := seq(oid("1.2.1"), seq(seq(oid("1.3.6.1.5.5.7.2.1"), text(22, "http://ca.test"))))
	values := map[string][][]byte{
		subjectKeyID:     {text(4, "id")},
		authorityKeyID:   {seq(text(0x80, "id")), seq(der(0xa1, url), number(0x82, 1))},
		keyUsage:         {text(3, "\x00"), text(3, "\x07\x80"), text(3, "\x02\x04"), text(3, "\x07\x84")},
		alternativeNames: {seq(url), seq(text(0x88, "a")), seq(address("192.0.2.1"))},
		basicConstraints: {
			seq(yes), seq(number(1, 0)), seq(number(1, 1)),
			seq(yes, number(2, 0)), seq(yes, number(2, 1)), seq(yes, number(2, -1)),
		},
		nameConstraints: {seq(der(0xa0)), seq(der(0xa0, null)), seq(der(0xa0, seq(text(0x88, "a"))))},
		crlPoints:       {seq(seq(der(0xa0, der(0xa0, url)))), seq(seq(der(0xa0, der(0xa1))))},
		authorityAccess: {seq(seq(oid("1.3.6.1.5.5.7.48.1"), url)), seq(null)},
		policies: {
			seq(policy), seq(statement), seq(policy, policy), seq(seq(oid("2.25.2147483648"))),
			seq(seq(oid("1.2.1"), seq(null)), policy),
		},
		policyMappings:    {seq(seq(oid("1.2.1"), oid("1.2.2")))},
		policyConstraints: {seq(number(0x80, 0)), seq(number(0x80, 1)), seq(number(0x80, 2))},
		inhibitAnyPolicy:  {number(2, 0)},
		extendedKeyUsage: {
			seq(oid(anyUsage)), seq(oid(purpose + "1")), seq(oid(purpose + "2")),
			seq(oid(purpose + "3")), seq(oid(purpose+"1"), oid(purpose+"2")), seq(oid("1.2.3")),
		},
		"2.25.2147483647": nil,
		"2.25.2147483648": nil,
	}
	for _, id := range slices.Sorted(maps.Keys(values)) {
		for _, value := range append(values[id], seq(), null) {
			name := fmt.Sprintf("extension %s = %x", id, value)
			all = append(all, variant{name, extension(id, value), ""},
				variant{"critical " + name, critical(id, value), ""})
		}
	}
	return all
}

// nameKinds has, for each type of name, the subtrees and the names that are combined.
var nameKinds = []struct {
	tag             byte
	subtrees, names []string
}{
	{dns, []string{"", "a.test", ".a.test", "x.a.test", "a.test."}, []string{
		"", "a.test", "X.A.test", "xa.test", "*.a.test", "a.test.", "x..a.test", "\u00e4.a.test",
	}},
	{email, []string{"a.test", ".a.test", "ana@a.test", "@a.test"}, []string{
		"ana@A.test", "Ana@a.test", "ana@x.a.test", "ana@b.test", "a.test", "a(@a.test",
		`"ana"@a.test`, "ana@b.test@a.test", "ana@*.test",
	}},
	{uri, []string{"a.test", ".a.test", "10.0.0.1"}, []string{
		"spiffe://a.test/ana", "spiffe://x.a.test:1", "spiffe://a.test@b.test/a.test", "urn:a:%",
		"x://b.test#.a.test", "x://b.test?.a.test", "//a.test", "a.test", "x://10.0.0.1", "x://[::1]",
		"x://[a]", "x://a.test:b", "x://a.test./", "x://a.test/%z", "x://%61.test", "x://a b", ":a",
		"1://a.test", "x://a.test/\n", `x://b.test\@a.test`, "x:///a", "x://a.test.:1",
	}},
	{ip, []string{"\x7f\x00\x00\x00\xff\x00\x00\x00", "\x0a\x00\x00\x00\xff\x80\x00\x00",
		"\x7f\x00\x00\x00\xff\x00\x01\x00", "\x7f\x00\x00\x00", string(make([]byte, 32)),
	}, []string{"\x7f\x00\x00\x01", "\x0a\x7f\x00\x01", "\x0a\x80\x00\x01", "\x7f", "sixteen bytes ip"}},
}
