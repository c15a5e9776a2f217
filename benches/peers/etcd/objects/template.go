// This file has the templates: encoded objects with holes of a fixed size for the unique parts.

package objects

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strings"
)

const (
	// Times from this epoch on take five bytes as a varint.
	epoch       = 1_790_000_000
	nameLetters = "bcdfghjklmnpqrstvwxz2456789"
	suffixBytes = 5
	// A hole starts with this marker, which neither text nor a valid field contains.
	marker = "\xff\xff\xfe"
)

type holeKind byte

const (
	nameSuffixHole holeKind = iota
	tokenSuffixHole
	timeHole
	uidHole
	containerIDHole
	podIPHole
	// The variant of this hole is the separator of the numbers.
	hostIPHole
)

var holeBytes = [...]int{
	nameSuffixHole: suffixBytes, tokenSuffixHole: suffixBytes, timeHole: 5, uidHole: 36,
	containerIDHole: 64, podIPHole: 15, hostIPHole: 15,
}

// placeholder returns the text of a hole. Holes of one kind and variant get the same content.
func placeholder(kind holeKind, variant int) string {
	head := marker + string([]byte{byte(kind), byte(variant)})
	return head + strings.Repeat("_", holeBytes[kind]-len(head))
}

func uid(variant int) string { return placeholder(uidHole, variant) }

var (
	podIP    = placeholder(podIPHole, 0)
	hostIP   = placeholder(hostIPHole, '.')
	nodeName = "ip-" + placeholder(hostIPHole, '-') + ".ec2.internal"
)

type hole struct {
	offset  int
	kind    holeKind
	variant byte
}

type template struct {
	text  []byte
	holes []hole
}

func newTemplate(text []byte) template {
	t := template{text: text}
	for offset := 0; ; {
		distance := bytes.Index(text[offset:], []byte(marker))
		if distance < 0 {
			return t
		}
		offset += distance
		h := hole{offset, holeKind(text[offset+len(marker)]), text[offset+len(marker)+1]}
		t.holes, offset = append(t.holes, h), offset+holeBytes[h.kind]
	}
}

// An identity determines the content of all holes.
type identity struct{ serial, node, created uint64 }

func (t template) append(buffer []byte, id identity) []byte {
	start := len(buffer)
	buffer = append(buffer, t.text...)
	for _, h := range t.holes {
		to := buffer[start+h.offset:][:holeBytes[h.kind]]
		seed := mix(mix(id.serial) + uint64(h.kind)<<8 + uint64(h.variant))
		switch h.kind {
		case nameSuffixHole:
			putName(to, id.serial%PodsMax)
		case tokenSuffixHole:
			putName(to, seed)
		case timeHole:
			binary.PutUvarint(to, id.created+uint64(h.variant)*(1+mix(id.serial)%7))
		case uidHole:
			putHex(to, seed)
			to[8], to[13], to[14], to[18], to[23] = '-', '-', '4', '-', '-'
		case containerIDHole:
			putHex(to, seed)
		case podIPHole:
			putAddress(to, id.serial, '.')
		case hostIPHole:
			putAddress(to, id.node*7919, h.variant)
		}
	}
	return buffer
}

func putName(to []byte, number uint64) {
	for i := len(to) - 1; i >= 0; i-- {
		to[i], number = nameLetters[number%27], number/27
	}
}

// putHex writes up to 64 random hexadecimal digits.
func putHex(to []byte, seed uint64) {
	var random [32]byte
	for i := 0; i < len(random); i += 8 {
		seed = mix(seed)
		binary.LittleEndian.PutUint64(random[i:], seed)
	}
	hex.Encode(to, random[:len(to)/2])
}

// putAddress writes an IPv4 address. Its numbers are 100 to 255, so that its length is fixed.
func putAddress(to []byte, number uint64, separator byte) {
	for i := 12; i >= 0; i, number = i-4, number/156 {
		n := byte(100 + number%156)
		to[i], to[i+1], to[i+2] = '0'+n/100, '0'+n/10%10, '0'+n%10
	}
	to[3], to[7], to[11] = separator, separator, separator
}

// mix is the step of SplitMix64. It maps different inputs to different outputs.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
