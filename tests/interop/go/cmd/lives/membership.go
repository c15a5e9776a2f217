// This file has the events that change the members, by the procedures of etcd's manual.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	votersMax = 5
	// defaultPeerURL is what a restore without the peer flags records.
	defaultPeerURL = "http://localhost:2380"
)

// learner returns the only learner that etcd allows, or nil.
func (s *site) learner() *member {
	if learners := s.filter(func(m *member) bool { return m.isLearner }); len(learners) > 0 {
		return learners[0]
	}
	return nil
}

// A change gets the cluster's record of a member, or nil, which shows whether an earlier attempt
// has succeeded.
type change func(context.Context, *clientv3.Client, *pb.Member) error

// reconfigure sends a change of m to another voter, if there is one.
func (s *site) reconfigure(m *member, goal string, send change) error {
	through, url := m, s.peerURL(m)
	if others := s.filter(func(o *member) bool { return o != m && !o.isLearner }); len(others) > 0 {
		through = s.pick(others)
	}
	if m.hasDefaultURL {
		url = defaultPeerURL
	}
	return s.call(through, goal, func(ctx context.Context, client *clientv3.Client) error {
		// The addition of a second voter ends the quorum until that member runs.
		list, err := client.MemberList(ctx, clientv3.WithSerializable())
		if err != nil {
			return err
		}
		for _, record := range list.Members {
			if slices.Contains(record.PeerURLs, url) {
				return send(ctx, client, record)
			}
		}
		return send(ctx, client, nil)
	})
}

func (s *site) updateURL(m *member, url string) error {
	send := func(ctx context.Context, c *clientv3.Client, record *pb.Member) error {
		if record == nil {
			return nil
		}
		return second(c.MemberUpdate(ctx, record.ID, []string{url}))
	}
	err := s.reconfigure(m, "update a member", send)
	m.hasDefaultURL = false
	return err
}

// announce adds a member to the cluster without starting it.
func (s *site) announce(m *member) error {
	if first := s.members[0]; first.hasDefaultURL {
		s.tell("correct the peer URL of %s", first.name)
		if err := s.updateURL(first, s.peerURL(first)); err != nil {
			return err
		}
	}
	send := func(ctx context.Context, c *clientv3.Client, record *pb.Member) error {
		switch {
		case record != nil:
			return nil
		case m.isLearner:
			return second(c.MemberAddAsLearner(ctx, []string{s.peerURL(m)}))
		default:
			return second(c.MemberAdd(ctx, []string{s.peerURL(m)}))
		}
	}
	err := s.reconfigure(m, "add a member", send)
	s.members = append(s.members, m)
	return err
}

// join starts an announced member. etcd exits if the peer that it contacts has not yet applied the
// addition, so it is restarted a few times.
func (s *site) join(m *member) (err error) {
	m.initialFlags = []string{s.initialCluster(), "--initial-cluster-state=existing"}
	for range 4 {
		kill(m)
		err = s.startAll()
		if exit, ok := errors.AsType[*exitError](err); !ok || exit.name != m.name {
			break
		}
	}
	return err
}

func (s *site) add(m *member) error {
	if err := s.announce(m); err != nil {
		return err
	}
	return s.join(m)
}

func (s *site) addVoter() error {
	if len(s.voters()) >= votersMax {
		return nil
	}
	m := s.newMember()
	s.tell("add the voter %s", m.name)
	return s.add(m)
}

func (s *site) addLearner() error {
	if s.learner() != nil {
		return nil
	}
	m := s.newMember()
	m.isLearner = true
	s.tell("add the learner %s", m.name)
	// kubeadm promotes each new member at once.
	if err := s.add(m); err != nil || s.random.IntN(2) == 0 {
		return err
	}
	return s.promote()
}

func (s *site) addAbsentLearner() error {
	if s.learner() != nil {
		return nil
	}
	m := s.newMember()
	m.isLearner = true
	s.tell("add the learner %s, and do not start it", m.name)
	return s.announce(m)
}

