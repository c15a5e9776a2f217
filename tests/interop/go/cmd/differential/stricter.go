// The cases in which kvctl's access control differs from etcd's on purpose. docs/ETCD_API.md lists
// them. None applies when the candidate is etcd.

package main

import (
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const (
	permissionDenied = "etcdserver: permission denied"
	userEmpty        = "etcdserver: user name is empty"
	invalidToken     = "etcdserver: invalid auth token"
)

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
		response := docAt(reply, "response")
		expected := response["events"] != nil
		if t.system.name == "kvctl" {
			expected = response["events"] == nil && response["canceled"] == true &&
				strings.HasSuffix(textAt(response, "cancel_reason"), permissionDenied)
			r.report.count("stricter", "a revocation ends a watch")
		}
		if !expected {
			r.mismatch("Watch after a revocation", fmt.Sprintf("  %s: %s", t.system.name, show(reply)))
		}
	}
}
