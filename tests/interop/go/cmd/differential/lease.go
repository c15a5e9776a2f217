// Scenarios for the Lease service. No lease that has keys expires during a run.

package main

import (
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func (r *runner) randomGrant() {
	id := pick(r, leaseIDs...)
	ttl := pick(r, longTTL, longTTL+r.random.Int64N(longTTL), math.MaxInt32, math.MaxUint32)
	if r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: id, TTL: ttl}) != nil {
		r.leases = append(r.leases, id)
	}
}

func (r *runner) randomRevoke() {
	id := r.lease()
	if r.revoke(id) != nil {
		r.leases = slices.DeleteFunc(r.leases, func(other int64) bool { return other == id })
	}
}

func (r *runner) revoke(id int64) doc {
	return r.call("LeaseRevoke", &pb.LeaseRevokeRequest{ID: id})
}

func (r *runner) randomKeepAlive() {
	var requests []proto.Message
	for range pick(r, 1, 1, 2, 3) {
		requests = append(requests, &pb.LeaseKeepAliveRequest{ID: r.lease()})
	}
	r.call("LeaseKeepAlive", requests...)
}

func (r *runner) randomTimeToLive() {
	r.call("LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: r.lease(), Keys: r.percent(70)})
}

func (r *runner) listLeases() {
	r.call("LeaseLeases", &pb.LeaseLeasesRequest{})
}

// leaseBounds grants leases with a TTL around the minimum and the maximum.
func (r *runner) leaseBounds() {
	const id = 0xb0
	for _, ttl := range []int64{math.MinInt64, -1, 0, 1, 2, 3, 9e9, 9e9 + 1, math.MaxInt64} {
		r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: id, TTL: ttl})
		// The replies are not compared, because a short lease may have expired by now.
		revoke := grpcRequest(methods["LeaseRevoke"], &pb.LeaseRevokeRequest{ID: id})
		r.sendUncompared(0, revoke)
		r.lagging = [memberCount]bool{true, true, true}
	}
}

// aliasLease gives the ids that the two systems generated a common name.
func (r *runner) aliasLease(ids [2]int64) string {
	alias := fmt.Sprint("lease of operation ", r.operations)
	for side, id := range ids {
		if id > 0 {
			r.systems[side].aliases[fmt.Sprint(id)] = alias
		}
	}
	return alias
}

// generatedLease follows a lease from its grant to its revocation. Other scenarios do not use
// generated ids, because comparisons would depend on their order.
func (r *runner) generatedLease() {
	request := []proto.Message{&pb.LeaseGrantRequest{TTL: longTTL}}
	op := r.prepare("LeaseGrant", r.anyMember(), [2][]proto.Message{request, request})
	replies := r.send(op)
	var ids [2]int64
	for side := range ids {
		ids[side] = intAt(replies[side], 0, "response", "ID")
	}
	r.aliasLease(ids)
	r.compare(op, replies)

	for range 2 {
		key := r.key()
		r.callEach("Put", func(side int) proto.Message {
			return &pb.PutRequest{Key: key, Lease: ids[side]}
		})
	}
	r.compareAllKeys()
	r.listLeases()
	for _, revoke := range []bool{false, true} {
		if revoke {
			r.revokeEach(ids)
		}
		r.callEach("LeaseKeepAlive", func(side int) proto.Message {
			return &pb.LeaseKeepAliveRequest{ID: ids[side]}
		})
		r.callEach("LeaseTimeToLive", func(side int) proto.Message {
			return &pb.LeaseTimeToLiveRequest{ID: ids[side], Keys: true}
		})
	}
}

func (r *runner) revokeEach(ids [2]int64) {
	r.callEach("LeaseRevoke", func(side int) proto.Message {
		return &pb.LeaseRevokeRequest{ID: ids[side]}
	})
}
