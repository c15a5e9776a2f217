package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

// OfDisks lists the faults that need Injector.Disks and strace.
var OfDisks = []Fault{
	{"power-loss", (*Injector).powerLoss},
	{"slow-disk", (*Injector).slowDisk},
	{"slow-follower-disk", func(in *Injector, r roles) error {
		return in.slowDisks("300ms", r.follower)
	}},
	{"slow-all-disks", func(in *Injector, r roles) error {
		return in.slowDisks("1200ms", r.leader, r.follower, r.other)
	}},
	{"failing-disk", (*Injector).failingDisk},
	{"full-disk", (*Injector).fullDisk},
}

func (in *Injector) powerLoss(r roles) error {
	all := []int{r.leader, r.follower, r.other}
	kill := func() error { return in.killNow(all) }
	// A sync that has begun completes despite the kill. Delaying the syncs before they begin exposes
	// a server that acknowledges a write too early.
	for _, member := range all[:len(all)*in.Random.IntN(2)] {
		next := kill
		kill = func() error { return in.delaySyncs(member, "100ms", next) }
	}
	if err := kill(); err != nil {
		return err
	}
	return errors.Join(
		forEach(all, func(i int) error { return in.Disks.volumes[i].cutPower() }),
		forEach(all, func(i int) error { return in.Disks.volumes[i].restorePower() }),
		forEach(all, in.Cluster.Restart))
}

func (in *Injector) slowDisk(r roles) error {
	delay := []string{"20ms", "200ms", "1500ms"}[in.Random.IntN(3)]
	return in.delaySyncs(in.victim(r), delay, func() error {
		in.hold()
		return nil
	})
}

// slowDisks delays the syncs of all given members at once, for longer than an election takes.
func (in *Injector) slowDisks(delay string, members ...int) error {
	if len(members) == 0 {
		time.Sleep(2 * time.Second)
		in.hold()
		return nil
	}
	return in.delaySyncs(members[0], delay, func() error { return in.slowDisks(delay, members[1:]...) })
}

// delaySyncs runs during once a sync of the member has been delayed.
func (in *Injector) delaySyncs(member int, delay string, during func() error) error {
	return in.alterSyncs(member, "delay_enter="+delay, func(trace string) error {
		isDelayed := func() bool { return count(trace, "(DELAYED)") > 0 }
		return errors.Join(waitFor("a delayed sync", isDelayed), during())
	})
}

// failingDisk requires the server to exit. The data of the failed sync is then lost.
func (in *Injector) failingDisk(r roles) error {
	member := in.victim(r)
	err := in.alterSyncs(member, "error=EIO", func(trace string) error {
		return waitFor("an exit after a failed sync", func() bool {
			return !in.Cluster.Running(member) && count(trace, "(INJECTED)") > 0
		})
	})
	if err != nil {
		return err
	}
	v := in.Disks.volumes[member]
	return errors.Join(v.cutPower(), v.restorePower(), in.Cluster.Restart(member))
}

// alterSyncs applies an action of strace to the syncs of a member while during runs.
func (in *Injector) alterSyncs(member int, action string, during func(trace string) error) error {
	trace := filepath.Join(in.Cluster.Dir(), fmt.Sprint("strace-", time.Now().UnixMilli()))
	strace, err := process.StartLogged(exec.Command("strace", "-f", "-e", "trace=fsync,fdatasync",
		"-e", "inject=fsync,fdatasync:"+action, "-p", fmt.Sprint(in.Cluster.Pid(member))), trace)
	if err != nil {
		return err
	}
	// strace has already exited if the server has.
	defer func() { _ = strace.Stop(time.Minute) }()
	return during(trace)
}

// fullDisk requires kvctl to report the full disk and to keep running. etcd either has enough
// preallocated space, or exits.
func (in *Injector) fullDisk(r roles) error {
	member := in.victim(r)
	v, log := in.Disks.volumes[member], in.Cluster.LogFile(member)
	isEtcd, reports := in.Cluster.System() == cluster.Etcd, count(log, "disk-full")
	var fillErr error
	// The server frees space whenever it removes a segment.
	err := waitFor("a report of the full disk", func() bool {
		fillErr = v.fill()
		return fillErr != nil || isEtcd || count(log, "disk-full") > reports ||
			!in.Cluster.Running(member)
	})
	in.hold()
	err = errors.Join(err, fillErr, os.Remove(v.filler()))
	if isEtcd {
		return errors.Join(err, in.Cluster.Restart(member))
	}
	return err
}

// CheckNoDamage fails if a member has reported a damaged value file or snapshot. No fault corrupts
// synced data, and retries and repairs would hide a missing sync from the clients.
func CheckNoDamage(c *cluster.Cluster, member int) error {
	for _, event := range []string{"value-damaged", "snapshot-damaged"} {
		if count(c.LogFile(member), event) > 0 {
			return fmt.Errorf("s%d has logged %s", member+1, event)
		}
	}
	return nil
}

// count returns how often a file contains text. A missing file counts as empty.
func count(path, text string) int {
	contents, _ := os.ReadFile(path)
	return bytes.Count(contents, []byte(text))
}
