// This file searches for the highest rate of a Kubernetes workload that a system sustains.

package main

import (
	"cmp"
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
	bisections = 2
	// The rate that was found must then hold for several periods in a row, or it is reduced.
	confirmedPeriods = 3
	rateReduction    = 0.9
	// watchLagMax is how long the watchers may need for their remaining events after a trial.
	watchLagMax = time.Second
	// eventRate is the number of Events per second. Each has a lease, which soon expires.
	eventRate = 10
)

type kubernetes struct {
	pods int
	// Each period of a trial has one list and one compaction.
	period time.Duration
}

func kubernetesRate(z sizes) *section {
	k := kubernetes{max(writers, z.StoreKeys/10), time.Duration(5 * z.Seconds * float64(time.Second))}
	return &section{
		Name: "kubernetes", Title: "The load of Kubernetes",
		Notes: fmt.Sprintf(`The highest rate of transactions at which their p99 latency stays under
			%d ms. The store has %s Pods of 4 to 20 kB. Nine of ten transactions update a Pod, and
			the others renew a node lease; they are spread over the three servers. Each server also
			has a watcher of all Pods with prev_kv. %d Events per second get an etcd lease that
			expires. All Pods are listed in pages and the history is compacted every %v. A search with
			trials of that length finds the rate to %.0f %%. It is then reduced in steps of %.0f %%
			until it holds for %v without a pause. The lists must keep their schedule, and the
			watchers must end at most %v behind. Latency counts from the time at which a
			transaction was due.`,
			latencyGoalMs, thousands(k.pods), eventRate, k.period,
			100*(math.Pow(rateStep, 1/math.Exp2(bisections))-1), 100*(1-rateReduction),
			confirmedPeriods*k.period, watchLagMax),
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

func (k kubernetes) measure(s *servers) (measured figures, err error) {
	var conns []*grpc.ClientConn
	for member := range s.cluster.Size() {
		conn, err := s.cluster.Dial(member)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	sustains := func(rate float64, periods int) (isSustained bool) {
		if err == nil {
			measured, isSustained, err = k.trial(s, conns, int(rate), periods)
			log.Printf("%s at %.0f/s: p99 %.0f ms, sustained: %t",
				s.Name, rate, measured["p99_ms"], isSustained)
		}
		return isSustained && err == nil
	}
	rate, step := float64(firstRate)/rateStep, rateStep
	// A second attempt keeps a single stall from ending the search.
	for failures := 0; failures < 2; {
		if failures++; sustains(rate*step, 1) {
			rate, failures = rate*step, 0
		}
	}
	for range bisections {
		if step = math.Sqrt(step); sustains(rate*step, 1) {
			rate *= step
		}
	}
	for ; err == nil && rate >= firstRate; rate *= rateReduction {
		if sustains(rate, confirmedPeriods) {
			return measured, nil
		}
	}
	return nil, cmp.Or(err, fmt.Errorf("not even %d transactions per second are sustained", firstRate))
}

func (k kubernetes) trial(
	s *servers, conns []*grpc.ClientConn, rate, periods int,
) (measured figures, isSustained bool, err error) {
	var finishWatches []func() error
	for _, conn := range conns {
		finish, err := s.workload.watch(conn)
		if err != nil {
			return nil, false, err
		}
		finishWatches = append(finishWatches, finish)
	}
	cpu, end, isOnSchedule := s.cpuTime(), time.Now(), true
	stopWrites := pace(conns, rate, s.workload.update)
	stopEvents := pace(conns[:1], eventRate, writeEvent(pb.NewLeaseClient(conns[0])))
	for range periods {
		end = end.Add(k.period)
		err = errors.Join(err, k.listAndCompact(s, conns, end))
		isOnSchedule = isOnSchedule && time.Now().Before(end)
		time.Sleep(time.Until(end))
	}
	_, eventErr := stopEvents()
	writes, writeErr := stopWrites()
	err = errors.Join(err, eventErr, writeErr)
	writesEnded := time.Now()
	for _, finish := range finishWatches {
		if watchErr := finish(); errors.Is(watchErr, errWatchCompacted) {
			isOnSchedule = false
		} else {
			err = errors.Join(err, watchErr)
		}
	}
	watchLag, cpu := time.Since(writesEnded), s.cpuTime()-cpu
	s.settle()
	measured = figures{
		"ops_per_s": float64(rate), "p50_ms": writes.quantileMs(0.5),
		"p99_ms": writes.quantileMs(0.99), "server_cpu_us": cpu.Seconds() * 1e6 / float64(len(writes)),
	}
	return measured, measured["p99_ms"] < latencyGoalMs && isOnSchedule && watchLag < watchLagMax, err
}

// listAndCompact does the periodic work of the period that ends at the given time.
func (k kubernetes) listAndCompact(s *servers, conns []*grpc.ClientConn, end time.Time) error {
	from, err := s.position()
	if err != nil {
		return err
	}
	time.Sleep(time.Until(end.Add(-k.period * 4 / 5)))
	if _, err := s.workload.list(context.Background(), pb.NewKVClient(conns[1])); err != nil {
		return err
	}
	time.Sleep(time.Until(end.Add(-k.period * 2 / 5)))
	// Kubernetes compacts to the revision of its previous compaction, and does not wait.
	_, err = pb.NewKVClient(conns[2]).Compact(context.Background(),
		&pb.CompactionRequest{Revision: from.revision})
	return err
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
