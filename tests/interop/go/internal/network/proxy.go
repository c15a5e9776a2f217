// This file has the proxies that can run in front of a server, on the same host.

package network

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
)

func (h *Host) listen(address string) (net.Listener, error) {
	return inside(h, func() (net.Listener, error) { return net.Listen("tcp4", address) })
}

// ProxyTCP relays the connections to an address. With a configuration, it ends TLS.
func (h *Host) ProxyTCP(address, backend string, config *tls.Config) error {
	listener, err := h.listen(address)
	if err != nil {
		return err
	}
	if config != nil {
		listener = tls.NewListener(listener, config)
	}
	h.services = append(h.services, listener)
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go h.relay(client, backend)
		}
	}()
	return nil
}

func (h *Host) relay(client net.Conn, backend string) {
	defer client.Close()
	server, err := h.Dial(context.Background(), backend)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		_, _ = io.Copy(server, client) // An error ends the connection, as its end does.
		_ = server.(*net.TCPConn).CloseWrite()
	}()
	_, _ = io.Copy(client, server)
}

// ProxyHTTP relays requests like nginx's proxy_pass: each on a new connection, and with no upgrade
// to another protocol. Anything but HTTP/1 gets the status 400.
func (h *Host) ProxyHTTP(address, backend string) error {
	listener, err := h.listen(address)
	if err != nil {
		return err
	}
	silent := log.New(io.Discard, "", 0)
	server := &http.Server{ErrorLog: silent, Handler: &httputil.ReverseProxy{
		ErrorLog: silent, FlushInterval: -1,
		Rewrite: func(request *httputil.ProxyRequest) {
			request.Out.URL.Scheme, request.Out.URL.Host = "http", backend
			request.Out.Header.Del("Upgrade")
			request.Out.Header.Del("Connection")
		},
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				return h.Dial(ctx, address)
			},
		},
	}}
	h.services = append(h.services, server)
	go server.Serve(listener)
	return nil
}
