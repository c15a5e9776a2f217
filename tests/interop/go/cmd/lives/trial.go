// This file runs one life: first on etcd, and then with each system on a copy of its directories.
// The copies have the same peer URLs, so the two systems run one after the other.

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"

	"kvctl/interop/internal/process"
	"kvctl/interop/internal/state"
)

// refusalsMax allows for one refusal for each permitted cause.
const refusalsMax = 3

// A result has at most one of discarded and failure.
type result struct {
	life  *life
	story []string
	// discarded is a failure of etcd itself.
	discarded, failure error
	// refusals has the cause of each permitted refusal.
	refusals          []string
	prepared, damaged int
	// dir has the logs and the stopped directories, unless the life has passed.
	dir string
}

// observations are what one system shows after the replacement, and after the further events.
type observations struct{ replaced, continued *description }

func runLife(l *life) (*result, error) {
	s, err := newSite(l)
	if err != nil {
		return nil, err
	}
	defer s.reservation.Close()
	r := &result{life: l}
	if r.discarded = s.live(); r.discarded == nil {
		s.judge(r)
	}
	kill(s.members...)
	r.story, r.prepared, r.damaged = s.story, len(s.preparations.done), s.preparations.damaged
	if r.failure == nil && (r.discarded == nil || !*verbose) {
		return r, os.RemoveAll(s.dir)
	}
	r.dir = s.dir
	// Each running member has preallocated 128 MB, whereas the copies are sparse.
	return r, errors.Join(os.RemoveAll(s.path("live")),
		os.WriteFile(s.path("life"), []byte(r.report()), 0o600))
}

// phase gives the next steps their own source, so that both systems make the same choices.
func (s *site) phase(number uint64) { s.random = rand.New(rand.NewPCG(s.life.choices, number)) }

// live runs the life on etcd, and leaves all members stopped.
func (s *site) live() error {
	s.preparations.done = map[int]bool{}
	if err := inOrder(s.bootstrap, s.prepareDue); err != nil {
		return err
	}
	for _, e := range s.life.before {
		s.preparations.position = e.number
		if err := inOrder(func() error { return s.apply(e) }, s.prepareDue); err != nil {
			return err
		}
	}
	s.preparations.position = s.life.length + 1
	s.phase(1)
	if err := inOrder(s.prepareDue, s.end); err != nil {
		return err
	}
	s.halt(s.members...)
	return s.damagePreparations()
}

func (s *site) bootstrap() error {
	s.phase(0)
	s.tell("bootstrap etcd %s: size %d, features %v",
		s.release().version, s.life.size(), s.life.features)
	for range s.life.size() {
		s.members = append(s.members, s.newMember())
	}
	for _, m := range s.members {
		m.initialFlags = []string{s.initialCluster()}
	}
	steps := []func() error{func() error { return s.startAll() }, s.awaitClusterVersion}
	if s.life.has(auth) {
		steps = append(steps, s.enableAuth)
	}
	if s.life.has(largeValues) {
		steps = append(steps, s.writeLargeValues)
	}
	return inOrder(append(steps, func() error { return s.write(30) })...)
}

func (s *site) end() error {
	switch {
	case s.life.has(freshRestore):
		return s.restoreAny()
	case s.life.has(laggingMember) && len(s.voters()) >= 3:
		m := s.pick(s.started())
		s.tell("stop %s, and write 10 times", m.name)
		s.halt(m)
		return s.write(10)
	default:
		return nil
	}
}

// halt stops members for their replacement.
func (s *site) halt(members ...*member) {
	if s.life.has(killed) {
		kill(members...)
	} else {
		stop(members...)
	}
}

// judge runs the control and then kvctl. After a permitted refusal, it runs the remedy, and starts
// again from the result.
func (s *site) judge(r *result) {
	s.isCompared = true
	for {
		stopped, told := s.model.clone(), len(s.story)
		var want observations
		if r.discarded = s.saveDirectories(); r.discarded != nil {
			return
		}
		if err := s.continueWith(nil, &want); err != nil {
			r.discarded = fmt.Errorf("with etcd in place of kvctl: %w", err)
			return
		}
		kill(s.members...)
		s.model, s.story = stopped, s.story[:told]
		if r.discarded = copyDirectory(s.path("stopped"), s.path("live")); r.discarded != nil {
			return
		}
		err := s.continueWith(successor(s.release()), &want)
		exit, hasExited := errors.AsType[*exitError](err)
		if control, isEtcd := errors.AsType[*controlError](err); isEtcd {
			r.discarded = control
			return
		}
		if !hasExited || s.permittedCause(exit.output) == "" || len(r.refusals) == refusalsMax {
			if err == nil {
				err = s.returnToEtcd(want.continued)
			}
			r.failure = errors.Join(s.preparations.failure, err)
			return
		}
		r.refusals = append(r.refusals, s.permittedCause(exit.output))
		s.tell("%s refuses because of %s", exit.name, s.permittedCause(exit.output))
		if r.failure = s.runRemedy(exit.output); r.failure != nil {
			return
		}
		s.halt(s.members...)
	}
}

