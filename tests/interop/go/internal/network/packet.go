// This file reads and changes the headers of a packet.

package network

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	// offloadBytes is the size of the virtio_net_hdr that a device puts before each packet.
	offloadBytes = 10
	// ipBytes is the size of an IPv4 header without options.
	ipBytes        = 20
	tcpBytesMin    = 20
	packetBytesMax = offloadBytes + 1<<16
	// dialerPortMin is the first ephemeral port of a new namespace. Servers listen below it.
	dialerPortMin = 32768
)

// A packet has one or more TCP segments, because the devices offload the segmentation. That saves
// most of the router's CPU time on fast links.
type packet []byte

func (p packet) ip() []byte { return p[offloadBytes : offloadBytes+ipBytes] }

// isTCP reports whether the other methods may be called.
func (p packet) isTCP() bool {
	const versionAndLength = 0x45
	return len(p) >= offloadBytes+ipBytes+tcpBytesMin &&
		p.ip()[0] == versionAndLength && p.ip()[9] == unix.IPPROTO_TCP
}

func (p packet) destination() netip.Addr { return netip.AddrFrom4([4]byte(p.ip()[16:])) }

// isFromDialer reports whether the sender has opened the connection.
func (p packet) isFromDialer() bool {
	return binary.BigEndian.Uint16(p[offloadBytes+ipBytes:]) >= dialerPortMin
}

// setAddresses also updates the checksums.
func (p packet) setAddresses(source, destination netip.Addr) {
	header, segment := p.ip(), p[offloadBytes+ipBytes:]
	copy(header[12:], source.AsSlice())
	copy(header[16:], destination.AsSlice())
	setChecksum(header[10:12], header)
	// The receiver does not verify an offloaded checksum. Only a few packets, such as resets, have
	// a real one.
	if p[0]&unix.VIRTIO_NET_HDR_F_NEEDS_CSUM == 0 {
		length := binary.BigEndian.AppendUint16(nil, uint16(len(segment)))
		setChecksum(segment[16:18], header[12:], []byte{0, unix.IPPROTO_TCP}, length, segment)
	}
}

// setChecksum stores the checksum of RFC 1071 in a field, which is inside one of the parts.
func setChecksum(field []byte, parts ...[]byte) {
	clear(field)
	var sum uint32
	for i, value := range slices.Concat(parts...) {
		sum += uint32(value) << (8 * (1 - i%2))
	}
	sum = sum&0xffff + sum>>16
	binary.BigEndian.PutUint16(field, ^uint16(sum+sum>>16))
}
