package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"kvctl/interop/internal/cluster"
)

// injector injects one fault at a time into a cluster of three members.
type injector struct {
	cluster *cluster.Cluster
	links   *network
	random  *rand.Rand
}

// roles names the members at the start of a fault.
type roles struct{ leader, follower, other int }

// run cycles through the faults until the duration has passed, and returns their number. It
// always injects the first three. The cluster is healthy when it returns.
func (in *injector) run(duration time.Duration) (count int, err error) {
	faults := []struct {
		name   string
		inject func(roles) error
	}{
		{"isolate the leader", in.isolateLeader},
		{"kill the leader", func(r roles) error { return in.kill(r.leader) }},
		{"pause the leader", func(r roles) error { return in.pause(r.leader) }},
		{"isolate a follower", func(r roles) error {
			return in.partition(append(both(r.follower, r.leader), both(r.follower, r.other)...)...)
		}},
		{"kill all members", func(r roles) error { return in.kill(r.leader, r.follower, r.other) }},
		{"block the leader's incoming traffic", func(r roles) error {
			return in.partition(link{r.follower, r.leader}, link{r.other, r.leader})
		}},
		{"kill a follower", func(r roles) error { return in.kill(r.follower) }},
		{"cut the link between the leader and a follower", func(r roles) error {
			return in.partition(both(r.leader, r.follower)...)
		}},
		{"pause a follower", func(r roles) error { return in.pause(r.follower) }},
		{"block the leader's outgoing traffic", func(r roles) error {
			return in.partition(link{r.leader, r.follower}, link{r.leader, r.other})
		}},
		{"kill a majority", func(r roles) error { return in.kill(r.leader, r.follower) }},
	}
	for start := time.Now(); count < 3 || time.Since(start) < duration; count++ {
		time.Sleep(time.Second)
		leader, err := in.cluster.Leader()
		if err != nil {
			return count, err
		}
		step := 1 + in.random.IntN(2)
		fault := faults[count%len(faults)]
		fmt.Printf("%5.0f s  leader s%d: %s\n", time.Since(start).Seconds(), leader+1, fault.name)
		err = fault.inject(roles{leader, (leader + step) % 3, (leader + 2*step) % 3})
		if err == nil {
			err = in.cluster.WaitHealthy()
		}
		if err != nil {
			return count, fmt.Errorf("%s: %w", fault.name, err)
		}
	}
	return count, nil
}

// hold lets a fault last for a time that may be shorter or longer than an election.
func (in *injector) hold() {
	time.Sleep(time.Duration(100+in.random.IntN(3000)) * time.Millisecond)
}

func (in *injector) kill(members ...int) (err error) {
	for _, member := range members {
		if !in.cluster.Running(member) {
			return fmt.Errorf("s%d has crashed", member+1)
		}
		in.cluster.Kill(member)
	}
	in.hold()
	for _, member := range members {
		err = errors.Join(err, in.cluster.Restart(member))
	}
	return err
}

func (in *injector) pause(member int) error {
	if err := in.cluster.Pause(member); err != nil {
		return err
	}
	in.hold()
	return in.cluster.Resume(member)
}

func (in *injector) partition(links ...link) error {
	in.links.block(links...)
	defer in.links.block()
	in.hold()
	return nil
}

// isolateLeader lasts until the others have a new leader, which proves that partitions work.
func (in *injector) isolateLeader(r roles) error {
	in.links.block(append(both(r.leader, r.follower), both(r.leader, r.other)...)...)
	defer in.links.block()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		leader, err := in.cluster.Leader()
		if err != nil || leader != r.leader {
			in.hold()
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return errors.New("the majority did not elect a new leader")
}

func both(a, b int) []link { return []link{{a, b}, {b, a}} }
