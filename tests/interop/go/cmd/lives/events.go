// This file lists the kinds of event, and has those that change neither members nor directories.

package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// An eventKind is something that happens to a cluster. All members that have ever started run
// before and after it. It does nothing if it does not apply, such as a promotion without a learner.
type eventKind struct {
	run func(*site) error
	// before and after are the relative frequencies before and after the replacement.
	before, after      int
	needsV2, isUpgrade bool
}

var eventKinds = []*eventKind{
	{run: (*site).changeUsers, before: 4, after: 2},
	{run: (*site).compact, before: 6, after: 3},
	{run: (*site).defragment, before: 3, after: 1},
	{run: (*site).exceedQuota, before: 3},
	{run: (*site).disarm, before: 2},
	{run: (*site).crash, before: 5, after: 4},
	{run: (*site).fallBehind, before: 3},
	{run: (*site).upgrade, before: 3, isUpgrade: true},
	{run: (*site).writeV2, before: 2, needsV2: true},
	{run: (*site).deleteV2, before: 2, needsV2: true},
	{run: (*site).addVoter, before: 5, after: 2},
	{run: (*site).addLearner, before: 4, after: 2},
	{run: (*site).addAbsentLearner, before: 2, after: 1},
	{run: (*site).promote, before: 6, after: 5},
	{run: (*site).removeAny, before: 4, after: 2},
	{run: (*site).replace, before: 4, after: 2},
	{run: (*site).rename, before: 3, after: 1},
	{run: (*site).move, before: 3, after: 1},
	{run: (*site).restoreAndStart, before: 4, after: 2},
	{run: (*site).forceNewCluster, before: 2},
}

func drawKind(random *rand.Rand, isAfter bool) *eventKind {
	var urn []*eventKind
	for _, kind := range eventKinds {
		count := kind.before
		if isAfter {
			count = kind.after
		}
		urn = append(urn, slices.Repeat([]*eventKind{kind}, count)...)
	}
	return urn[random.IntN(len(urn))]
}

// apply runs an event, and after half of the events some writes.
func (s *site) apply(e event) error {
	s.random, s.label = rand.New(rand.NewPCG(e.seed, 0)), e.label()
	defer func() { s.label = "" }()
	writes := s.random.IntN(2) * (1 + s.random.IntN(20))
	if err := e.kind.run(s); err != nil {
		return err
	}
	if writes > 0 {
		s.tell("write %d times", writes)
		if err := s.write(writes); err != nil {
			return err
		}
	}
	return s.await(s.started()...)
}

func (s *site) compact() error {
	kept := s.random.Int64N(2) * s.random.Int64N(10)
	s.tell("compact all except %d revisions", kept)
	return s.call(s.pick(s.voters()), "compact", func(ctx context.Context, c *clientv3.Client) error {
		current, err := c.Get(ctx, "health")
		if err != nil {
			return err
		}
		_, err = c.Compact(ctx, max(current.Header.Revision-kept, 2), clientv3.WithCompactPhysical())
		return ignore(err, rpctypes.ErrCompacted)
	})
}

func (s *site) defragment() error {
	m := s.pick(s.voters())
	s.tell("defragment %s", m.name)
	return s.call(m, "defragment", func(ctx context.Context, client *clientv3.Client) error {
		return second(client.Defragment(ctx, client.Endpoints()[0]))
	})
}

// exceedQuota raises the alarm NOSPACE. The member then gets its usual quota again.
func (s *site) exceedQuota() error {
	m := s.pick(s.voters())
	s.tell("%s exceeds its quota", m.name)
	stop(m)
	if err := s.startAll("--quota-backend-bytes=1"); err != nil {
		return err
	}
	err := s.call(m, "raise an alarm", func(ctx context.Context, client *clientv3.Client) error {
		return ignore(second(client.Put(ctx, "excess", "")), rpctypes.ErrNoSpace)
	})
	if err != nil {
		return err
	}
	stop(m)
	if err := s.startAll(); err != nil || s.random.IntN(2) == 0 {
		return err
	}
	return s.disarm()
}

func (s *site) disarm() error {
	return s.call(s.pick(s.voters()), "disarm", func(ctx context.Context, c *clientv3.Client) error {
		list, err := c.AlarmList(ctx)
		if err != nil || !slices.ContainsFunc(list.Alarms, isActive) {
			return err
		}
		s.tell("disarm the alarms")
		return second(c.AlarmDisarm(ctx, &clientv3.AlarmMember{}))
	})
}

func isActive(alarm *pb.AlarmMember) bool { return alarm.Alarm != pb.AlarmType_NONE }

// crash kills members right after writes, which their databases then usually lack.
func (s *site) crash() error {
	victims, names := s.started(), "all members"
	if s.random.IntN(2) == 0 {
		victims = []*member{s.pick(victims)}
		names = victims[0].name
	}
	s.tell("write, kill %s with SIGKILL, and restart", names)
	if err := s.write(5); err != nil {
		return err
	}
	kill(victims...)
	return s.startAll()
}

// fallBehind makes a member receive a snapshot. A running etcd keeps 5,000 entries before its last
// snapshot, and a restarted one none, so the other members take a snapshot and restart.
func (s *site) fallBehind() error {
	if len(s.voters()) < 3 {
		return nil
	}
	late := s.pick(s.started())
	others := slices.DeleteFunc(s.started(), func(m *member) bool { return m == late })
	s.tell("%s falls behind a snapshot", late.name)
	stop(s.members...)
	for _, m := range others {
		if err := s.start(m, "--snapshot-count=3"); err != nil {
			return err
		}
	}
	if err := s.write(12); err != nil {
		return err
	}
	if err := s.await(others...); err != nil {
		return err
	}
	stop(others...)
	return s.startAll()
}

func (s *site) upgrade() error {
	s.upgrades++
	s.tell("upgrade to etcd %s", s.release().version)
	for _, m := range s.started() {
		stop(m)
		if err := s.startAll(); err != nil {
			return err
		}
	}
	return s.awaitClusterVersion()
}

// awaitClusterVersion gives etcd time to raise the cluster's version, which the next upgrade needs.
// etcd never does so while a member, or an outdated record of one, does not respond. Such a cluster
// works, so its life continues.
func (s *site) awaitClusterVersion() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	version := `"etcdcluster":"` + s.release().minor()
	for _, m := range s.started() {
		for s.expectVersion(ctx, s.clientURLs(m)[0], version) != nil {
			if ctx.Err() != nil {
				s.tell("the cluster's version stays below %s", s.release().minor())
				return s.checkProcesses()
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	return nil
}
