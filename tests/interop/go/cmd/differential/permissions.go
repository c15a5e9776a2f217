// The operations with authentication: the other files' scenarios as random callers, and scenarios
// for the permission checks that those rarely reach.

package main

import (
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

var authScenarios = []scenario{
	{900, asAnyone((*runner).randomRange)},
	{150, asAnyone((*runner).randomRangeStream)},
	{1000, asAnyone((*runner).randomPut)},
	{400, asAnyone((*runner).randomDelete)},
	{500, asAnyone((*runner).randomTxn)},
	{900, asAnyone((*runner).txnWithOneCheck)},
	{50, asAnyone((*runner).updateIfUnchanged)},
	{30, asRoot((*runner).fillKeys)},
	{30, asRoot((*runner).compareAllKeys)},
	{60, asAnyone((*runner).randomCompact)},
	{150, asAnyone((*runner).randomGrant)},
	{80, asAnyone((*runner).randomRevoke)},
	{100, asAnyone((*runner).randomKeepAlive)},
	{100, asAnyone((*runner).randomTimeToLive)},
	{50, asAnyone((*runner).listLeases)},
	{80, asRoot((*runner).leaseOfOthers)},
	{300, asAnyone((*runner).createWatch)},
	{50, (*runner).cancelWatch},
	{20, asRoot((*runner).requestProgress)},
	{8, asRoot((*runner).revokeDuringWatch)},
	{40, asRoot((*runner).lockAsAnyone)},
	{40, asRoot((*runner).electAsAnyone)},
	{2, asWorker((*runner).lockScenario)},
	{2, asWorker((*runner).electionScenario)},
	{2, asWorker((*runner).withoutLease)},
	{200, asAnyone((*runner).randomMaintenance)},
	{15, (*runner).maintenanceWithoutRoot},
	{400, asAnyone((*runner).readUsers)},
	{200, mostlyAsRoot((*runner).changePermission)},
	{200, mostlyAsRoot((*runner).changeRole)},
	// These are rare because bcrypt is slow.
	{6, mostlyAsRoot((*runner).replaceUser)},
	{15, mostlyAsRoot((*runner).randomPasswordChange)},
	{20, asAnyone((*runner).randomLogin)},
	{3, asRoot((*runner).toggleAuth)},
	{3, asAnyone((*runner).toggleAuth)},
}

func asAnyone(scenario func(*runner)) func(*runner) {
	return func(r *runner) { r.as(r.randomCaller(), scenario) }
}

func asRoot(scenario func(*runner)) func(*runner) {
	return func(r *runner) { r.as(r.root(), scenario) }
}

func asWorker(scenario func(*runner)) func(*runner) {
	return func(r *runner) { r.as(r.login(worker), scenario) }
}

func mostlyAsRoot(scenario func(*runner)) func(*runner) {
	return func(r *runner) { pick(r, asRoot, asRoot, asAnyone)(scenario)(r) }
}

func (r *runner) runWithAuth() {
	limit := r.operations + r.authOperationCount
	r.setUpUsers()
	r.as(r.root(), (*runner).invalidUserChanges)
	r.runScenarios(authScenarios, limit, func() {
		if len(r.streams) == 0 {
			r.as(r.root(), (*runner).openWatchOfAllKeys)
		}
	})
	r.as(r.root(), (*runner).compareAllKeys)
	r.closeWatches()
}

// txnWithOneCheck has one comparison or operation, at any depth and in either branch. In larger
// transactions, another part is usually denied too, which would hide a missing check.
func (r *runner) txnWithOneCheck() {
	request := pick[proto.Message](r, r.rangeRequest(), r.putRequest(), r.putRequest(),
		r.deleteRequest(), &pb.TxnRequest{Compare: []*pb.Compare{r.comparison()}})
	for range pick(r, 1, 1, 2, 3) {
		if branch := []*pb.RequestOp{requestOp(request)}; r.percent(50) {
			request = &pb.TxnRequest{Success: branch}
		} else {
			request = &pb.TxnRequest{Failure: branch}
		}
	}
	r.call("Txn", request)
}

// leaseOfOthers lets random callers use a lease that has keys.
func (r *runner) leaseOfOthers() {
	const id = 0xa11
	r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: id, TTL: longTTL})
	for range pick(r, 1, 2) {
		r.call("Put", &pb.PutRequest{Key: r.key(), Lease: id})
	}
	put := &pb.PutRequest{Key: r.key(), Lease: id}
	r.callAs(r.randomCaller(), "Put", put)
	r.callAs(r.randomCaller(), "Txn", &pb.TxnRequest{Failure: []*pb.RequestOp{requestOp(put)}})
	r.callAs(r.randomCaller(), "LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: id})
	r.callAs(r.randomCaller(), "LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
	r.callAs(r.randomCaller(), "LeaseLeases", &pb.LeaseLeasesRequest{})
	r.callAs(r.randomCaller(), "LeaseRevoke", &pb.LeaseRevokeRequest{ID: id})
	r.revoke(id)
}

// holderLease and freeName are used by one scenario at a time, so its calls never wait.
const holderLease = 0xa12

func (r *runner) freeName() []byte { return []byte(pick(r, "a/free", "b/free", "c/free")) }

func (r *runner) lockAsAnyone() {
	request := &lockpb.LockRequest{Name: r.freeName(), Lease: holderLease}
	r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: holderLease, TTL: longTTL})
	for range 2 {
		r.callAs(r.randomCaller(), "Lock", request)
	}
	r.callAs(r.randomCaller(), "Unlock",
		&lockpb.UnlockRequest{Key: holderKey(request.Name, holderLease)})
	r.revoke(holderLease)
}

