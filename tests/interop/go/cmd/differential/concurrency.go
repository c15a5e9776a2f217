// Scenarios for the lock and election services. Each one removes its leases and keys, so that a
// later call blocks only when it is meant to.

package main

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

// contenders grants leases that no other scenario uses.
func (r *runner) contenders() (first, second int64) {
	first, second = pick[int64](r, 0x10c, -0x10c, 1<<62), pick[int64](r, 0xf, 0x20c, -5)
	for _, id := range []int64{first, second} {
		r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: id, TTL: longTTL})
	}
	return first, second
}

func holderKey(name []byte, lease int64) []byte {
	return fmt.Appendf(nil, "%s/%x", name, lease)
}

// startBlocked starts a call that waits for a holder, and returns once the call has written its
// key. The returned function waits for the call and compares its replies.
func (r *runner) startBlocked(name string, request proto.Message, key []byte) func() doc {
	requests := []proto.Message{request}
	op := r.prepare(name, r.anyMember(), [2][]proto.Message{requests, requests})
	done := make(chan [2][]any, 1)
	go func() { done <- r.sendNow(op) }()

	read := grpcRequest(methods["Range"], &pb.RangeRequest{Key: key})
	for deadline := time.Now().Add(r.timeout); time.Now().Before(deadline); {
		replies := r.sendUncompared(op.member, read)
		if at(replies[reference], 0, "response", "kvs") != nil &&
			at(replies[candidate], 0, "response", "kvs") != nil {
			break
		}
		time.Sleep(time.Millisecond)
	}
	r.revision++
	r.lagging = [memberCount]bool{true, true, true}
	r.compareAllKeys()
	if len(done) > 0 {
		r.mismatch(name+" did not block", fmt.Sprintf("  request: %s", op))
	}
	return func() doc { return r.compare(op, <-done) }
}

func (r *runner) lockScenario() {
	name := []byte(pick(r, "lock", "lock/\xff", ""))
	first, second := r.contenders()
	r.call("Lock", &lockpb.LockRequest{Name: name, Lease: unknownLease})
	r.call("Unlock", &lockpb.UnlockRequest{})
	r.call("Unlock", &lockpb.UnlockRequest{Key: holderKey(name, first)})

	for _, ending := range []string{"unlock", "revoke the waiter", "key without a lease"} {
		holder := holderKey(name, first)
		if ending == "key without a lease" {
			holder = fmt.Appendf(nil, "%s/other", name)
			r.put(string(holder), r.value())
		} else {
			// A holder that locks again keeps its key.
			r.call("Lock", &lockpb.LockRequest{Name: name, Lease: first})
			r.call("Lock", &lockpb.LockRequest{Name: name, Lease: first})
		}
		waiter := holderKey(name, second)
		finish := r.startBlocked("Lock", &lockpb.LockRequest{Name: name, Lease: second}, waiter)
		if ending == "revoke the waiter" {
			r.revoke(second)
			r.call("LeaseGrant", &pb.LeaseGrantRequest{ID: second, TTL: longTTL})
		}
		r.call("Unlock", &lockpb.UnlockRequest{Key: holder})
		finish()
		r.call("Unlock", &lockpb.UnlockRequest{Key: waiter})
	}
	r.revoke(first)
	r.revoke(second)
}

func leaderKey(response doc) *electionpb.LeaderKey {
	return &electionpb.LeaderKey{
		Name:  bytesAt(response, "leader", "name"),
		Key:   bytesAt(response, "leader", "key"),
		Rev:   intAt(response, "leader", "rev"),
		Lease: intAt(response, "leader", "lease"),
	}
}

