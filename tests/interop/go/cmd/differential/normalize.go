// Everything that the comparison ignores is in this file, with its reason: values that cannot be
// equal, requests that are not sent, and differences that docs/using/ETCD_API.md lists. Only the
// differences in access control have a file of their own, stricter.go.

package main

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
)

// Values that cannot be equal.

// readsLocalState is true if etcd responds from the state of a member that may lag. Such a
// request is sent only after the member has caught up, and is then compared exactly.
func readsLocalState(op *operation) bool {
	if op.malformed {
		return true
	}
	switch request := op.requests[reference][0].(type) {
	case *pb.RangeRequest:
		return request.Serializable
	case *pb.TxnRequest:
		for _, operation := range slices.Concat(request.Success, request.Failure) {
			if !operation.GetRequestRange().GetSerializable() {
				return false
			}
		}
		return true
	default:
		return !slices.Contains(writes, op.name)
	}
}

// normalizeIdentifiers replaces what each cluster chooses for itself. An id is replaced only if
// it is the one that the cluster announced, and a term only if it is present.
func (s *system) normalizeIdentifiers(value any) {
	replace := func(value any) any {
		if text, ok := value.(string); ok && s.aliases[text] != "" {
			return s.aliases[text]
		}
		return value
	}
	walk(value, func(object doc) {
		for name, value := range object {
			switch name {
			case "cluster_id", "member_id", "ID", "lease", "key":
				object[name] = replace(value)
			case "keys", "clientURLs":
				for i, item := range listAt(value) {
					listAt(value)[i] = replace(item)
				}
			case "raft_term":
				maskPositive(object, name)
			}
		}
	})
}

// maskPositive keeps only the fact that each field is a positive 64-bit number.
func maskPositive(object doc, names ...string) {
	for _, name := range names {
		if intAt(object, name) > 0 {
			object[name] = "positive"
		}
	}
}

func (s *system) normalize(op *operation, replies []any) []any {
	s.normalizeIdentifiers(replies)
	if op.name == "RangeStream" {
		replies = joinChunks(replies)
	}
	response := docAt(replies, 0, "response")
	if response == nil {
		return replies
	}
	switch op.wire[reference].method {
	case methods["Range"], methods["Txn"], methods["RangeStream"]:
		omitLeasesWithoutValues(response)
		if !op.malformed {
			normalizeTies(op.requests[reference][0], response)
		}
	case methods["LeaseTimeToLive"]:
		// The remaining time depends on the clock. A new leader extends it by a few seconds.
		ttl, granted := intAt(response, "TTL"), intAt(response, "grantedTTL")
		if ttl > 0 && ttl <= granted+5 && ttl > granted-3600 {
			response["TTL"] = "at most the granted TTL"
		}
		// etcd returns the keys in the order of a hash map.
		sortByText(listAt(response, "keys"))
	case methods["LeaseLeases"]:
		// etcd orders leases by expiry, which only the leader knows.
		sortByText(listAt(response, "leases"))
	case methods["MemberList"]:
		// Names and peer addresses come from the configuration, and the order from the ids.
		for _, member := range listAt(response, "members") {
			if textAt(member, "name") != "" && textAt(member, "peerURLs", 0) != "" {
				maps.Copy(docAt(member), doc{"name": "set", "peerURLs": "set"})
			}
		}
		sortByText(listAt(response, "members"))
	case methods["Status"]:
		// The systems have different logs and files, and each elects its own leader.
		maskPositive(response, "dbSize", "dbSizeInUse", "dbSizeQuota",
			"raftIndex", "raftAppliedIndex", "raftTerm")
		if strings.HasPrefix(s.aliases[textAt(response, "leader")], "member") {
			response["leader"] = "a member"
		}
	case methods["Authenticate"]:
		if textAt(response, "token") != "" {
			response["token"] = "set"
		}
	case methods["HashKV"]:
		// etcd hashes its storage format. hashAcrossCompaction checks each system's hashes.
		delete(response, "hash")
	}
	return replies
}

