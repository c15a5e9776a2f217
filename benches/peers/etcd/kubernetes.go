// This file searches for the highest rate of a Kubernetes workload that a system sustains.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const (
	latencyGoalMs = 100
	// The search starts at firstRate, multiplies it by rateStep, and then bisects the last step.
	firstRate  = 200
	rateStep   = 1.7
	bisections = 3
	// eventRate is the number of Events per second. Each has a lease, which soon expires.
	eventRate = 10
)

type kubernetes struct {
	pods int
	// period is the duration of a trial, which has one list and one compaction.
	period time.Duration
}

func kubernetesRate(z sizes) *section {
	k := kubernetes{z.StoreKeys / 10, time.Duration(5 * z.Seconds * float64(time.Second))}
	return &section{
		Name: "kubernetes", Title: "The load of Kubernetes",
		Notes: fmt.Sprintf(`The highest rate of transactions at which their p99 latency stays under
			%d ms. The store has %s Pods of 4 to 20 kB. Nine of ten transactions update a Pod, and
			the others renew a node lease; they are spread over the three servers. Each server also
			has a watcher of all Pods with prev_kv. %d Events per second get an etcd lease that
			expires. Each trial of a rate lasts %v, and includes a list of all Pods in pages and a
			compaction. The rate rises until two trials in a row fail, and the last step is then
			bisected to %.0f %%. Latency counts from the time at which a transaction was due.`,
			latencyGoalMs, thousands(k.pods), eventRate, k.period,
			100*(math.Pow(rateStep, 1/math.Exp2(bisections))-1)),
		groups: []group{{setup: compactedByClient(k.prepare), rows: []*row{{
			Name: "kubernetes", Title: "Pods, watchers, leases, lists", measure: k.measure,
		}}}},
	}
}

func (k kubernetes) prepare(s *servers) error {
	data := pods()
	data.isUnverified = true
	s.workload = newWorkload(data, k.pods)
	return s.create()
}

func (k kubernetes) measure(s *servers) (best figures, err error) {
	var conns []*grpc.ClientConn
	for member := range s.cluster.Size() {
		conn, err := s.cluster.Dial(member)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	sustains := func(rate float64, attempts int) bool {
		for ; attempts > 0 && err == nil; attempts-- {
			var measured figures
			if measured, err = k.trial(s, conns, int(rate)); err != nil {
				break
			}
			log.Printf("%s at %.0f/s: p99 %.0f ms", s.Name, rate, measured["p99_ms"])
			if measured["p99_ms"] < latencyGoalMs {
				best = measured
				return true
			}
		}
		return false
	}
	rate, step := float64(firstRate)/rateStep, rateStep
	for sustains(rate*step, 2) {
		rate *= step
	}
	for range bisections {
		if step = math.Sqrt(step); sustains(rate*step, 1) {
			rate *= step
		}
	}
	if best == nil && err == nil {
		err = fmt.Errorf("the p99 latency exceeds %d ms at every rate", latencyGoalMs)
	}
	return best, err
}

func (k kubernetes) trial(s *servers, conns []*grpc.ClientConn, rate int) (figures, error) {
	from, err := s.position()
	if err != nil {
		return nil, err
	}
	var finishWatches []func() error
	for _, conn := range conns {
		finish, err := s.workload.watch(conn)
		if err != nil {
			return nil, err
		}
		finishWatches = append(finishWatches, finish)
	}
	cpu, end := s.cpuTime(), time.Now().Add(k.period)
	stopWrites := pace(conns, rate, s.workload.update)
	stopEvents := pace(conns[:1], eventRate, writeEvent(pb.NewLeaseClient(conns[0])))
	time.Sleep(k.period / 5)
	_, listErr := s.workload.list(context.Background(), pb.NewKVClient(conns[1]))
	time.Sleep(time.Until(end.Add(-k.period * 2 / 5)))
	// Kubernetes compacts to the revision of its previous compaction, and does not wait.
	_, compactErr := pb.NewKVClient(conns[2]).Compact(context.Background(),
		&pb.CompactionRequest{Revision: from.revision})
	time.Sleep(time.Until(end))
	_, eventErr := stopEvents()
	writes, writeErr := stopWrites()
	err = errors.Join(listErr, compactErr, eventErr, writeErr)
	for _, finish := range finishWatches {
		err = errors.Join(err, finish())
	}
	cpu = s.cpuTime() - cpu
	s.settle()
	return figures{
		"ops_per_s": float64(rate), "p50_ms": writes.quantileMs(0.5),
		"p99_ms": writes.quantileMs(0.99), "server_cpu_us": cpu.Seconds() * 1e6 / float64(len(writes)),
	}, err
}

func writeEvent(leases pb.LeaseClient) request {
	return func(ctx context.Context, kv pb.KVClient, _ int) error {
		lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 5})
		if err != nil {
			return err
		}
		key := fmt.Appendf(nil, "/registry/events/default/%x", lease.ID)
		_, err = kv.Put(ctx, &pb.PutRequest{Key: key, Value: make([]byte, 600), Lease: lease.ID})
		return err
	}
}
