// This file decides when each member runs `kvctl etcd --prepare`.

package main

import (
	"errors"
	"fmt"

	"kvctl/interop/internal/prepare"
)

type preparations struct {
	// position is the number of the latest event.
	position int
	// done has the slots of the members that are prepared.
	done    map[int]bool
	damaged int
	// failure counts only if etcd survives the rest of the life.
	failure error
}

// prepareDue prepares the members whose time has come. A quarter of the members is never prepared,
// and a quarter after the last event.
func (s *site) prepareDue() error {
	p := &s.preparations
	if !*prepare.Enabled || s.isCompared {
		return nil
	}
	for _, m := range s.started() {
		random := prepare.Random(s.life.choices, uint64(m.slot))
		kind, due := random.IntN(4), random.IntN(s.life.length+1)
		if kind == 1 {
			due = s.life.length + 1
		}
		if kind == 0 || p.position < due || p.done[m.slot] || m.process == nil {
			continue
		}
		s.tell("prepare %s", m.name)
		err := prepare.Run(s.flags(m))
		if err != nil && s.permittedCause(err.Error()) == "" {
			p.failure = errors.Join(p.failure, fmt.Errorf("the preparation of %s fails\n%w", m.name, err))
		}
		p.done[m.slot] = true
	}
	return nil
}

func (s *site) damagePreparations() error {
	var dirs []string
	for _, m := range s.started() {
		dirs = append(dirs, s.dataDir(m))
	}
	done, err := prepare.Damage(prepare.Random(s.life.choices, 0), dirs)
	for _, line := range done {
		s.tell("%s", line)
	}
	s.preparations.damaged = len(done)
	return err
}