// omitLeasesWithoutValues hides that etcd 3.7 returns no leases for keys_only, unlike earlier
// releases and kvctl.
func omitLeasesWithoutValues(response doc) {
	walk(response, func(object doc) {
		for _, entry := range listAt(object, "kvs") {
			if textAt(entry, "value") == "" {
				delete(docAt(entry), "lease")
			}
		}
	})
}

func sortByText(items []any) {
	slices.SortFunc(items, func(a, b any) int { return cmp.Compare(show(a), show(b)) })
}

// joinChunks merges the chunks of a RangeStream, whose sizes the server chooses. A chunk is merged
// only if it has nothing but keys, so the other fields must be in the last one.
func joinChunks(replies []any) []any {
	for len(replies) > 1 {
		first := docAt(replies, 0, "response", "range_response")
		second := docAt(replies, 1, "response", "range_response")
		if len(first) != 1 || first["kvs"] == nil || second == nil {
			break
		}
		second["kvs"] = slices.Concat(listAt(first, "kvs"), listAt(second, "kvs"))
		replies = replies[1:]
	}
	return replies
}

// unbatch returns one entry for each event of a watch response. How many revisions share a
// response, and therefore the revision in its header, depends on timing. The transcript checks
// that no revision is split and that the header is not older than the events.
func unbatch(response doc) (entries []any) {
	envelope := maps.Clone(response)
	delete(envelope, "events")
	delete(envelope, "fragment")
	envelope["header"] = maps.Clone(docAt(response, "header"))
	maskPositive(docAt(envelope, "header"), "revision")
	for _, event := range listAt(response, "events") {
		entries = append(entries, doc{"event": event, "in": envelope})
	}
	return entries
}

// stableSortMax is the largest number of keys that Go's sort.Sort sorts stably.
const stableSortMax = 12

var sortFields = map[pb.RangeRequest_SortTarget]string{
	pb.RangeRequest_VERSION: "version",
	pb.RangeRequest_CREATE:  "create_revision",
	pb.RangeRequest_MOD:     "mod_revision",
	pb.RangeRequest_VALUE:   "value",
}

// normalizeTies orders keys that are equal in the sort target, because etcd's sort is unstable.
func normalizeTies(request any, response doc) {
	switch request := request.(type) {
	case *pb.TxnRequest:
		branch := request.GetFailure()
		if response["succeeded"] == true {
			branch = request.GetSuccess()
		}
		for i, operation := range branch {
			result := at(response, "responses", i)
			normalizeTies(operation.GetRequestTxn(), docAt(result, "response_txn"))
			normalizeTies(operation.GetRequestRange(), docAt(result, "response_range"))
		}
	case *pb.RangeRequest:
		field := sortFields[request.GetSortTarget()]
		kvs := listAt(response, "kvs")
		if field == "" || intAt(response, "count") <= stableSortMax {
			return
		}
		for start, end := 0, 0; start < len(kvs); start = end {
			target := textAt(kvs[start], field)
			for end < len(kvs) && textAt(kvs[end], field) == target {
				end++
			}
			slices.SortFunc(kvs[start:end], func(a, b any) int {
				return cmp.Compare(textAt(a, "key"), textAt(b, "key"))
			})
			// A limit can cut through the last group and select any of its keys.
			for i := start; i < end && end == len(kvs) && response["more"] == true; i++ {
				kvs[i] = doc{field: target}
			}
		}
	}
}

// Requests that are not sent.

// sizeMargin is the distance that requests keep from the size limit. etcd counts its internal
// request header, whose size depends on the member and the time.
const sizeMargin = 64

// avoidUndetectedDuplicates empties the deletes to the end of the key space that cover a later put
// with ignore_value or ignore_lease. etcd overlooks that conflict, and can then panic on all
// members. kvctl rejects it like any other duplicate key.
func avoidUndetectedDuplicates(request *pb.TxnRequest) {
	for _, branch := range [][]*pb.RequestOp{request.GetSuccess(), request.GetFailure()} {
		for i, first := range branch {
			avoidUndetectedDuplicates(first.GetRequestTxn())
			for _, later := range branch[i+1:] {
				separate(flatten(later), flatten(first))
			}
		}
	}
}