func (s *site) promote() error {
	m := s.learner()
	if m == nil || len(s.voters()) >= votersMax {
		return nil
	}
	if m.initialFlags == nil {
		s.tell("start %s", m.name)
		if err := s.join(m); err != nil {
			return err
		}
	}
	s.tell("promote %s", m.name)
	send := func(ctx context.Context, c *clientv3.Client, record *pb.Member) error {
		if record != nil && !record.IsLearner {
			return nil
		}
		if s.life.has(auth) {
			return s.promoteAtLeader(ctx, c, record.GetID())
		}
		return second(c.MemberPromote(ctx, record.GetID()))
	}
	err := s.reconfigure(m, "promote a learner", send)
	m.isLearner = false
	return err
}

// promoteAtLeader is needed because an etcd follower forwards a promotion without the credentials.
func (s *site) promoteAtLeader(ctx context.Context, client *clientv3.Client, id uint64) error {
	status, err1 := client.Status(ctx, client.Endpoints()[0])
	list, err2 := client.MemberList(ctx)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	send := func(ctx context.Context, c *clientv3.Client) error {
		return second(c.MemberPromote(ctx, id))
	}
	for _, record := range list.Members {
		if record.ID == status.Leader && len(record.ClientURLs) > 0 {
			return s.connect(ctx, record.ClientURLs[0], "root", send)
		}
	}
	return errors.New("the leader is unknown")
}

// removable returns a member other than the last voter, or nil.
func (s *site) removable() *member {
	if len(s.voters()) == 1 {
		return s.learner()
	}
	return s.pick(s.members)
}

func (s *site) remove(m *member) error {
	m.isLeaving = true
	send := func(ctx context.Context, c *clientv3.Client, record *pb.Member) error {
		if record == nil {
			return nil
		}
		return second(c.MemberRemove(ctx, record.ID))
	}
	err := s.reconfigure(m, "remove a member", send)
	s.members = s.filter(func(other *member) bool { return other != m })
	if err = errors.Join(err, s.erase(m)); err != nil {
		return err
	}
	return s.await(s.started()...)
}

func (s *site) removeAny() error {
	m := s.removable()
	if m == nil {
		return nil
	}
	s.tell("remove %s", m.name)
	return s.remove(m)
}

func (s *site) replace() error {
	m := s.removable()
	if m == nil {
		return nil
	}
	s.tell("replace %s with an empty member of the same name and address", m.name)
	if err := s.remove(m); err != nil {
		return err
	}
	return s.add(&member{slot: m.slot, name: m.name, host: m.host, isLearner: m.isLearner})
}

func (s *site) rename() error {
	m := s.pick(s.started())
	s.tell("restart %s with the name %[1]sx", m.name)
	stop(m)
	m.name += "x"
	return s.startAll()
}

func (s *site) move() error {
	m, host := s.pick(s.started()), s.newHost()
	s.tell("move %s to another address", m.name)
	if err := s.updateURL(m, s.peerURL(&member{host: host})); err != nil {
		return err
	}
	stop(m)
	m.host = host
	return s.startAll()
}

// keepOnly deletes all other members without telling the cluster.
func (s *site) keepOnly(kept ...*member) error {
	err := s.erase(s.filter(func(m *member) bool { return !slices.Contains(kept, m) })...)
	s.members = kept
	return err
}

// regrow brings half of the clusters that a recovery has reduced to one member back to three.
func (s *site) regrow() error {
	if len(s.members) > 1 || s.random.IntN(2) == 0 {
		return nil
	}
	return inOrder(s.addVoter, s.addVoter)
}

func (s *site) forceNewCluster() error {
	m := s.pick(s.voters())
	s.tell("restart %s alone with --force-new-cluster, and again without that flag", m.name)
	stop(s.members...)
	if err := errors.Join(s.keepOnly(m), s.startAll("--force-new-cluster")); err != nil {
		return fmt.Errorf("with --force-new-cluster: %w", err)
	}
	stop(m)
	return inOrder(func() error { return s.startAll() }, s.regrow)
}
