// Scenarios for the Maintenance, Cluster, Auth and health services.

package main

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
)

func (r *runner) randomMaintenance() {
	pick(r, (*runner).status, (*runner).memberList, (*runner).alarm, (*runner).hashKV)(r)
}

// fixedCases sends the requests that have few variants.
func (r *runner) fixedCases() {
	for member := range memberCount {
		r.callOn(member, "Status", &pb.StatusRequest{})
		r.callOn(member, "MemberList", &pb.MemberListRequest{Linearizable: member > 0})
	}
	r.call("Alarm", &pb.AlarmRequest{
		Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1,
	})
	r.raisedAlarms()
	r.call("Defragment", &pb.DefragmentRequest{})
	if !r.gateway {
		r.call("Check", &grpc_health_v1.HealthCheckRequest{})
		r.call("Check", &grpc_health_v1.HealthCheckRequest{Service: "unknown"})
	}
	for _, request := range r.rawRequests() {
		r.sendRaw(request)
	}
}

// raisedAlarms tries each kind of request while an alarm is active.
func (r *runner) raisedAlarms() {
	key := []byte("alarm")
	put := &pb.PutRequest{Key: key}
	otherwisePut := []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}
	for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		for _, action := range []pb.AlarmRequest_AlarmAction{
			pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_ACTIVATE,
			pb.AlarmRequest_DEACTIVATE, pb.AlarmRequest_DEACTIVATE,
		} {
			r.call("Alarm", &pb.AlarmRequest{Action: action, Alarm: alarm, MemberID: 7})
			r.call("Alarm", &pb.AlarmRequest{Alarm: pb.AlarmType_CORRUPT})
			r.call("Put", put)
			r.call("Txn", &pb.TxnRequest{Failure: otherwisePut})
			r.call("Range", &pb.RangeRequest{Key: key})
			r.call("DeleteRange", &pb.DeleteRangeRequest{Key: key})
		}
	}
}

func (r *runner) status() {
	r.call("Status", &pb.StatusRequest{})
}

func (r *runner) memberList() {
	r.call("MemberList", &pb.MemberListRequest{Linearizable: r.percent(50)})
}

func (r *runner) alarm() {
	request := &pb.AlarmRequest{
		Action:   pb.AlarmRequest_AlarmAction(r.random.IntN(3)),
		Alarm:    pb.AlarmType(r.enum(3)),
		MemberID: sometimes(r, 50, r.random.Uint64()),
	}
	avoidRaisingAlarm(request)
	r.call("Alarm", request)
}

func (r *runner) hashKV() {
	if revision := sometimes(r, 70, r.anyRevision()); !r.hashMayBeCached(revision) {
		r.call("HashKV", &pb.HashKVRequest{Revision: revision})
	}
}

// hashes returns each system's hash at a revision.
func (r *runner) hashes(member int, revision int64) (result [2]any) {
	requests := []proto.Message{&pb.HashKVRequest{Revision: revision}}
	op := r.prepare("HashKV", member, [2][]proto.Message{requests, requests})
	replies := r.send(op)
	for side := range result {
		result[side] = at(replies[side], 0, "response", "hash")
	}
	if !r.hashMayBeCached(revision) {
		r.compare(op, replies)
	}
	return result
}

// hashAcrossCompaction checks each system against itself, because they use different hashes.
func (r *runner) hashAcrossCompaction() {
	r.put("a", r.value())
	revision := r.revision
	r.put("a", r.value())
	first := r.hashes(0, revision)
	check := func(subject string, hashes [2]any, wantEqual bool) {
		for side, hash := range hashes {
			if hash == nil || (hash == first[side]) != wantEqual {
				r.mismatch("HashKV "+subject, fmt.Sprintf("  %s: hash %v at revision %d, and %v %s",
					r.systems[side].name, first[side], revision, hash, subject))
			}
		}
	}
	for member := 1; member < memberCount; member++ {
		check("on another member", r.hashes(member, revision), true)
	}
	check("after a write", r.hashes(0, revision+1), false)
	member := r.anyMember()
	r.compact(member, &pb.CompactionRequest{Revision: revision, Physical: true})
	check("after a compaction", r.hashes(member, revision), true)
}

func (r *runner) authWhileDisabled() {
	r.call("AuthStatus", &pb.AuthStatusRequest{})
	r.call("Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "secret"})
	r.call("AuthDisable", &pb.AuthDisableRequest{})
	r.call("AuthEnable", &pb.AuthEnableRequest{})
	r.call("UserList", &pb.AuthUserListRequest{})
	r.call("RoleList", &pb.AuthRoleListRequest{})
	r.call("UserGet", &pb.AuthUserGetRequest{Name: "root"})
	r.call("RoleGet", &pb.AuthRoleGetRequest{Role: "root"})
}