func (r *runner) electionScenario() {
	name := []byte(pick(r, "election", "election/\x00", ""))
	query := &electionpb.LeaderRequest{Name: name}
	first, second := r.contenders()
	r.call("Leader", query)
	r.call("Proclaim", &electionpb.ProclaimRequest{Value: r.value()})
	r.call("Resign", &electionpb.ResignRequest{})
	r.call("Campaign", &electionpb.CampaignRequest{Name: name, Lease: unknownLease})

	// A second campaign of the leader writes only if its value is new.
	var leader *electionpb.LeaderKey
	for _, value := range []string{"one", "one", "two"} {
		campaign := &electionpb.CampaignRequest{Name: name, Lease: first, Value: []byte(value)}
		leader = leaderKey(r.call("Campaign", campaign))
	}
	r.call("Leader", query)

	observed, stopObserving := r.observe(query)
	observed()
	r.call("Proclaim", &electionpb.ProclaimRequest{Leader: leader, Value: []byte("three")})
	observed()

	stale := proto.CloneOf(leader)
	stale.Rev += pick[int64](r, -1, 1)
	r.call("Proclaim", &electionpb.ProclaimRequest{Leader: stale, Value: r.value()})
	r.call("Resign", &electionpb.ResignRequest{Leader: stale})
	r.call("Resign", &electionpb.ResignRequest{Leader: &electionpb.LeaderKey{Lease: first}})
	stale.Rev, stale.Lease = leader.Rev, unknownLease
	r.call("Proclaim", &electionpb.ProclaimRequest{Leader: stale})

	campaign := &electionpb.CampaignRequest{Name: name, Lease: second, Value: r.value()}
	finish := r.startBlocked("Campaign", campaign, holderKey(name, second))
	if r.percent(50) {
		r.call("Resign", &electionpb.ResignRequest{Leader: leader})
	} else {
		r.revoke(first)
	}
	successor := leaderKey(finish())
	observed()
	r.call("Leader", query)
	stopObserving(successor)
	r.call("Proclaim", &electionpb.ProclaimRequest{Leader: leader})
	r.revoke(first)
	r.revoke(second)
}

// observe opens an Observe stream. The function next compares one response. The function end
// closes the stream, and needs the current leader.
//
// All Lock, Campaign and Observe calls on an etcd member share one internal watch stream, which has
// the credentials of the call that opened it. If a call ends while its watch is being created, that
// stream stays open, and the next call that waits can fail with the earlier caller's auth error.
// The function end therefore first waits for an event, which proves that the watch exists. etcd
// closes its stream during the writes that follow.
func (r *runner) observe(query proto.Message) (next func(), end func(*electionpb.LeaderKey)) {
	ctx, cancel := context.WithCancel(r.ctx)
	requests := []proto.Message{query}
	op := r.prepare("Observe", r.anyMember(), [2][]proto.Message{requests, requests})
	var streams [2]<-chan doc
	for side, system := range r.systems {
		streams[side] = subscribe(ctx, func() replyStream {
			return system.open(ctx, op.member, op.wire[side])
		})
	}
	var response doc
	next = func() {
		response = r.compare(op, [2][]any{
			{receive(streams[reference], r.timeout)}, {receive(streams[candidate], r.timeout)},
		})
	}
	return next, func(leader *electionpb.LeaderKey) {
		defer cancel()
		// A call that was denied has no watch.
		if response != nil {
			r.callAs(r.root(), "Proclaim", &electionpb.ProclaimRequest{Leader: leader})
			next()
		}
	}
}

// withoutLease locks or campaigns with lease 0, for which the server grants a lease.
func (r *runner) withoutLease() {
	name := []byte("leaseless")
	method, path := "Lock", []any{0, "response", "key"}
	requests := []proto.Message{&lockpb.LockRequest{Name: name}}
	if r.percent(50) {
		method, path = "Campaign", []any{0, "response", "leader", "key"}
		requests = []proto.Message{&electionpb.CampaignRequest{Name: name}}
	}
	op := r.prepare(method, r.anyMember(), [2][]proto.Message{requests, requests})
	replies := r.send(op)
	var ids [2]int64
	for side := range ids {
		suffix := bytes.TrimPrefix(bytesAt(replies[side], path...), []byte("leaseless/"))
		ids[side], _ = strconv.ParseInt(string(suffix), 16, 64)
	}
	alias := r.aliasLease(ids)
	for side, id := range ids {
		r.systems[side].aliases[encodeBytes(holderKey(name, id))] = "key with " + alias
	}
	r.compare(op, replies)
	r.callEach("LeaseTimeToLive", func(side int) proto.Message {
		return &pb.LeaseTimeToLiveRequest{ID: ids[side], Keys: true}
	})
	r.revokeEach(ids)
}
