// This file has the measurements.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"math"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"kvctl/interop/internal/network"
)

// putRate lets each caller send its next put when the previous one has returned.
func putRate(c *cluster, callers, valueBytes int) ([]figure, error) {
	r, err := c.runLoad(settings{"pipeline": callers, "value-bytes": valueBytes})
	name := fmt.Sprintf("%d callers put %d kB: MB/s", callers, valueBytes/1000)
	return []figure{
		{name, r.Ops / r.Seconds * float64(valueBytes) / 1e6},
		{"  p99 in ms", r.P99Micros / 1000},
		{"  failed puts", r.Failed},
	}, err
}

// join fills the store, and overwrites it at a fixed rate: first while a learner joins, and then
// without it. The time of a learner that does not catch up is infinite.
func join(c *cluster) ([]figure, error) {
	const valueBytes = 100_000
	keys, rate := scaled(10_000), scaled(200)
	if err := c.fill(keys, valueBytes); err != nil {
		return nil, err
	}
	writes := settings{
		"keys": keys, "value-bytes": valueBytes, "rate": rate, "pipeline": min(keys, 10*rate),
	}
	elapsed, during, err := c.joinUnder(writes, rate)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(c.removeLearner(), c.findLeader()); err != nil {
		return nil, err
	}
	// These writes come last, because they would add to the history that the learner receives.
	without, err := c.runLoad(writes)
	name := fmt.Sprintf("a learner joins %d MB under %g MB/s: seconds",
		keys*valueBytes/1e6, float64(rate*valueBytes)/1e6)
	return []figure{
		{name, elapsed},
		{"  p99 of writes in ms, without the join", without.P99Micros / 1000},
		{"  p99 of writes in ms, during the join", during.P99Micros / 1000},
		{"  during / without", during.P99Micros / without.P99Micros},
		{"  failed puts", without.Failed + during.Failed},
	}, err
}

// fill removes the delay meanwhile, because its time is not measured.
func (c *cluster) fill(keys, valueBytes int) error {
	c.setLinks(network.Link{})
	defer c.separate()
	_, err := c.runLoad(settings{
		"operation": "fill", "keys": keys, "value-bytes": valueBytes, "pipeline": min(keys, 16),
	})
	return errors.Join(err, c.findLeader())
}

// joinUnder returns the seconds from the start of the learner until it is less than a second of
// writes behind the leader, and the report of the writes in that time.
func (c *cluster) joinUnder(writes settings, rate int) (seconds float64, _ report, _ error) {
	longer := maps.Clone(writes)
	longer["seconds"] = (*joinLimit + time.Minute).Seconds()
	l, err := c.startLoad(longer)
	if err != nil {
		return 0, report{}, err
	}
	defer l.Kill()
	time.Sleep(*warmUp)
	if err := c.addLearner(); err != nil {
		return 0, report{}, err
	}
	start := time.Now()
	err = retry(*joinLimit, func(ctx context.Context) error { return c.checkLag(ctx, int64(rate)) })
	if seconds = time.Since(start).Seconds(); err != nil {
		log.Printf("the learner of %s has not caught up: %v", c.program[0], err)
		seconds = math.Inf(1)
	}
	if err := l.Signal(syscall.SIGUSR1); err != nil {
		return 0, report{}, err
	}
	r, err := l.report()
	return seconds, r, err
}

func (c *cluster) addLearner() error {
	err := retry(time.Minute, func(ctx context.Context) error {
		_, err := c.clients[c.leader].MemberAddAsLearner(ctx, []string{peerURL(learner)})
		if errors.Is(err, rpctypes.ErrPeerURLExist) {
			return nil // An earlier attempt has taken effect.
		}
		return err
	})
	// The learner exits if it gets the members from a voter that has not applied the change.
	for _, client := range c.clients[:voters] {
		err = errors.Join(err, retry(time.Minute, func(ctx context.Context) error {
			_, err := client.MemberList(ctx)
			return err
		}))
	}
	if err != nil {
		return fmt.Errorf("could not add the learner: %w", err)
	}
	return c.start(voters+1, "existing")
}

func (c *cluster) removeLearner() error {
	c.processes[learner].Kill()
	return retry(time.Minute, func(ctx context.Context) error {
		list, err := c.clients[c.leader].MemberList(ctx)
		if err != nil {
			return err
		}
		for _, member := range list.Members {
			if member.IsLearner {
				_, err = c.clients[c.leader].MemberRemove(ctx, member.ID)
			}
		}
		return err
	})
}

func (c *cluster) checkLag(ctx context.Context, revisionsMax int64) error {
	behind, err := c.status(ctx, learner)
	if err != nil {
		return err
	}
	ahead, err := c.status(ctx, c.leader)
	if err != nil {
		return err
	}
	if lag := ahead.Header.Revision - behind.Header.Revision; lag > revisionsMax {
		return fmt.Errorf("it is %d revisions behind", lag)
	}
	return nil
}
