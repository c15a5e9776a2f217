// The runner sends each operation to both systems and compares the replies.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Indexes of the two systems in every pair.
const (
	reference = 0
	candidate = 1
)

type runner struct {
	options
	ctx     context.Context
	gateway bool
	systems [2]*system
	random  *rand.Rand
	report  *report

	// operations counts the requests that were sent to both systems and compared.
	operations            int
	operationsWithoutAuth int
	// revision, compacted and leases describe the reference. The generators aim at them.
	revision  int64
	compacted int64
	leases    []int64
	// compactions are the revisions of all compactions.
	compactions []int64
	// lagging marks the members that may not have applied the last write.
	lagging [memberCount]bool

	// caller sends the operations of the current scenario.
	caller   caller
	accounts accounts

	changes *changeLog
	streams []*watchStream
}

// A scenario is one operation or a short sequence of them.
type scenario struct {
	// weight is the relative frequency.
	weight int
	run    func(*runner)
}

var scenarios = []scenario{
	{2600, (*runner).randomRange},
	{400, (*runner).randomRangeStream},
	{1700, (*runner).randomPut},
	{400, (*runner).randomDelete},
	{2000, (*runner).randomTxn},
	{100, (*runner).updateIfUnchanged},
	{30, (*runner).fillKeys},
	{30, (*runner).txnAtOperationLimit},
	{50, (*runner).compareAllKeys},
	{60, (*runner).randomCompact},
	{200, (*runner).randomGrant},
	{100, (*runner).randomRevoke},
	{150, (*runner).randomKeepAlive},
	{200, (*runner).randomTimeToLive},
	{50, (*runner).listLeases},
	{15, (*runner).generatedLease},
	{10, (*runner).leaseBounds},
	{150, (*runner).createWatch},
	{80, (*runner).cancelWatch},
	{40, (*runner).requestProgress},
	{8, (*runner).watchEdgeCases},
	{8, (*runner).lockScenario},
	{8, (*runner).electionScenario},
	{4, (*runner).withoutLease},
	{100, (*runner).randomMaintenance},
	{10, (*runner).hashAcrossCompaction},
	{5, (*runner).authWhileDisabled},
	{100, (*runner).randomRawRequest},
	{1, (*runner).largeRequests},
}

// stop is the panic value that ends a run early.
type stop struct{ reason string }

func (r *runner) run() {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case stop:
			r.report.stopped = cause.reason
		default:
			panic(cause)
		}
	}()
	r.changes = followChanges(r.ctx, r.systems[reference])
	if r.operationCount > 0 {
		r.runWithoutAuth()
	}
	if r.authOperationCount > 0 {
		r.runWithAuth()
	}
}

func (r *runner) runWithoutAuth() {
	defer func() { r.operationsWithoutAuth = r.operations }()
	r.emptyStore()
	r.openWatchOfAllKeys()
	r.fixedCases()
	r.runScenarios(scenarios, r.operationCount, func() {})
	r.compareAllKeys()
	r.closeWatches()
}

// runScenarios runs each scenario once, and then random ones until the limit of operations.
func (r *runner) runScenarios(scenarios []scenario, limit int, beforeEach func()) {
	total := 0
	for _, scenario := range scenarios {
		beforeEach()
		scenario.run(r)
		total += scenario.weight
	}
	for r.operations < limit {
		beforeEach()
		ticket := r.random.IntN(total)
		for _, scenario := range scenarios {
			if ticket -= scenario.weight; ticket < 0 {
				scenario.run(r)
				break
			}
		}
	}
}

// An operation is one call to the same member of each system.
type operation struct {
	name   string
	member int
	caller caller
	// requests are the same for both systems, except for generated ids.
	requests [2][]proto.Message
	wire     [2]wireRequest
	// malformed is set if the request is meant to fail in the parser.
	malformed bool
}

// writes are the methods that go through the log.
var writes = []string{
	"Put", "DeleteRange", "Txn", "Compact", "LeaseGrant", "LeaseRevoke",
	"Lock", "Unlock", "Campaign", "Proclaim", "Resign",
	"AuthEnable", "AuthDisable", "UserAdd", "UserDelete", "UserChangePassword", "UserGrantRole",
	"UserRevokeRole", "RoleAdd", "RoleDelete", "RoleGrantPermission", "RoleRevokePermission",
}

func (op *operation) String() string {
	wire := op.wire[reference]
	var parts []string
	if wire.verb == "" && !op.malformed {
		for _, request := range op.requests[reference] {
			parts = append(parts, show(toDoc(request.ProtoReflect())))
		}
	} else {
		for _, message := range wire.messages {
			parts = append(parts, abbreviate(strings.Join(strings.Fields(string(message)), " ")))
		}
	}
	target := strings.TrimSpace(wire.verb + " " + wire.path)
	if op.caller.label != "" {
		target += " as " + op.caller.label
	}
	return fmt.Sprintf("%s on member %d: %s", target, op.member, strings.Join(parts, " "))
}

func (r *runner) anyMember() int { return r.random.IntN(memberCount) }

// prepare encodes an operation for the transport of this run.
func (r *runner) prepare(name string, member int, requests [2][]proto.Message) *operation {
	op := &operation{name: name, member: member, caller: r.caller, requests: requests}
	method := methods[name]
	var spelling spelling
	if r.gateway {
		spelling = randomSpelling(r.random)
		keepStreamBodyShort(spelling, len(requests[reference]))
		for name := range spelling {
			r.report.count("spelling", name)
		}
	}
	for side := range op.wire {
		if r.gateway {
			op.wire[side] = spelling.request(method, requests[side])
		} else {
			op.wire[side] = grpcRequest(method, requests[side]...)
		}
		op.wire[side].token, op.wire[side].tokenHeader = r.caller.tokens[side], r.caller.header
	}
	for _, request := range requests[reference] {
		r.report.countFields(request.ProtoReflect())
	}
	return op
}

