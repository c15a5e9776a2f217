package faults

import (
	"errors"

	"kvctl/interop/internal/cluster"
)

// OfMembers lists the faults after which a member needs a snapshot. They require frequent snapshots.
var OfMembers = []Fault{
	{"long-absence", (*Injector).longAbsence},
	{"replace-member", func(in *Injector, r roles) error {
		member := in.victim(r)
		if err := in.killNow([]int{member}); err != nil {
			return err
		}
		return in.Cluster.Rejoin(member, r.other)
	}},
}

// Snapshots returns how many snapshots a member has written, and how many it has received.
func Snapshots(c *cluster.Cluster, member int) (written, received int) {
	log := c.LogFile(member)
	if c.System() == cluster.Etcd {
		return count(log, "saved snapshot"), count(log, `"applied snapshot"`)
	}
	return count(log, `"event":"snapshot"`), count(log, `"event":"installed"`)
}

// longAbsence keeps a follower down until it needs a snapshot. kvctl's leader retains the entries
// for an absent follower, so the leader is down when the follower returns.
func (in *Injector) longAbsence(r roles) error {
	const snapshots = 10
	c := in.Cluster
	if err := in.killNow([]int{r.follower}); err != nil {
		return err
	}
	_, receivedBefore := Snapshots(c, r.follower)
	// If the leader changes meanwhile, the new one retains the entries, and the fault is repeated.
	for range 5 {
		writtenBefore, _ := Snapshots(c, r.other)
		err := errors.Join(
			waitFor("snapshots", func() bool {
				written, _ := Snapshots(c, r.other)
				return written >= writtenBefore+snapshots
			}),
			in.killNow([]int{r.leader}), c.Restart(r.follower), c.WaitHealthy(r.follower),
			c.Restart(r.leader), c.WaitHealthy())
		if _, received := Snapshots(c, r.follower); err != nil || received > receivedBefore {
			return err
		}
		c.Kill(r.follower)
		r.leader, r.other = r.other, r.leader
	}
	return errors.New("the follower has caught up without a snapshot")
}
