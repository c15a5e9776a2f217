// This file gives a host name servers of its own.

package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// A NameServer responds over UDP.
type NameServer struct {
	Delay time.Duration
	// IsMute means that the server receives queries and never responds.
	IsMute bool
}

// A Zone maps names, without a final dot, to their addresses.
type Zone map[string][]netip.Addr

// ServeNames starts name servers on the host. Its later commands query them in turn, and wait a
// second for a mute one. ServeNames creates the directory dir for the host's files.
func (h *Host) ServeNames(dir string, zone Zone, servers []NameServer) error {
	var settings []byte
	for i, server := range servers {
		address := fmt.Sprint("127.0.53.", 1+i)
		socket, err := inside(h, func() (net.PacketConn, error) {
			return net.ListenPacket("udp", address+":53")
		})
		if err != nil {
			return err
		}
		h.services = append(h.services, socket)
		settings = fmt.Appendln(settings, "nameserver", address)
		if server.IsMute {
			settings = fmt.Appendln(settings, "options timeout:1")
		} else {
			go zone.serve(socket, server.Delay)
		}
	}
	const script = `mount --bind "$0/resolv.conf" /etc/resolv.conf &&
		mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf && exec "$@"`
	h.mounts = []string{"unshare", "--mount", "sh", "-c", script, dir}
	return errors.Join(os.Mkdir(dir, 0o700),
		os.WriteFile(filepath.Join(dir, "resolv.conf"), settings, 0o600),
		os.WriteFile(filepath.Join(dir, "nsswitch.conf"), []byte("hosts: files dns\n"), 0o600))
}

func (z Zone) serve(socket net.PacketConn, delay time.Duration) {
	buffer := make([]byte, 4096)
	for {
		size, client, err := socket.ReadFrom(buffer)
		if err != nil {
			return
		}
		var query dnsmessage.Message
		if query.Unpack(buffer[:size]) != nil || len(query.Questions) != 1 {
			continue
		}
		if response, err := z.respond(query).Pack(); err == nil {
			time.AfterFunc(delay, func() { _, _ = socket.WriteTo(response, client) })
		}
	}
}

func (z Zone) respond(query dnsmessage.Message) *dnsmessage.Message {
	response := &dnsmessage.Message{Questions: query.Questions, Header: dnsmessage.Header{
		ID: query.ID, Response: true, RecursionDesired: true, RecursionAvailable: true,
	}}
	question := query.Questions[0]
	addresses, exists := z[strings.ToLower(strings.TrimSuffix(question.Name.String(), "."))]
	if !exists {
		response.RCode = dnsmessage.RCodeNameError
	}
	for _, address := range addresses {
		record := dnsmessage.Resource{
			Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
		}
		switch {
		case address.Is4() && question.Type == dnsmessage.TypeA:
			record.Body = &dnsmessage.AResource{A: address.As4()}
		case address.Is6() && question.Type == dnsmessage.TypeAAAA:
			record.Body = &dnsmessage.AAAAResource{AAAA: address.As16()}
		default:
			continue
		}
		response.Answers = append(response.Answers, record)
	}
	return response
}