// saveDirectories copies the stopped members, each with a file that has one flag per line.
func (s *site) saveDirectories() error {
	err := copyDirectory(s.path("live"), s.path("stopped"))
	for _, m := range s.started() {
		flags := []byte(strings.Join(s.flags(m), "\n") + "\n")
		err = errors.Join(err, os.WriteFile(s.path(fmt.Sprintf("m%d.flags", m.slot)), flags, 0o600))
	}
	return err
}

func copyDirectory(from, to string) error {
	return errors.Join(os.RemoveAll(to), process.Run("cp", "-a", "--sparse=always", from, to))
}

// A controlError is a failure of etcd before kvctl has started.
type controlError struct{ error }

// continueWith replaces the members with a program, or with etcd again if it is nil, and applies
// the further events. It fills in the observations that are missing, and compares the others.
func (s *site) continueWith(program []string, o *observations) (err error) {
	s.phase(2)
	if err := s.rollOut(program); err != nil {
		return err
	}
	if len(s.v2Keys) > 0 && program != nil && isTargetKvctl {
		return errors.New("the takeover has dropped keys of the v2 API")
	}
	// NOSPACE ends with a takeover, whereas etcd needs a disarm.
	if program == nil || !isTargetKvctl {
		if err := s.disarm(); err != nil {
			return err
		}
	}
	s.tell("compare")
	if o.replaced, err = s.describeAll(o.replaced, nil); err != nil {
		return fmt.Errorf("after the takeover, %w", err)
	}
	s.phase(4)
	s.tell("write 10 times")
	steps := []func() error{func() error { return s.write(10) }}
	for _, e := range s.life.after {
		steps = append(steps, func() error { return s.apply(e) })
	}
	if err := inOrder(steps...); err != nil {
		return fmt.Errorf("in the further events, %w", err)
	}
	s.tell("compare")
	if o.continued, err = s.describeAll(o.continued, o.replaced); err != nil {
		return fmt.Errorf("after the further events, %w", err)
	}
	return nil
}

// rollOut starts with all members stopped, and ends when all of them serve with the program.
func (s *site) rollOut(program []string) error {
	isCold := s.life.has(coldStart) || s.life.has(freshRestore)
	if !isCold {
		s.successor = nil
		if err := s.startAll(); err != nil {
			return &controlError{err}
		}
	}
	s.successor = program
	system := "etcd"
	if program != nil && isTargetKvctl {
		system = "kvctl"
	}
	members, voters, replaced := s.started(), len(s.voters()), 0
	s.random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	for i, m := range members {
		s.halt(m)
		if s.life.has(tornLog) && !s.life.has(freshRestore) && (i == 0 || s.random.IntN(2) == 0) {
			if err := s.tearLog(m); err != nil {
				return &controlError{err}
			}
		}
		if !m.isLearner {
			replaced++
		}
		s.tell("start %s on %s (%d of %d voters)", system, m.name, replaced, voters)
		if err := s.start(m); err != nil {
			return err
		}
		// Neither system has a quorum while exactly half of the voters run kvctl.
		if isCold || 2*replaced == voters {
			continue
		}
		// A relay would need a certificate, which etcd would take for the login of the client.
		s.isPlaintextClosed = s.life.has(auth) && s.life.has(clientCertificates)
		err := s.await(m)
		s.isPlaintextClosed = false
		if err != nil {
			return fmt.Errorf("during the rollout, %w", err)
		}
	}
	if err := s.await(members...); err != nil {
		return fmt.Errorf("during the rollout, %w", err)
	}
	return nil
}

// returnToEtcd restores a backup of kvctl, and requires that etcd serves the same data from it.
func (s *site) returnToEtcd(want *description) error {
	s.phase(3)
	s.tell("go back to etcd %s", s.release().version)
	var got description
	err := inOrder(s.saveBackup,
		func() error { kill(s.members...); s.successor = nil; return s.restoreVoters() },
		func() error { return s.startAll() },
		func() error { return s.describeData(s.pick(s.members), &got) },
		func() error { return state.Equal(got.data, want.data) })
	if err != nil {
		return fmt.Errorf("after the return to etcd, %w", err)
	}
	return nil
}
