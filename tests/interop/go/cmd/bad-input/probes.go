package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// probe is a request and a regular expression for the start of etcd's outcome. The rest comes from
// Go's parsers, and no client can rely on it.
type probe struct {
	name     string
	request  request
	expected string
}

const (
	tooLarge    = "InvalidArgument: etcdserver: request is too large"
	overMaximum = "ResourceExhausted: grpc: received message larger than max"
	badProtobuf = "Internal: grpc: error unmarshalling request"
	badJSON     = "400 InvalidArgument: "
	compacted   = "OutOfRange: etcdserver: mvcc: required revision has been compacted"
	noLease     = "NotFound: etcdserver: requested lease not found"
)

var key = []byte("key")

// probe sends each request to the leader and to a follower.
func (t *target) probe(probes []probe) func(context.Context) error {
	return func(ctx context.Context) (err error) {
		for _, p := range probes {
			for _, endpoint := range []string{t.leader, t.follower} {
				ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
				outcome, _ := p.request.send(ctx, endpoint)
				cancel()
				if !regexp.MustCompile("^" + p.expected).MatchString(outcome) {
					err = errors.Join(err, fmt.Errorf("%s (%s): got %.200q, expected %q",
						p.name, p.request.path, outcome, p.expected))
					break
				}
			}
		}
		return err
	}
}

func oversized() []probe {
	put := func(kibibytes int) request {
		return call("KV/Put", &pb.PutRequest{Key: key, Value: make([]byte, kibibytes<<10)})
	}
	putJSON := func(kibibytes int) request {
		value := base64.StdEncoding.EncodeToString(make([]byte, kibibytes<<10))
		return gateway("kv/put", `{"key":"YQ==","value":"`+value+`"}`)
	}
	wide := &pb.TxnRequest{}
	for range 100_000 {
		wide.Compare = append(wide.Compare, &pb.Compare{Key: key})
	}
	// Empty messages take two bytes each, and far more when they are decoded.
	empty := bytes.Repeat([]byte{0x0a, 0}, 700_000)
	const tooMany = "InvalidArgument: etcdserver: too many operations in txn request"
	return []probe{
		{"a value below the limit", put(1500), "OK"},
		{"a value above the limit", put(1600), tooLarge},
		{"a 3 MiB value", put(3 << 10), overMaximum},
		{"a 64 MiB value", put(64 << 10), overMaximum},
		{"a length of 4 GiB", framedCall("KV/Put", 0, math.MaxUint32, key), overMaximum},
		{"a length of 4 GiB", framedCall("Watch/Watch", 0, math.MaxUint32, key), overMaximum},
		{"100,000 comparisons", call("KV/Txn", wide), tooMany},
		{"700,000 empty comparisons", rawCall("KV/Txn", empty), tooMany},
		{"a value below the limit", putJSON(1500), "OK"},
		{"a value above the limit", putJSON(1600), "400 " + tooLarge},
		{"a 3 MiB value", putJSON(3 << 10), "429 " + overMaximum},
	}
}

func nested() []probe {
	const success, requestTxn, unknown = 2, 4, 99
	wrap := func(field protowire.Number, inner []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), inner)
	}
	txn := func(depth int) request {
		var message []byte
		for range depth {
			message = wrap(success, wrap(requestTxn, message))
		}
		return rawCall("KV/Txn", message)
	}
	nest := func(opening, middle, closing string, depth int) string {
		return strings.Repeat(opening, depth) + middle + strings.Repeat(closing, depth)
	}
	txnJSON := func(depth int) request {
		return gateway("kv/txn", nest(`{"success":[{"request_txn":`, "{}", "}]}", depth))
	}
	groups := bytes.Repeat(protowire.AppendTag(nil, unknown, protowire.StartGroupType), 100_000)
	arrays := `{"key":"YQ==","unknown":` + nest("[", "", "]", 100_000) + "}"
	return []probe{
		{"depth 5", txn(5), "OK"},
		{"depth 10,000", txn(10_000), badProtobuf},
		{"100,000 nested groups", rawCall("KV/Range", groups), badProtobuf},
		{"depth 5", txnJSON(5), "OK"},
		{"depth 10,000", txnJSON(10_000), badJSON},
		{"100,000 nested arrays", gateway("kv/range", arrays), badJSON},
	}
}

