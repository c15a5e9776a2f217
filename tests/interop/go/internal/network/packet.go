// This file reads and changes the headers of a packet.

package network

import (
	"encoding/binary"
	"net/netip"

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
// most of the router's CPU time on fast links. They also offload TCP's checksum, so the receiver
// does not verify it.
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

// setAddresses also updates the checksum of the IP header (RFC 1071).
func (p packet) setAddresses(source, destination netip.Addr) {
	header := p.ip()
	copy(header[12:], source.AsSlice())
	copy(header[16:], destination.AsSlice())
	clear(header[10:12])
	var sum uint32
	for i := 0; i < ipBytes; i += 2 {
		sum += uint32(binary.BigEndian.Uint16(header[i:]))
	}
	sum = sum&0xffff + sum>>16
	binary.BigEndian.PutUint16(header[10:], ^uint16(sum+sum>>16))
}
