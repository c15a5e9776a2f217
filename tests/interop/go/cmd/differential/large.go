// Requests around the size limits, and responses that need several messages.

package main

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	requestBytesMax = 1536 << 10
	// messageBytesMax limits a gRPC request and a fragment of a watch response.
	messageBytesMax = 2 << 20
)

func (r *runner) largeRequests() {
	// The other watches would each receive a copy of every large value.
	r.closeWatches()
	filler := func(size int) []byte { return bytes.Repeat([]byte{byte(r.random.Uint32())}, size) }
	put := func(key string, size int) *pb.RequestOp {
		return requestOp(&pb.PutRequest{Key: []byte(key), Value: filler(size)})
	}
	start, end := []byte("large/"), []byte("large0")

	r.put("large/1", filler(requestBytesMax-sizeMargin))
	r.put("large/1", filler(requestBytesMax))
	r.put("large/1", filler(messageBytesMax))
	for _, size := range []int{requestBytesMax / 2, requestBytesMax/2 - sizeMargin} {
		r.call("Txn", &pb.TxnRequest{Success: []*pb.RequestOp{
			put("large/2", size), put("large/3", size),
		}})
	}
	// A read does not go through the log, so only the larger limit applies.
	r.call("Txn", &pb.TxnRequest{Compare: []*pb.Compare{{
		Key:         []byte("large/1"),
		Target:      pb.Compare_VALUE,
		TargetUnion: &pb.Compare_Value{Value: filler(requestBytesMax + sizeMargin)},
	}}})
	if r.gateway {
		r.call("Range", &pb.RangeRequest{Key: start, RangeEnd: end})
	} else {
		r.call("RangeStream", &pb.RangeRequest{Key: start, RangeEnd: end})
	}

	for _, fragment := range []bool{true, false} {
		r.openStream(r.anyMember(), createRequest(&pb.WatchCreateRequest{
			Key: start, RangeEnd: end, PrevKv: true, Fragment: fragment,
		}))
	}
	r.call("DeleteRange", &pb.DeleteRangeRequest{Key: start, RangeEnd: end})
	r.closeWatches()

	// Later reads and watches must not reach the large values.
	r.put("a", r.value())
	r.compact(r.anyMember(), &pb.CompactionRequest{Revision: r.revision})
	r.openWatchOfAllKeys()
}