func separate(puts, deletes []*pb.RequestOp) {
	for _, operation := range deletes {
		span := operation.GetRequestDeleteRange()
		if span == nil || !bytes.Equal(span.RangeEnd, []byte{0}) {
			continue
		}
		if slices.ContainsFunc(puts, func(put *pb.RequestOp) bool {
			request := put.GetRequestPut()
			return (request.GetIgnoreValue() || request.GetIgnoreLease()) &&
				contains(span.Key, span.RangeEnd, request.GetKey())
		}) {
			span.Key, span.RangeEnd = []byte("none"), nil
		}
	}
}

// avoidSortedChunks clears a sort target that comes without an order in a RangeStream over several
// keys. etcd sorts each chunk and continues after its last key, so it repeats keys and miscounts.
// kvctl returns the same result as Range.
func avoidSortedChunks(request *pb.RangeRequest) {
	if request.SortOrder == pb.RangeRequest_NONE && len(request.RangeEnd) > 0 {
		request.SortTarget = pb.RangeRequest_KEY
	}
}

// avoidRaisingAlarm keeps a random request from activating an alarm, which would make most later
// writes fail. raisedAlarms compares that case.
func avoidRaisingAlarm(request *pb.AlarmRequest) {
	if request.Action == pb.AlarmRequest_ACTIVATE {
		request.Alarm = pb.AlarmType_NONE
	}
}

// keepStreamBodyShort keeps a body with several requests within 512 bytes. etcd's gateway reads
// that much at once, and discards the rest if its first response is ready before the next read.
func keepStreamBodyShort(spelling spelling, requestCount int) {
	if requestCount > 1 {
		for _, name := range []string{
			"unknown fields", "explicit defaults", "null for defaults", "indented",
		} {
			delete(spelling, name)
		}
	}
}

// hashMayBeCached is true for the revisions at which etcd may return the result that it stored
// during a compaction. That depends on the progress of a background task.
func (r *runner) hashMayBeCached(revision int64) bool {
	return slices.Contains(r.compactions, revision)
}

// Accepted differences.

func acceptDifferences(op *operation, replies *[2][]any) {
	for side := range replies {
		for _, reply := range replies[side] {
			dropLegacyErrorFields(docAt(reply, "error"))
		}
	}
	want, got := docAt(replies[reference], 0, "error"), docAt(replies[candidate], 0, "error")
	switch {
	case op.malformed && isParserError(want) && textAt(got, "message") != "":
		got["message"] = want["message"]

	// etcd ends a gateway stream without an error if its first request is invalid JSON. kvctl
	// reports the error, because the client could not otherwise tell why it got no response.
	case op.malformed && len(replies[reference]) == 0 && isParserError(docAt(got, "error")):
		replies[candidate] = nil

	// kvctl reduces a TTL of more than 136 years to its own maximum.
	case op.name == "LeaseGrant" && intAt(replies[reference], 0, "response", "TTL") > math.MaxUint32:
		response := docAt(replies[candidate], 0, "response")
		if intAt(response, "TTL") == math.MaxUint32 {
			response["TTL"] = at(replies[reference], 0, "response", "TTL")
		}
	}
}

// dropLegacyErrorFields removes the fields that etcd 3.5 has in gateway errors and etcd 3.7
// lacks. kvctl sends both forms, because clients such as Patroni read the older one.
func dropLegacyErrorFields(body doc) {
	if text, ok := body["error"].(string); ok && text == body["message"] {
		delete(body, "error")
	}
	if inner := docAt(body, "error"); inner != nil && inner["grpc_code"] == inner["code"] {
		delete(inner, "grpc_code")
		delete(inner, "http_code")
		delete(inner, "http_status")
	}
}

// isParserError is true for an error whose text comes from a Go library and not from etcd. The
// protobuf library even varies its texts between builds. The code and the status are compared.
func isParserError(body doc) bool {
	code, _ := body["code"].(float64)
	return !strings.HasPrefix(textAt(body, "message"), "etcdserver:") && slices.Contains(
		[]codes.Code{codes.InvalidArgument, codes.Internal, codes.Unimplemented}, codes.Code(code))
}
