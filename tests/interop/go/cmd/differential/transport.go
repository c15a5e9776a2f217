// The methods of etcd's API, and the two ways to call them: gRPC and the JSON gateway.

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

type method struct {
	grpcPath string
	// httpPaths has the gateway's path and its aliases. It is empty if only gRPC has the method.
	httpPaths []string
	stream    grpc.StreamDesc
	response  protoreflect.MessageType
}

// methods is indexed by the method's name, which is unique among the services.
var methods = loadMethods(
	pb.File_rpc_proto,
	(*v3lockpb.LockRequest)(nil).ProtoReflect().Descriptor().ParentFile(),
	(*v3electionpb.LeaderKey)(nil).ProtoReflect().Descriptor().ParentFile(),
	grpc_health_v1.File_grpc_health_v1_health_proto,
)

func loadMethods(files ...protoreflect.FileDescriptor) map[string]*method {
	result := map[string]*method{}
	for _, file := range files {
		for i := range file.Services().Len() {
			declared := file.Services().Get(i).Methods()
			for j := range declared.Len() {
				// Watch is also a method of the health service, which comes last.
				if name := string(declared.Get(j).Name()); result[name] == nil {
					result[name] = newMethod(declared.Get(j))
				}
			}
		}
	}
	return result
}

func newMethod(descriptor protoreflect.MethodDescriptor) *method {
	response, err := protoregistry.GlobalTypes.FindMessageByName(descriptor.Output().FullName())
	if err != nil {
		panic(err)
	}
	result := &method{
		grpcPath: "/" + string(descriptor.Parent().FullName()) + "/" + string(descriptor.Name()),
		response: response,
		stream: grpc.StreamDesc{
			ClientStreams: descriptor.IsStreamingClient(),
			ServerStreams: descriptor.IsStreamingServer(),
		},
	}
	rule, _ := proto.GetExtension(descriptor.Options(), annotations.E_Http).(*annotations.HttpRule)
	if rule != nil {
		result.httpPaths = []string{rule.GetPost()}
		for _, alias := range rule.AdditionalBindings {
			result.httpPaths = append(result.httpPaths, alias.GetPost())
		}
	}
	return result
}

// A wireRequest is the encoded form of a call.
type wireRequest struct {
	method   *method
	path     string
	messages [][]byte
	// verb is empty for gRPC.
	verb        string
	contentType string
	// token is empty for an anonymous request. tokenHeader replaces gRPC's header "token".
	token, tokenHeader string
	// keepOpen leaves a gRPC stream open for more messages.
	keepOpen bool
}

// A replyStream yields the replies to one call. A reply has either the field "response" or the
// field "error", which ends the stream. On the gateway it also has "status" and "content_type".
type replyStream interface {
	// next returns nil at the end of the stream.
	next() doc
}

// failedStream is a call that could not be started.
type failedStream struct{ reply doc }

func (s *failedStream) next() doc {
	reply := s.reply
	s.reply = nil
	return reply
}

// rawCodec passes bytes through, so that invalid protobuf can be sent.
type rawCodec struct{}

func (rawCodec) Name() string                      { return "proto" }
func (rawCodec) Marshal(value any) ([]byte, error) { return value.([]byte), nil }

func (rawCodec) Unmarshal(data []byte, value any) error {
	return proto.Unmarshal(data, value.(proto.Message))
}

type grpcStream struct {
	grpc.ClientStream
	response protoreflect.MessageType
	ended    bool
}

func openGRPC(ctx context.Context, conn *grpc.ClientConn, request wireRequest) replyStream {
	if request.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, cmp.Or(request.tokenHeader, "token"), request.token)
	}
	stream, err := conn.NewStream(ctx, &request.method.stream, request.path,
		grpc.ForceCodec(rawCodec{}), grpc.MaxCallRecvMsgSize(1<<30))
	if err != nil {
		return &failedStream{grpcError(err)}
	}
	result := &grpcStream{ClientStream: stream, response: request.method.response}
	result.send(request.messages)
	if !request.keepOpen {
		_ = stream.CloseSend()
	}
	return result
}

func (s *grpcStream) send(messages [][]byte) {
	for _, message := range messages {
		// gRPC reports the cause of a failed send to the next receive.
		_ = s.SendMsg(message)
	}
}

func (s *grpcStream) next() doc {
	if s.ended {
		return nil
	}
	response := s.response.New()
	err := s.RecvMsg(response.Interface())
	if err == nil {
		return doc{"response": toDoc(response)}
	}
	s.ended = true
	if errors.Is(err, io.EOF) {
		return nil
	}
	return grpcError(err)
}

func grpcError(err error) doc {
	cause := status.Convert(err)
	return doc{"error": doc{"code": float64(cause.Code()), "message": cause.Message()}}
}

type gatewayStream struct {
	response  *http.Response
	body      *bufio.Reader
	streaming bool
	ended     bool
}

func openGateway(ctx context.Context, client *http.Client, url string, request wireRequest,
) replyStream {
	body := bytes.NewReader(bytes.Join(request.messages, []byte("\n")))
	outgoing, err := http.NewRequestWithContext(ctx, request.verb, url+request.path, body)
	if err != nil {
		return &failedStream{transportError(err)}
	}
	if request.contentType != "" {
		outgoing.Header.Set("Content-Type", request.contentType)
	}
	if request.token != "" {
		outgoing.Header.Set("Authorization", request.token)
	}
	response, err := client.Do(outgoing)
	if err != nil {
		return &failedStream{transportError(err)}
	}
	return &gatewayStream{
		response:  response,
		body:      bufio.NewReader(response.Body),
		streaming: request.method.stream.ServerStreams,
	}
}

func (s *gatewayStream) next() doc {
	if s.ended {
		return nil
	}
	var data []byte
	var err error
	if s.streaming {
		data, err = s.body.ReadBytes('\n')
	} else {
		data, err = io.ReadAll(s.body)
	}
	if err != nil || !s.streaming {
		s.ended = true
		_ = s.response.Body.Close()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return transportError(err)
	}
	if len(data) == 0 && s.streaming {
		return nil
	}
	reply := s.parse(data)
	reply["status"] = float64(s.response.StatusCode)
	reply["content_type"], _, _ = mime.ParseMediaType(s.response.Header.Get("Content-Type"))
	return reply
}

func (s *gatewayStream) parse(data []byte) doc {
	var body doc
	switch err := json.Unmarshal(data, &body); {
	case err != nil:
		return doc{"error": doc{"text": string(data)}}
	case s.streaming && len(body) == 1 && body["result"] != nil:
		return doc{"response": body["result"]}
	case s.streaming || s.response.StatusCode != http.StatusOK:
		return doc{"error": body}
	default:
		return doc{"response": body}
	}
}

func transportError(err error) doc {
	return doc{"error": doc{"transport": err.Error()}}
}
