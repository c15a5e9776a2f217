// Scenarios for the KV service.

package main

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func allKeys() *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
}

func (r *runner) put(key string, value []byte) doc {
	return r.call("Put", &pb.PutRequest{Key: []byte(key), Value: value})
}

// emptyStore covers the states before the first write and the first compaction.
func (r *runner) emptyStore() {
	for _, revision := range []int64{0, 1, 2, -1, -2} {
		read := &pb.RangeRequest{Key: []byte("a"), Revision: revision}
		r.call("Range", read)
		r.call("Txn", &pb.TxnRequest{Success: []*pb.RequestOp{requestOp(read)}})
	}
	r.call("HashKV", &pb.HashKVRequest{})
	r.call("LeaseLeases", &pb.LeaseLeasesRequest{})
	for _, revision := range []int64{-1, 2, 0, 0, 1, 1} {
		r.compact(r.anyMember(), &pb.CompactionRequest{Revision: revision})
	}
}

func (r *runner) compareAllKeys() {
	r.call("Range", allKeys())
}

func (r *runner) rangeRequest() *pb.RangeRequest {
	request := &pb.RangeRequest{
		Revision:     sometimes(r, 25, r.anyRevision()),
		Limit:        sometimes(r, 40, pick[int64](r, 1, 1, 2, 3, 5, 11, 20, -1, math.MaxInt64)),
		Serializable: r.percent(25),
		KeysOnly:     r.percent(15),
		CountOnly:    r.percent(8),
	}
	request.Key, request.RangeEnd = r.span(25)
	if r.percent(45) {
		request.SortOrder = pb.RangeRequest_SortOrder(r.enum(3))
		request.SortTarget = pb.RangeRequest_SortTarget(r.enum(5))
	}
	if r.percent(25) {
		request.MinModRevision = sometimes(r, 40, r.recentRevision())
		request.MaxModRevision = sometimes(r, 40, r.recentRevision())
		request.MinCreateRevision = sometimes(r, 40, r.recentRevision())
		request.MaxCreateRevision = sometimes(r, 40, r.recentRevision())
	}
	return request
}

func (r *runner) randomRange() {
	r.call("Range", r.rangeRequest())
}

func (r *runner) randomRangeStream() {
	if r.gateway {
		return
	}
	request := r.rangeRequest()
	if r.percent(50) {
		request.SortOrder, request.SortTarget = 0, 0
	}
	avoidSortedChunks(request)
	r.call("RangeStream", request)
}

func (r *runner) putRequest() *pb.PutRequest {
	request := &pb.PutRequest{
		Key:         r.key(),
		PrevKv:      r.percent(40),
		IgnoreValue: r.percent(7),
		IgnoreLease: r.percent(7),
	}
	if !request.IgnoreValue || r.percent(15) {
		request.Value = r.value()
	}
	if !request.IgnoreLease || r.percent(40) {
		request.Lease = sometimes(r, 30, r.lease())
	}
	return request
}

func (r *runner) randomPut() {
	request := r.putRequest()
	if r.perturb != "value" || r.operations < r.operationCount/2 || request.IgnoreValue {
		r.call("Put", request)
		return
	}
	r.callEach("Put", func(side int) proto.Message {
		altered := proto.CloneOf(request)
		altered.Value = append(altered.Value, bytes.Repeat([]byte("!"), side)...)
		return altered
	})
}

func (r *runner) deleteRequest() *pb.DeleteRangeRequest {
	request := &pb.DeleteRangeRequest{PrevKv: r.percent(50)}
	request.Key, request.RangeEnd = r.span(80)
	return request
}

func (r *runner) randomDelete() {
	r.call("DeleteRange", r.deleteRequest())
}

// fillKeys writes many keys at one revision, which causes ties in sorted results.
func (r *runner) fillKeys() {
	request := &pb.TxnRequest{}
	for _, i := range r.random.Perm(len(keys))[:len(keys)*2/3] {
		put := &pb.PutRequest{Key: []byte(keys[i]), Value: r.value()}
		request.Success = append(request.Success, requestOp(put))
	}
	r.call("Txn", request)
}

func (r *runner) randomCompact() {
	revision := r.anyRevision()
	r.compact(r.anyMember(), &pb.CompactionRequest{Revision: revision, Physical: r.percent(30)})
}

func (r *runner) compact(member int, request *pb.CompactionRequest) {
	r.prepareWatchesForCompaction()
	if r.callOn(member, "Compact", request) != nil {
		r.compacted = request.Revision
		r.compactions = append(r.compactions, request.Revision)
	}
}

func requestOp(request proto.Message) *pb.RequestOp {
	switch request := request.(type) {
	case *pb.RangeRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: request}}
	case *pb.PutRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: request}}
	case *pb.DeleteRangeRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}}
	case *pb.TxnRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: request}}
	default:
		return &pb.RequestOp{}
	}
}

