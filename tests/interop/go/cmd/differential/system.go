// A system is the client side of one cluster.

package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const memberCount = 3

type system struct {
	name   string
	urls   []string
	conns  []*grpc.ClientConn
	client *http.Client
	// aliases maps the text of an identifier that the cluster chose to a name that both systems
	// share: cluster, member and lease ids, lock keys and client URLs.
	aliases map[string]string
}

func connect(ctx context.Context, name string, urls []string) (*system, error) {
	s := &system{
		name:    name,
		urls:    urls,
		client:  &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}},
		aliases: map[string]string{},
	}
	for member, url := range urls {
		conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(url, "http://"),
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
			// Fixed windows turn off the pings that would otherwise follow most responses.
			grpc.WithInitialWindowSize(1<<22), grpc.WithInitialConnWindowSize(1<<22))
		if err != nil {
			return nil, err
		}
		s.conns = append(s.conns, conn)
		status, err := settledStatus(ctx, conn)
		if err != nil {
			return nil, fmt.Errorf("status of %s at %s: %w", name, url, err)
		}
		if member == 0 {
			s.aliases[fmt.Sprint(status.GetHeader().GetClusterId())] = "cluster"
		}
		s.aliases[fmt.Sprint(status.GetHeader().GetMemberId())] = fmt.Sprint("member ", member)
		s.aliases[url] = fmt.Sprint("URL of member ", member)
	}
	return s, nil
}

// settledStatus waits for the storage version, which etcd sets some time after it is healthy.
func settledStatus(ctx context.Context, conn *grpc.ClientConn) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		storage := strings.TrimSuffix(status.GetStorageVersion(), "0")
		if err != nil || storage != "" && strings.HasPrefix(status.Version, storage) {
			return status, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (s *system) close() {
	for _, conn := range s.conns {
		_ = conn.Close()
	}
	s.client.CloseIdleConnections()
}

func (s *system) open(ctx context.Context, member int, request wireRequest) replyStream {
	if request.verb == "" {
		return openGRPC(ctx, s.conns[member], request)
	}
	return openGateway(ctx, s.client, s.urls[member], request)
}

// call returns all replies to a request.
func (s *system) call(ctx context.Context, timeout time.Duration, member int, request wireRequest,
) []any {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stream := s.open(ctx, member, request)
	var replies []any
	for reply := stream.next(); reply != nil; reply = stream.next() {
		replies = append(replies, reply)
	}
	return replies
}

// subscribe delivers the replies of a long-lived stream. The channel is closed when the stream
// ends. It is large because the replies are read only when they are compared.
func subscribe(ctx context.Context, open func() replyStream) <-chan doc {
	replies := make(chan doc, 1024)
	go func() {
		defer close(replies)
		stream := open()
		for reply := stream.next(); reply != nil; reply = stream.next() {
			select {
			case replies <- reply:
			case <-ctx.Done():
				return
			}
		}
	}()
	return replies
}

const streamEnded = "the stream ended"

// receive returns an error reply if the stream ends or stays silent.
func receive(replies <-chan doc, timeout time.Duration) doc {
	select {
	case reply, open := <-replies:
		if !open {
			return doc{"error": doc{"transport": streamEnded}}
		}
		return reply
	case <-time.After(timeout):
		return doc{"error": doc{"transport": "no response in " + timeout.String()}}
	}
}
