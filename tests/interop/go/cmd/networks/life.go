// This file runs the steps of a plan with one system.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const smallValueBytes = 100

// An outcome is the result of one step.
type outcome struct {
	// feats has the names of the members that serve, and what else the step has achieved.
	feats []string
	// missing has the feats that were required and not achieved.
	missing  []string
	duration time.Duration
	// problem explains what is missing. It can also be an action that failed, or a lost write.
	problem error
}

func (o outcome) String() string {
	feats := cmp.Or(strings.Join(o.feats, ", "), "none")
	return fmt.Sprintf("%s (%.0f s)", feats, o.duration.Seconds())
}

// A life has the outcomes of the steps that were run. It ends at the first one with a problem.
type life struct {
	outcomes []outcome
	// wayBack is the outcome of goBack, if a takeover had a problem.
	wayBack *outcome
}

func (l *life) last() outcome { return l.outcomes[len(l.outcomes)-1] }

// completed returns the outcomes without a problem.
func (l *life) completed() []outcome {
	if l.last().problem != nil {
		return l.outcomes[:len(l.outcomes)-1]
	}
	return l.outcomes
}

// observe runs steps with etcd. On a generated network it gets less time than the target, so that
// what it only just achieves is not required.
func (s *site) observe(steps []step) *life {
	total, patience := *limit*2/3, *limit/6
	if s.plan.isCase {
		total, patience = *limit, *limit/2
	}
	ctx, cancel := context.WithTimeout(context.Background(), total)
	defer cancel()
	l := &life{}
	for _, next := range steps {
		before := s.serving()
		o := s.run(ctx, next, patience, nil)
		// What etcd does after it has lost a member to the network or to a slow machine is chance.
		for _, m := range before {
			if o.problem == nil && m.process != nil && !m.serves {
				o.problem = fmt.Errorf("%s no longer serves%s", m.name, s.lastOutput(m))
			}
		}
		if l.outcomes = append(l.outcomes, o); o.problem != nil {
			break
		}
	}
	return l
}

// require runs the steps that etcd has completed, and requires etcd's feats.
func (s *site) require(control *life) *life {
	ctx, cancel := context.WithTimeout(context.Background(), *limit)
	defer cancel()
	l := &life{}
	for i, want := range control.completed() {
		l.outcomes = append(l.outcomes, s.run(ctx, s.plan.steps[i], *limit/2, want.feats))
		if problem := l.last().problem; problem != nil {
			if s.plan.steps[i].isTakeover && !errors.Is(problem, errLost) {
				l.wayBack = new(s.run(context.Background(), goBack, *limit/2, want.feats))
			}
			break
		}
	}
	return l
}

// run runs one step. Without required feats, it waits for the members that have served before or
// have just started, and one that serves is enough.
func (s *site) run(ctx context.Context, next step, patience time.Duration, required []string,
) (o outcome) {
	if next.isLong {
		patience = *limit
	}
	start := time.Now()
	defer func() {
		if o.duration = time.Since(start); *verbose {
			fmt.Printf("%s %s: %s: %s\n", time.Now().UTC().Format(time.TimeOnly), s.dir, next.name, o)
		}
	}()
	s.feats = nil
	acting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := next.act(acting, s); err != nil {
		return outcome{missing: required, problem: err}
	}
	awaited := s.filter(func(m *member) bool {
		return slices.Contains(required, m.name) || required == nil && (m.serves || m.isNew)
	})
	probing, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	problems := s.probe(probing, cmp.Or(next.valueBytes, smallValueBytes), awaited)
	for _, m := range s.serving() {
		o.feats = append(o.feats, m.name)
	}
	o.feats = append(o.feats, s.feats...)
	o.missing = slices.DeleteFunc(slices.Clone(required), func(feat string) bool {
		return slices.Contains(o.feats, feat)
	})
	if len(o.missing) > 0 {
		o.problem = fmt.Errorf("missing: %s", strings.Join(o.missing, ", "))
	}
	for _, m := range s.members {
		err := problems[m]
		isRelevant := len(s.serving()) == 0 || slices.Contains(o.missing, m.name)
		if err != nil && (isRelevant || errors.Is(err, errLost)) {
			o.problem = errors.Join(o.problem, fmt.Errorf("%s: %w%s", m.name, err, s.lastOutput(m)))
		}
	}
	return o
}
