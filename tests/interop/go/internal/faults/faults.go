// Package faults injects faults of processes, the network and disks into a running cluster.
package faults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"kvctl/interop/internal/cluster"
)

// Injector injects one fault at a time into a cluster of three members.
type Injector struct {
	Cluster *cluster.Cluster
	Links   *Network
	// Disks is needed only for the faults in OfDisks.
	Disks  *Disks
	Random *rand.Rand
}

// roles names the members at the start of a fault.
type roles struct{ leader, follower, other int }

// Fault is one kind of fault, including its repair.
type Fault struct {
	Name   string
	inject func(*Injector, roles) error
}

// Basic lists the faults of processes and of the network. They need no privileges.
var Basic = []Fault{
	{"isolate-leader", (*Injector).isolateLeader},
	{"kill-leader", func(in *Injector, r roles) error {
		return in.kill(r.leader)
	}},
	{"pause-leader", func(in *Injector, r roles) error {
		return in.pause(r.leader)
	}},
	{"isolate-follower", func(in *Injector, r roles) error {
		return in.partition(append(both(r.follower, r.leader), both(r.follower, r.other)...)...)
	}},
	{"long-isolation", (*Injector).longIsolation},
	{"kill-all", func(in *Injector, r roles) error {
		return in.kill(r.leader, r.follower, r.other)
	}},
	{"block-to-leader", func(in *Injector, r roles) error {
		return in.partition(link{r.follower, r.leader}, link{r.other, r.leader})
	}},
	{"kill-follower", func(in *Injector, r roles) error {
		return in.kill(r.follower)
	}},
	{"cut-one-link", func(in *Injector, r roles) error {
		return in.partition(both(r.leader, r.follower)...)
	}},
	{"pause-follower", func(in *Injector, r roles) error {
		return in.pause(r.follower)
	}},
	{"block-from-leader", func(in *Injector, r roles) error {
		return in.partition(link{r.leader, r.follower}, link{r.leader, r.other})
	}},
	{"kill-majority", func(in *Injector, r roles) error {
		return in.kill(r.leader, r.follower)
	}},
	{"pause-all", func(in *Injector, r roles) error {
		return in.pause(r.leader, r.follower, r.other)
	}},
}

// Inject lets the cluster run for a second, injects a fault, and waits until all members are
// healthy again. A fault that has no effect is an error.
func (in *Injector) Inject(fault Fault) error {
	time.Sleep(time.Second)
	leader, err := in.Cluster.Leader()
	if err == nil {
		step := 1 + in.Random.IntN(2)
		fmt.Printf("%s  leader s%d: %s\n", time.Now().Format(time.TimeOnly), leader+1, fault.Name)
		err = fault.inject(in, roles{leader, (leader + step) % 3, (leader + 2*step) % 3})
	}
	if err == nil {
		err = in.Cluster.WaitHealthy()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", fault.Name, err)
	}
	return nil
}

// victim chooses the leader or a follower.
func (in *Injector) victim(r roles) int { return []int{r.leader, r.follower}[in.Random.IntN(2)] }

func waitFor(what string, hasHappened func() bool) error {
	for deadline := time.Now().Add(time.Minute); !hasHappened(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("timed out waiting for %s", what)
		}
	}
	return nil
}

func forEach(members []int, action func(int) error) (err error) {
	for _, member := range members {
		err = errors.Join(err, action(member))
	}
	return err
}

// hold lets a fault last for a time that may be shorter or longer than an election.
func (in *Injector) hold() {
	time.Sleep(time.Duration(100+in.Random.IntN(3000)) * time.Millisecond)
}

// killNow signals all members before it waits for any, so that they stop at nearly the same time.
func (in *Injector) killNow(members []int) error {
	for _, member := range members {
		if !in.Cluster.Running(member) {
			return fmt.Errorf("s%d has crashed", member+1)
		}
	}
	err := forEach(members, func(i int) error { return syscall.Kill(in.Cluster.Pid(i), syscall.SIGKILL) })
	for _, member := range members {
		in.Cluster.Kill(member)
	}
	return err
}

func (in *Injector) kill(members ...int) error {
	if err := in.killNow(members); err != nil {
		return err
	}
	in.hold()
	return forEach(members, in.Cluster.Restart)
}

func (in *Injector) pause(members ...int) error {
	err := forEach(members, in.Cluster.Pause)
	in.hold()
	return errors.Join(err, forEach(members, in.Cluster.Resume))
}

func (in *Injector) partition(links ...link) error {
	in.Links.block(links...)
	defer in.Links.block()
	in.hold()
	return waitFor("traffic on a blocked link", in.Links.hasHeldData.Load)
}

// isolateLeader lasts until the others have a new leader, which proves that partitions work.
func (in *Injector) isolateLeader(r roles) error {
	in.Links.Isolate(r.leader)
	defer in.Links.Heal()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		leader, err := in.Cluster.Leader()
		if err != nil || leader != r.leader {
			in.hold()
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return errors.New("the majority did not elect a new leader")
}

// longIsolation lasts until the member has refused calls for a while. The proxies then deliver the
// writes that it has forwarded before, so a wrong refusal would cause a second application.
func (in *Injector) longIsolation(r roles) error {
	for _, member := range []int{r.follower, r.leader} {
		in.Links.Isolate(member)
		time.Sleep(1500 * time.Millisecond)
		in.hold()
		err := waitFor("traffic on a blocked link", in.Links.hasHeldData.Load)
		in.Links.Heal()
		if err = errors.Join(err, in.Cluster.WaitHealthy()); err != nil {
			return err
		}
	}
	return nil
}

func both(a, b int) []link { return []link{{a, b}, {b, a}} }
