package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"math/rand/v2"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
)

// padding enlarges values on their way to a server, and restores them in responses. etcd's traffic
// has only values of a few bytes, which kvctl would never write to a value file.
var padding = []grpc.DialOption{
	grpc.WithChainUnaryInterceptor(padCall), grpc.WithChainStreamInterceptor(unpadStream),
}

// padded appends a zero and up to 4 KiB that depend on the value. Half of the results compress.
func padded(value []byte) []byte {
	source := rand.NewChaCha8(sha256.Sum256(value))
	random := rand.New(source)
	suffix := make([]byte, random.IntN(2<<10)<<random.IntN(2))
	_, _ = source.Read(suffix[:len(suffix)>>(3*random.IntN(2))])
	return bytes.Join([][]byte{value, suffix}, []byte{0})
}

// unpadded marks a value whose padding is wrong or missing, so that the validators reject it.
func unpadded(value []byte) []byte {
	original, _, _ := bytes.Cut(value, []byte{0})
	// Deletes and reads of only keys have no value.
	if len(value) == 0 || bytes.Equal(value, padded(original)) {
		return original
	}
	return append([]byte("bad padding: "), value...)
}

// forEach visits the messages of type T at any depth of root.
func forEach[T proto.Message](root any, visit func(T)) {
	_ = protorange.Range(root.(proto.Message).ProtoReflect(), func(path protopath.Values) error {
		if found, ok := path.Index(-1).Value.Interface().(interface{ Interface() proto.Message }); ok {
			if message, ok := found.Interface().(T); ok {
				visit(message)
			}
		}
		return nil
	})
}

func unpadResponse(response any) {
	forEach(response, func(kv *mvccpb.KeyValue) { kv.Value = unpadded(kv.Value) })
}

func padCall(ctx context.Context, method string, request, response any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	// The client may send the original again.
	request = proto.Clone(request.(proto.Message))
	forEach(request, func(put *etcdserverpb.PutRequest) { put.Value = padded(put.Value) })
	err := invoke(ctx, method, request, response, conn, options...)
	if err == nil {
		unpadResponse(response)
	}
	return err
}

type unpaddingStream struct{ grpc.ClientStream }

func (s unpaddingStream) RecvMsg(response any) error {
	err := s.ClientStream.RecvMsg(response)
	if err == nil {
		unpadResponse(response)
	}
	return err
}

func unpadStream(ctx context.Context, description *grpc.StreamDesc, conn *grpc.ClientConn,
	method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, description, conn, method, options...)
	return unpaddingStream{stream}, err
}
