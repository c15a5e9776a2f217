// This file runs a plan with both systems, each on a new network, and compares the lives.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
)

type verdict string

const (
	passed verdict = "PASS"
	// refused means that the takeover did not succeed, and that etcd has served again afterwards.
	refused verdict = "REFUSED"
	failed  verdict = "FAIL"
	// undecided means that etcd is no judge, because it has failed itself.
	undecided verdict = "UNDECIDED"
)

type trial struct {
	plan *plan
	// dir has the logs. It is empty if they have been deleted.
	dir string
	// target is nil if etcd did not bootstrap. repeated is a second life of etcd, after a failure.
	control, target, repeated *life
	verdict                   verdict
}

func runTrial(p *plan) (t *trial, err error) {
	t = &trial{plan: p}
	if t.dir, err = os.MkdirTemp("", "interop-networks-"); err != nil {
		return nil, err
	}
	if t.verdict, err = t.judge(); err != nil || t.verdict == failed || *verbose {
		return t, err
	}
	err, t.dir = os.RemoveAll(t.dir), ""
	return t, err
}

func (t *trial) live(name string, program []string, run func(*site) *life) (*life, error) {
	s, err := newSite(t.plan, filepath.Join(t.dir, name), program)
	if err != nil {
		return nil, err
	}
	l := run(s)
	return l, s.close()
}

func (t *trial) judge() (_ verdict, err error) {
	steps := t.plan.steps
	t.control, err = t.live("control", etcd, func(s *site) *life { return s.observe(steps) })
	switch {
	case err != nil:
		return "", err
	case t.plan.isCase && (t.control.last().problem != nil || !t.control.endsWithAll(t.plan)):
		return failed, nil
	case len(t.control.completed()) == 0:
		return undecided, nil
	}
	t.target, err = t.live("target", target, func(s *site) *life { return s.require(t.control) })
	if err != nil {
		return "", err
	}
	last, count := t.target.last(), len(t.target.outcomes)
	switch {
	case last.problem == nil:
		return passed, nil
	case t.target.wayBack != nil && t.target.wayBack.problem == nil:
		return refused, nil
	case t.plan.isCase, t.hasLostWrite():
		return failed, nil
	case t.plan.isTakeover && count == 1:
		return undecided, nil // The cluster still ran etcd.
	}
	// On a marginal network, etcd may have been lucky, for example in its elections.
	t.repeated, err = t.live("repeated", etcd, func(s *site) *life { return s.observe(steps[:count]) })
	if err != nil {
		return "", err
	}
	isAchieved := func(feat string) bool { return slices.Contains(t.repeated.last().feats, feat) }
	if len(t.repeated.completed()) == count && slices.ContainsFunc(last.missing, isAchieved) {
		return failed, nil
	}
	return undecided, nil
}

func (t *trial) hasLostWrite() bool {
	return t.target != nil && (errors.Is(t.target.last().problem, errLost) ||
		t.target.wayBack != nil && errors.Is(t.target.wayBack.problem, errLost))
}

// endsWithAll reports whether all members of a case serve after the last step.
func (l *life) endsWithAll(p *plan) bool {
	for i := range p.size {
		if !slices.Contains(l.last().feats, memberName(i)) {
			return false
		}
	}
	return true
}

// String reports the network, the members that have served after each step, and the problems.
func (t *trial) String() string {
	var text, problems strings.Builder
	fmt.Fprintf(&text, "%s tests/interop/suites/networks %s\n%s", t.verdict, t.plan.flags, t.plan)
	explain := func(system, step string, o outcome) {
		if o.problem != nil {
			lines := strings.ReplaceAll(o.problem.Error(), "\n", "\n    ")
			fmt.Fprintf(&problems, "  %s, after the step %q:\n    %s\n", system, step, lines)
		}
	}
	table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	systems := []string{"etcd", targetName, "etcd again"}
	for i, next := range t.plan.steps[:len(t.control.outcomes)] {
		fmt.Fprint(table, "  ", next.name)
		for j, l := range []*life{t.control, t.target, t.repeated} {
			if l != nil && i < len(l.outcomes) {
				fmt.Fprintf(table, "\t%s: %s", systems[j], l.outcomes[i])
				explain(systems[j], next.name, l.outcomes[i])
			}
		}
		fmt.Fprintln(table)
	}
	table.Flush()
	if t.target != nil && t.target.wayBack != nil {
		fmt.Fprintf(&text, "  %s: %s\n", goBack.name, t.target.wayBack)
		explain("etcd", goBack.name, *t.target.wayBack)
	}
	if t.dir != "" {
		fmt.Fprintf(&problems, "  the logs are in %s\n", t.dir)
	}
	return text.String() + problems.String()
}