func (r *runner) comparison() *pb.Compare {
	compare := &pb.Compare{
		Result: pb.Compare_CompareResult(r.enum(4)),
		Target: pb.Compare_CompareTarget(r.enum(5)),
	}
	compare.Key, compare.RangeEnd = r.span(65)
	operand := compare.Target
	if r.percent(8) {
		// The operand is missing or belongs to another target.
		operand = pb.Compare_CompareTarget(r.random.IntN(6))
	}
	switch revision := sometimes(r, 70, r.recentRevision()); operand {
	case pb.Compare_VERSION:
		compare.TargetUnion = &pb.Compare_Version{Version: r.random.Int64N(6) - 1}
	case pb.Compare_CREATE:
		compare.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: revision}
	case pb.Compare_MOD:
		compare.TargetUnion = &pb.Compare_ModRevision{ModRevision: revision}
	case pb.Compare_VALUE:
		compare.TargetUnion = &pb.Compare_Value{Value: r.value()}
	case pb.Compare_LEASE:
		compare.TargetUnion = &pb.Compare_Lease{Lease: sometimes(r, 60, r.lease())}
	}
	return compare
}

func (r *runner) txnRequest(depth int, readOnly bool) *pb.TxnRequest {
	request := &pb.TxnRequest{}
	for range pick(r, 0, 1, 1, 1, 2, 3) {
		request.Compare = append(request.Compare, r.comparison())
	}
	for _, branch := range []*[]*pb.RequestOp{&request.Success, &request.Failure} {
		for range pick(r, 0, 1, 1, 2, 2, 3, 4) {
			var operation proto.Message
			switch choice := r.random.IntN(400); {
			case choice == 0:
				// The operation stays empty.
			case choice < 50 && depth < 3:
				operation = r.txnRequest(depth+1, readOnly)
			case choice < 180 || readOnly:
				operation = r.rangeRequest()
			case choice < 340:
				operation = r.putRequest()
			default:
				operation = r.deleteRequest()
			}
			*branch = append(*branch, requestOp(operation))
		}
	}
	return request
}

// flatten returns an operation and all operations that are nested in it.
func flatten(operation *pb.RequestOp) []*pb.RequestOp {
	result, nested := []*pb.RequestOp{operation}, operation.GetRequestTxn()
	for _, inner := range slices.Concat(nested.GetSuccess(), nested.GetFailure()) {
		result = append(result, flatten(inner)...)
	}
	return result
}

func (r *runner) randomTxn() {
	request := r.txnRequest(0, r.percent(15))
	avoidUndetectedDuplicates(request)
	response := r.call("Txn", request)
	if response == nil {
		return
	}
	if response["succeeded"] == true {
		r.report.count("txn", "succeeded")
	} else {
		r.report.count("txn", "failed")
	}
	for _, result := range listAt(response, "responses") {
		if at(result, "response_txn") != nil {
			r.report.count("txn", "nested")
		}
	}
}

// updateIfUnchanged is the write of Kubernetes.
func (r *runner) updateIfUnchanged() {
	key := []byte(pick(r, keys...))
	read := &pb.RangeRequest{Key: key}
	revision := intAt(r.call("Range", read), "kvs", 0, "mod_revision")
	for range 2 {
		r.call("Txn", &pb.TxnRequest{
			Compare: []*pb.Compare{{
				Key:         key,
				Target:      pb.Compare_MOD,
				TargetUnion: &pb.Compare_ModRevision{ModRevision: revision},
			}},
			Success: []*pb.RequestOp{requestOp(&pb.PutRequest{Key: key, Value: r.value()})},
			Failure: []*pb.RequestOp{requestOp(read)},
		})
	}
}

// txnAtOperationLimit approaches the limit of 128, which nested transactions share.
func (r *runner) txnAtOperationLimit() {
	for _, total := range []int{128, 129} {
		outer := pick(r, 0, 0, 1, 64, 127)
		request := r.wideTxn(total - outer)
		if outer > 0 {
			inner := request
			request = r.wideTxn(outer)
			request.Success = append(request.Success[min(1, len(request.Success)):], requestOp(inner))
		}
		r.call("Txn", request)
	}
	deep := r.wideTxn(pick(r, 0, 1, 1, 1))
	for range pick(r, 10, 33, 128, 129, 130, 300) - 1 {
		deep = &pb.TxnRequest{Success: []*pb.RequestOp{requestOp(deep)}}
	}
	r.call("Txn", deep)
}

func (r *runner) wideTxn(width int) *pb.TxnRequest {
	request := &pb.TxnRequest{}
	list := r.random.IntN(3)
	for i := range width {
		key := fmt.Appendf(nil, "a/%d", i)
		switch list {
		case 0:
			compare := &pb.Compare{Key: key, Result: pb.Compare_NOT_EQUAL}
			request.Compare = append(request.Compare, compare)
		case 1:
			request.Success = append(request.Success, requestOp(&pb.RangeRequest{Key: key}))
		default:
			request.Failure = append(request.Failure, requestOp(&pb.PutRequest{Key: key}))
		}
	}
	return request
}