func invalid() []probe {
	return []probe{
		{"an endless varint", rawCall("KV/Range", bytes.Repeat([]byte{0xff}, 64)), badProtobuf},
		{"a truncated field", rawCall("KV/Put", []byte{0x0a, 100, 'a'}), badProtobuf},
		{"a field of 4 GiB", rawCall("KV/Put", []byte("\x0a\xff\xff\xff\xff\x0f")), badProtobuf},
		{"field number 0", rawCall("KV/Txn", []byte{0, 0}), badProtobuf},
		{"wire type 7", rawCall("Lease/LeaseGrant", []byte{0x0f, 0}), badProtobuf},
		{"a truncated field", rawCall("Watch/Watch", []byte{0x0a, 100}), "Internal: "},
		{"a truncated message", framedCall("KV/Put", 0, 100, key), "(Unknown|Internal): "},
		{"compression without an encoding", framedCall("KV/Put", 1, 3, key), "Internal: "},
		{"an unknown method", rawCall("KV/Unknown", nil), "Unimplemented: "},
		{"an empty key", rawCall("KV/Put", nil),
			"InvalidArgument: etcdserver: key is not provided"},
		{"not JSON", gateway("kv/put", "key=value"), badJSON},
		{"truncated JSON", gateway("kv/put", `{"key":"YQ==`), badJSON},
		{"an array", gateway("kv/range", `[]`), badJSON},
		{"invalid UTF-8", gateway("kv/range", "{\"key\":\"\xff\xfe\"}"), badJSON},
		{"a number as a key", gateway("kv/range", `{"key":1}`), badJSON},
		{"invalid base64", gateway("kv/put", `{"key":"!!!!"}`), badJSON},
		{"truncated base64", gateway("kv/put", `{"key":"YQ==","value":"Y"}`), badJSON},
		{"text as a number", gateway("kv/range", `{"key":"YQ==","limit":"ten"}`), badJSON},
		{"a fraction", gateway("kv/range", `{"key":"YQ==","limit":1.5}`), badJSON},
		{"an overflow", gateway("lease/grant", `{"TTL":"9223372036854775808"}`), badJSON},
		{"a huge exponent", gateway("lease/grant", `{"TTL":1e999999999}`), badJSON},
	}
}

func negative() (probes []probe) {
	for _, n := range []int64{-1, math.MinInt64} {
		add := func(what string, r request, expected string) {
			probes = append(probes, probe{fmt.Sprint(what, " ", n), r, expected})
		}
		add("limit", call("KV/Range", &pb.RangeRequest{Key: key, Limit: n}), "OK")
		add("revision", call("KV/Range", &pb.RangeRequest{Key: key, Revision: n}), "OK")
		add("filters", call("KV/Range", &pb.RangeRequest{
			Key: key, MinModRevision: n, MaxModRevision: n, MinCreateRevision: n,
		}), "OK")
		add("comparison", call("KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{{
			Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: n},
		}}}), "OK")
		add("revision", call("KV/Compact", &pb.CompactionRequest{Revision: n}), compacted)
		add("lease", call("KV/Put", &pb.PutRequest{Key: key, Lease: n}), noLease)
		add("lease", call("Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: n}), noLease)
		add("lease", call("Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: n}), "OK")
		add("lease", call("Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: n}), "OK")
		add("TTL", call("Lease/LeaseGrant", &pb.LeaseGrantRequest{TTL: n}), "OK")
		add("limit", gateway("kv/range", fmt.Sprintf(`{"key":"YQ==","limit":"%d"}`, n)), "OK")
		add("TTL", gateway("lease/grant", fmt.Sprintf(`{"TTL":"%d"}`, n)), "OK")
	}
	return append(probes,
		probe{"sort order -1", call("KV/Range", &pb.RangeRequest{Key: key, SortOrder: -1}),
			"InvalidArgument: etcdserver: invalid sort option"},
		probe{"a huge TTL", call("Lease/LeaseGrant", &pb.LeaseGrantRequest{TTL: math.MaxInt64}),
			"OutOfRange: etcdserver: too large lease TTL"},
		probe{"member -1", gateway("maintenance/transfer-leadership", `{"targetID":-1}`), badJSON})
}