func (r *runner) electAsAnyone() {
	request := &electionpb.CampaignRequest{Name: r.freeName(), Lease: holderLease}
	query := &electionpb.LeaderRequest{Name: request.Name}
	r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: holderLease, TTL: longTTL})
	r.callAs(r.randomCaller(), "Campaign", request)
	leader := leaderKey(r.call("Campaign", request))
	r.callAs(r.randomCaller(), "Leader", query)
	r.as(r.randomCaller(), func(r *runner) {
		observed, stopObserving := r.observe(query)
		observed()
		stopObserving(leader)
	})
	r.callAs(r.randomCaller(), "Proclaim",
		&electionpb.ProclaimRequest{Leader: leader, Value: r.value()})
	r.callAs(r.randomCaller(), "Resign", &electionpb.ResignRequest{Leader: leader})
	r.revoke(holderLease)
}

// maintenanceWithoutRoot sends the requests whose results cannot be compared if they are allowed.
func (r *runner) maintenanceWithoutRoot() {
	r.callAs(r.unprivilegedCaller(), "Hash", &pb.HashRequest{})
	r.callAs(r.unprivilegedCaller(), "Snapshot", &pb.SnapshotRequest{})
	r.callAs(r.unprivilegedCaller(), "Defragment", &pb.DefragmentRequest{})
	r.callAs(r.unprivilegedCaller(), "MoveLeader", &pb.MoveLeaderRequest{TargetID: 1})
}

// revokeDuringWatch takes a permission from a user who watches a key, and then writes the key.
func (r *runner) revokeDuringWatch() {
	const key = "watched"
	var stream *watchStream
	r.as(r.login(worker), func(r *runner) {
		stream = r.openStream(r.anyMember(), createRequest(&pb.WatchCreateRequest{Key: []byte(key)}))
	})
	r.put(key, r.value())
	r.settle(stream)
	// The stream is left out of the usual comparison from here on.
	r.detachStream(stream)
	defer stream.cancel()
	r.administer("RoleGrantPermission", grant(worker, authpb.Permission_WRITE, "\x00", "\x00"))
	r.put(key, r.value())
	r.expectEndOfWatch(stream)
	r.administer("RoleGrantPermission", grant(worker, authpb.Permission_READWRITE, "\x00", "\x00"))
}
