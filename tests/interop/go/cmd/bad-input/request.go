package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// request is a gRPC call or a call of the JSON gateway. It uses plain HTTP, because a gRPC library
// neither sends invalid messages nor discards a large response as it arrives.
type request struct {
	path string
	body []byte
}

func gateway(path, body string) request { return request{"/v3/" + path, []byte(body)} }

func call(method string, message proto.Message) request {
	encoded, err := proto.Marshal(message)
	if err != nil {
		panic(err)
	}
	return rawCall(method, encoded)
}

func rawCall(method string, message []byte) request {
	return framedCall(method, 0, uint32(len(message)), message)
}

// framedCall has a gRPC message prefix that need not be true.
func framedCall(method string, compressed byte, length uint32, message []byte) request {
	prefix := binary.BigEndian.AppendUint32([]byte{compressed}, length)
	return request{"/etcdserverpb." + method, append(prefix, message...)}
}

func (r request) isGRPC() bool { return !strings.HasPrefix(r.path, "/v3/") }

// open sends a body to the request's path on a new connection, which lasts until the context ends.
func (r request) open(
	ctx context.Context, endpoint string, body io.Reader,
) (*http.Response, error) {
	outgoing, err := http.NewRequestWithContext(ctx, "POST", "http://"+endpoint+r.path, body)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	if r.isGRPC() {
		outgoing.Header.Set("Content-Type", "application/grpc")
		outgoing.Header.Set("TE", "trailers")
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	return transport.RoundTrip(outgoing)
}

// send returns the outcome as "OK" or "CODE: MESSAGE", and the size of the response. The
// gateway's errors start with the HTTP status.
func (r request) send(ctx context.Context, endpoint string) (outcome string, size int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	response, err := r.open(ctx, endpoint, bytes.NewReader(r.body))
	if err != nil {
		return "no response: " + err.Error(), 0
	}
	defer response.Body.Close()
	if !r.isGRPC() && response.StatusCode != http.StatusOK {
		var failure struct {
			Code    codes.Code
			Message string
		}
		if err := json.NewDecoder(response.Body).Decode(&failure); err != nil {
			return fmt.Sprintf("%d with an invalid body: %v", response.StatusCode, err), 0
		}
		return fmt.Sprintf("%d %v: %s", response.StatusCode, failure.Code, failure.Message), 0
	}
	if size, err = io.Copy(io.Discard, response.Body); err != nil {
		return "incomplete response: " + err.Error(), size
	}
	field := func(name string) string {
		return cmp.Or(response.Trailer.Get(name), response.Header.Get(name))
	}
	if !r.isGRPC() || field("grpc-status") == "0" {
		return "OK", size
	}
	code, err := strconv.Atoi(field("grpc-status"))
	if err != nil {
		return response.Status + " without a gRPC status", size
	}
	message, _ := url.PathUnescape(field("grpc-message"))
	return fmt.Sprintf("%v: %s", codes.Code(code), message), size
}
