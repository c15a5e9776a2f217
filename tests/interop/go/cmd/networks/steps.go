// This file has the steps of which a life consists.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// A step is an action and then a probe of all running members.
type step struct {
	name string
	act  func(context.Context, *site) error
	// valueBytes is the size of the probe's values, if they are large.
	valueBytes int
	// isLong lets the step use the rest of the life's time.
	isLong     bool
	isTakeover bool
}

var bootstrap = step{name: "bootstrap", act: func(_ context.Context, s *site) error {
	members := s.members[:s.plan.size]
	for _, m := range members {
		m.initialFlags = []string{s.initialCluster(members)}
	}
	return s.start(members...)
}}

// takeOver replaces the program of one member after the other. Only the result is judged, so the
// rollout also continues after a member that does not become ready.
func takeOver(order ...int) step {
	act := func(ctx context.Context, s *site) error {
		s.program = s.successor
		for _, index := range order {
			m := s.members[index]
			m.stop()
			if err := s.start(m); err != nil {
				return err
			}
			ready, cancel := context.WithTimeout(ctx, *limit/30)
			_ = m.retry(ready, attemptTime, func(ctx context.Context) error {
				return s.writes.verify(ctx, m)
			})
			cancel()
		}
		return nil
	}
	var names []string
	for _, index := range order {
		names = append(names, memberName(index))
	}
	return step{name: fmt.Sprint("take over ", names), act: act, isTakeover: true}
}

// goBack is possible if a takeover was refused in time.
var goBack = step{name: "start etcd again", act: func(_ context.Context, s *site) error {
	members := s.running()
	for _, m := range members {
		m.kill()
	}
	s.program = etcd
	return s.start(members...)
}}

func writeValues(valueBytes int) step {
	return step{
		name: fmt.Sprintf("put %d kB through each", valueBytes/1000), valueBytes: valueBytes,
		act: func(context.Context, *site) error { return nil },
	}
}

func onMember(verb string, index int, act func(context.Context, *site, *member) error) step {
	return step{name: verb + " " + memberName(index), act: func(ctx context.Context, s *site) error {
		return act(ctx, s, s.members[index])
	}}
}

func stop(index int) step {
	return onMember("stop", index, func(_ context.Context, _ *site, m *member) error {
		m.stop()
		return nil
	})
}

func kill(index int) step {
	return onMember("kill", index, func(_ context.Context, _ *site, m *member) error {
		m.kill()
		return nil
	})
}

func start(index int) step {
	return onMember("start", index, func(_ context.Context, s *site, m *member) error {
		return s.start(m)
	})
}

// replace kills and removes a member, and adds one on another host.
func replace(index, spare int) step {
	return onMember("replace", index, func(ctx context.Context, s *site, old *member) error {
		old.kill()
		m := s.members[spare]
		if err := s.removeMember(ctx, s.peerURL(old)); err != nil {
			return err
		}
		if err := s.addMember(ctx, s.peerURL(m)); err != nil {
			return err
		}
		m.initialFlags = []string{
			s.initialCluster(append(s.running(), m)), "--initial-cluster-state=existing",
		}
		return s.start(m)
	})
}

// switchTLS switches peer TLS on or off for a member, with one restart.
func switchTLS(index int) step {
	return onMember("switch TLS of", index, func(ctx context.Context, s *site, m *member) error {
		oldURL := s.peerURL(m)
		m.isHTTPS, m.hasCertificate = !m.isHTTPS, !m.isHTTPS
		m.stop()
		if err := s.updateMember(ctx, oldURL, s.peerURL(m)); err != nil {
			return err
		}
		return s.start(m)
	})
}

// renewAfterExpiry renews the certificates for clients after those of the peers have expired.
var renewAfterExpiry = step{
	name: "renew after the expiry", isLong: true,
	act: func(_ context.Context, s *site) (err error) {
		time.Sleep(time.Until(s.certificates.peerExpiry.Add(time.Second)))
		for _, m := range s.members {
			err = errors.Join(err, s.certificates.renewServer(m.index))
		}
		// kvctl reloads its files within about a second, and etcd never reports that it has.
		time.Sleep(*limit / 18)
		return err
	},
}

// fill writes values through one member.
func fill(count, valueBytes int) step {
	act := func(ctx context.Context, s *site) error {
		const callers = 8
		errs := make([]error, callers)
		var group sync.WaitGroup
		for caller := range callers {
			group.Go(func() {
				for i := caller; i < count && errs[caller] == nil; i += callers {
					errs[caller] = s.write(ctx, s.serving()[0], valueBytes)
				}
			})
		}
		group.Wait()
		return cmp.Or(errs...)
	}
	return step{name: fmt.Sprintf("put %d times %d kB", count, valueBytes/1000), act: act}
}

// burst sends puts to the leader at the same time, and does not retry them. They may be too much
// for the request timeout, but must not cause an election.
func burst(count, valueBytes int) step {
	act := func(ctx context.Context, s *site) error {
		leader, term, err := s.leader(ctx)
		if err != nil {
			return err
		}
		before := len(s.writes.acknowledged)
		var group sync.WaitGroup
		for range count {
			group.Go(func() { _ = s.writes.put(ctx, leader, s.writes.next(valueBytes)) })
		}
		group.Wait()
		if len(s.writes.acknowledged) > before {
			s.feats = append(s.feats, "a large put")
		}
		// This write follows the large ones, so the links are idle when it is acknowledged.
		if err := s.write(ctx, leader, 1); err != nil {
			return err
		}
		if _, after, err := s.leader(ctx); err == nil && after == term {
			s.feats = append(s.feats, "no election")
		}
		return nil
	}
	name := fmt.Sprintf("put %d times %d kB at once", count, valueBytes/1000)
	return step{name: name, act: act, isLong: true}
}