func grpcRequest(method *method, requests ...proto.Message) wireRequest {
	wire := wireRequest{method: method, path: method.grpcPath}
	for _, request := range requests {
		data, err := proto.Marshal(request)
		if err != nil {
			panic(err)
		}
		wire.messages = append(wire.messages, data)
	}
	return wire
}

// call compares the replies of a random member and returns the reference's first response, or
// nil after an error.
func (r *runner) call(name string, requests ...proto.Message) doc {
	return r.callOn(r.anyMember(), name, requests...)
}

func (r *runner) callOn(member int, name string, requests ...proto.Message) doc {
	return r.execute(r.prepare(name, member, [2][]proto.Message{requests, requests}))
}

// callEach is like call, with a request of its own for each system.
func (r *runner) callEach(name string, request func(side int) proto.Message) doc {
	requests := [2][]proto.Message{{request(reference)}, {request(candidate)}}
	return r.execute(r.prepare(name, r.anyMember(), requests))
}

func (r *runner) execute(op *operation) doc {
	return r.compare(op, r.send(op))
}

// send returns the replies of both systems before normalization.
func (r *runner) send(op *operation) [2][]any {
	if readsLocalState(op) {
		r.catchUp(op.member)
	}
	return r.sendNow(op)
}

func (r *runner) sendNow(op *operation) (replies [2][]any) {
	both(func(side int) {
		replies[side] = r.systems[side].call(r.ctx, r.timeout, op.member, op.wire[side])
	})
	return replies
}

// sendUncompared sends a request that the runner needs for its own purposes, as root.
func (r *runner) sendUncompared(member int, request wireRequest) [2][]any {
	op := &operation{member: member, wire: [2]wireRequest{request, request}}
	for side, token := range r.root().tokens {
		op.wire[side].token = token
	}
	return r.sendNow(op)
}

// both runs a function for the two systems concurrently.
func both(run func(side int)) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(candidate)
	}()
	run(reference)
	<-done
}

// catchUp waits until a member of each system has applied all writes.
func (r *runner) catchUp(member int) {
	if !r.lagging[member] {
		return
	}
	read := grpcRequest(methods["Range"], &pb.RangeRequest{Key: []byte("none"), CountOnly: true})
	for side, replies := range r.sendUncompared(member, read) {
		if at(replies, 0, "response") == nil {
			panic(stop{fmt.Sprintf("a read from %s failed: %s", r.systems[side].name, show(replies))})
		}
	}
	r.lagging[member] = false
}

func (r *runner) compare(op *operation, replies [2][]any) doc {
	r.operations++
	r.report.count("operation", op.name)
	if message := errorMessage(at(replies[reference], 0)); message != "" && !op.malformed {
		r.report.count("error", message)
	}
	r.countAccess(op, at(replies[reference], 0))
	for side, system := range r.systems {
		replies[side] = system.normalize(op, replies[side])
	}
	acceptDifferences(op, &replies)
	r.acceptStricter(op, &replies)
	response := docAt(replies[reference], 0, "response")
	isWrite := slices.Contains(writes, op.name)
	if isWrite {
		r.revision = max(r.revision, intAt(response, "header", "revision"))
		for member := range r.lagging {
			// The member that acknowledged a write must serve it without further waiting.
			r.lagging[member] = member != op.member || response == nil
		}
	}
	if r.expectEqual(op.name, op, replies[reference], replies[candidate]) {
		return response
	}
	other := docAt(replies[candidate], 0, "response")
	if isWrite && at(response, "header", "revision") != at(other, "header", "revision") {
		// A request that only one system accepts is harmless if it changed no key or lease.
		harmless := op.name == "Txn" || op.name == "DeleteRange"
		if !harmless || !r.sameRevision() {
			panic(stop{"the systems no longer have the same state"})
		}
	}
	return response
}

func (r *runner) sameRevision() bool {
	read := grpcRequest(methods["Range"], &pb.RangeRequest{Key: []byte("none")})
	replies := r.sendUncompared(0, read)
	path := []any{0, "response", "header", "revision"}
	return at(replies[reference], path...) == at(replies[candidate], path...)
}

func errorMessage(reply any) string {
	return textAt(reply, "error", "message") + textAt(reply, "error", "error", "message")
}

// expectEqual reports a mismatch unless the values are equal.
func (r *runner) expectEqual(kind string, subject fmt.Stringer, want, got any) bool {
	found := diff(want, got)
	if found == nil {
		return true
	}
	if errors := errorMessage(at(want, 0)) + " / " + errorMessage(at(got, 0)); errors != " / " {
		kind += " (" + errors + ")"
	}
	r.mismatch(kind+" "+found.path, fmt.Sprintf(
		"  request:   %s\n  at %s: %s, but %s\n  reference: %s\n  candidate: %s", subject,
		found.path, show(found.values[reference]), show(found.values[candidate]),
		show(want), show(got)))
	return false
}

func (r *runner) mismatch(kind, details string) {
	if r.ctx.Err() != nil {
		panic(stop{"interrupted"})
	}
	r.report.addMismatch(kind, fmt.Sprintf("seed %d, operation %d, revision %d, compacted %d\n%s",
		r.seed, r.operations, r.revision, r.compacted, details))
	if !r.keepGoing {
		panic(stop{"mismatch; -keep-going shows more of them"})
	}
}
