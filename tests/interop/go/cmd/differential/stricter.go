// The cases in which kvctl's access control differs from etcd's on purpose. docs/using/ETCD_API.md
// lists them.

package main

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const (
	permissionDenied = "etcdserver: permission denied"
	userEmpty        = "etcdserver: user name is empty"
	invalidToken     = "etcdserver: invalid auth token"
	loginFailed      = "etcdserver: authentication failed, invalid user ID or password"
)

// acceptStricter replaces kvctl's reply with etcd's if they differ in one of these ways.
func (r *runner) acceptStricter(op *operation, replies *[2][]any) {
	if r.candidate != "kvctl" || len(replies[candidate]) != 1 {
		return
	}
	want, got := errorMessage(at(replies[reference], 0)), errorMessage(replies[candidate][0])
	var reason string
	switch {
	case op.name == "Authenticate" && strings.HasSuffix(want, "for no password user") &&
		got == loginFailed:
		reason = "a failed login does not reveal that a user has no password"
	// etcd takes the empty name of an anonymous caller for the name of the requested user.
	case op.name == "UserGet" && op.caller.tokens[candidate] == "" && r.accounts.enabled &&
		want == "etcdserver: user name not found" && got == userEmpty:
		reason = "UserGet of the empty name needs a login"
	// etcd checks the login only when it checks the permission for a key.
	case op.name == "Txn" && op.caller.tokens[candidate] == "" && r.accounts.enabled &&
		at(replies[reference], 0, "response") != nil && got == userEmpty &&
		slices.ContainsFunc(op.requests[candidate], isKeylessTxn):
		reason = "a transaction without keys needs a login"
	case op.name == "UserChangePassword" && strings.HasSuffix(want, "for no password user") &&
		strings.HasPrefix(got, "hashedPassword is not a bcrypt hash"):
		reason = "an invalid hash has an error of its own"
	// etcd ends the stream without an error, whatever the cause.
	case op.name == "Observe" && r.accounts.enabled && op.caller.user != "root" &&
		textAt(replies[reference], 0, "error", "transport") == streamEnded &&
		slices.Contains([]string{permissionDenied, userEmpty, invalidToken}, got):
		reason = "Observe reports why it is refused"
	default:
		return
	}
	r.report.count("stricter", reason)
	replies[candidate] = replies[reference]
}

func isKeylessTxn(request proto.Message) bool {
	txn, _ := request.(*pb.TxnRequest)
	hasKey := func(op *pb.RequestOp) bool { return !isKeylessTxn(op.GetRequestTxn()) }
	return txn != nil && len(txn.Compare) == 0 &&
		!slices.ContainsFunc(slices.Concat(txn.Success, txn.Failure), hasKey)
}

// isRefused is true for the stream of a caller who is not logged in. kvctl ends such a stream after
// a few seconds, so the runner closes it after the responses to its first requests.
func (r *runner) isRefused(stream *watchStream) bool {
	return r.accounts.enabled && stream.caller.user == ""
}

// acceptEmptyHeaders accepts that kvctl reveals no id or revision on a stream that is refused.
func (r *runner) acceptEmptyHeaders(stream *watchStream, confirmations [2][]any) {
	for i, reply := range confirmations[candidate] {
		header := docAt(reply, "response", "header")
		if r.candidate == "kvctl" && r.isRefused(stream) && header != nil && len(header) == 0 {
			maps.Copy(header, docAt(confirmations[reference], i, "response", "header"))
			r.report.count("stricter", "a watch without a login gets an empty header")
		}
	}
}

// grantsTwice is true if etcd would add a second permission on the same range, and leave the first
// one in force: it replaces a permission only if no earlier one starts at the same key. kvctl always
// replaces it. Such a grant is not sent.
func grantsTwice(granted []any, key, end []byte) bool {
	var ends []string
	for _, permission := range granted {
		if textAt(permission, "key") == encodeBytes(key) {
			ends = append(ends, textAt(permission, "range_end"))
		}
	}
	return slices.Index(ends, encodeBytes(end)) > 0
}

// avoidEmptyRange turns an empty or reversed range into one key if the caller may have several
// permissions. Whether etcd permits such a range depends on the shape of its interval tree.
func (r *runner) avoidEmptyRange(key, end []byte) ([]byte, []byte) {
	isEmpty := bytes.Compare(end, key) <= 0 && !bytes.Equal(end, []byte{0})
	if isEmpty && slices.Contains(userNames, r.caller.user) {
		return key, nil
	}
	return key, end
}

// closeWatchesAtRisk closes the streams whose caller can lose a permission or its login through a
// request. kvctl ends such watches, and etcd's continue; expectEndOfWatch checks that difference.
func (r *runner) closeWatchesAtRisk(name string, request proto.Message) {
	if name == "UserAdd" || name == "RoleAdd" || name == "UserGrantRole" {
		return
	}
	change, _ := request.(*pb.AuthUserChangePasswordRequest)
	affectsRoot := name == "AuthEnable" || name == "AuthDisable" || change.GetName() == "root"
	for _, stream := range r.streams {
		if affectsRoot || stream.caller.user != "root" {
			r.closeStream(stream)
		}
	}
}

// expectEndOfWatch reads the response that follows a revocation and a write to the watched key.
func (r *runner) expectEndOfWatch(stream *watchStream) {
	if stream.closed {
		return
	}
	for _, t := range stream.transcripts {
		reply := receive(t.replies, r.timeout)
		expected := at(reply, "response", "events") != nil
		if t.system.name == "kvctl" {
			expected = strings.HasPrefix(errorMessage(reply),
				"a watch is no longer authorized ("+permissionDenied+")")
			r.report.count("stricter", "a revocation ends a watch")
		}
		if !expected {
			r.mismatch("Watch after a revocation", fmt.Sprintf("  %s: %s", t.system.name, show(reply)))
		}
	}
}
