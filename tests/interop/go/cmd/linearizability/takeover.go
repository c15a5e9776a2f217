// This file replaces the members of etcd with kvctl while the workload runs.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	etcds = flag.String("takeover", "",
		"take over clusters of these programs of etcd, separated by commas, instead of the faults")
	takeovers = flag.Uint64("takeovers", suite.Pick[uint64](4, 100), "the number of takeovers")
	earlier   = flag.String("earlier", "",
		"an earlier release of kvctl, which replaces about half of the members and is then upgraded")
)

// rollout replaces one member after another, and counts what it does.
type rollout struct {
	random                            *rand.Rand
	stops, kills, returns, kvctlKills int
	// runsEarlier has the members of the current cluster that run the earlier release.
	runsEarlier                              map[int]bool
	earlyUpgrades, lateUpgrades, mixedRounds int
}

func runTakeovers() error {
	programs, r, acknowledged := strings.Split(*etcds, ","), rollout{}, 0
	var pauses []time.Duration
	for round := *seed; round < *seed+*takeovers; round++ {
		r.random, r.runsEarlier = rand.New(rand.NewPCG(round, 0)), map[int]bool{}
		options := cluster.Options{
			System: cluster.Etcd, Binary: programs[round%uint64(len(programs))],
			Members: []int{3, 5}[r.random.IntN(2)],
			// The logs then have snapshots, and entries that the databases lack.
			EtcdFlags: []string{"--snapshot-count=100", "--backend-batch-interval=1s"},
		}
		err := suite.WithCluster(options, func(c *cluster.Cluster) error {
			plan := prepare.PlanFor(round, c)
			recorded, _, err := record(c, func() error { return r.run(c, options.Binary, plan) })
			if err != nil {
				return err
			}
			pause, count := recorded.longestPause()
			pauses, acknowledged = append(pauses, pause), acknowledged+count
			fmt.Printf("seed %d, %d members: %s, writes paused for %.1f s\n",
				round, c.Size(), recorded.counts(), pause.Seconds())
			return recorded.check(filepath.Join(c.Dir(), "history.html"))
		})
		if err != nil {
			return fmt.Errorf("%s, -seed %d: %w", options.Binary, round, err)
		}
	}
	slices.Sort(pauses)
	summary.Printf("%d linearizable takeovers, %d writes; etcd stopped %d and killed %d times, "+
		"%d returns to etcd, kvctl killed %d times; median pause %.1f s, longest %.1f s",
		len(pauses), acknowledged, r.stops, r.kills, r.returns, r.kvctlKills,
		pauses[len(pauses)/2].Seconds(), pauses[len(pauses)-1].Seconds())
	if *earlier != "" {
		summary.Printf("%d takeovers ended with both releases; %d members were upgraded during "+
			"a rollout, and %d after it", r.mixedRounds, r.earlyUpgrades, r.lateUpgrades)
	}
	return nil
}

func (r *rollout) sleep(longest time.Duration) {
	time.Sleep(time.Duration(r.random.Int64N(int64(longest))))
}

func (r *rollout) run(c *cluster.Cluster, etcd string, plan *prepare.Plan) error {
	before, err := describeMembers(c, 0)
	if err != nil {
		return err
	}
	order := r.random.Perm(c.Size())
	r.sleep(time.Second)
	if err := plan.Reach(prepare.Early); err != nil {
		return err
	}
	r.sleep(time.Second)
	if err := plan.Reach(prepare.Late); err != nil {
		return err
	}
	if r.random.IntN(4) == 0 {
		// Until a majority runs kvctl, a member is healthy by its relay, and can return to etcd.
		r.returns++
		err := errors.Join(r.replace(c, order[0]), c.WaitHealthy(order[0]), c.Replace(order[0], etcd))
		if err = errors.Join(err, c.WaitHealthy()); err != nil {
			return err
		}
	}
	if r.random.IntN(4) == 0 {
		// The power fails everywhere.
		for i := range c.Size() {
			c.Kill(i)
		}
	}
	for _, i := range order {
		if err := r.replace(c, i); err != nil {
			return err
		}
		// A short delay ends the new process, or an earlier one, somewhere in the takeover.
		for r.random.IntN(2) == 0 {
			r.sleep(300 * time.Millisecond)
			r.kvctlKills++
			if err := r.restart(c, order[r.random.IntN(slices.Index(order, i)+1)]); err != nil {
				return err
			}
		}
		r.sleep(700 * time.Millisecond)
	}
	if err := c.WaitHealthy(); err != nil {
		return err
	}
	if err := r.upgradeAll(c, order); err != nil {
		return err
	}
	return expectMembers(c, before)
}

// restart kills kvctl on a member and starts it again. It may upgrade the earlier release.
func (r *rollout) restart(c *cluster.Cluster, i int) error {
	if r.runsEarlier[i] && r.random.IntN(3) == 0 {
		r.earlyUpgrades++
		delete(r.runsEarlier, i)
		return c.TakeOver(i)
	}
	return c.Restart(i)
}

func (r *rollout) upgradeAll(c *cluster.Cluster, order []int) error {
	if count := len(r.runsEarlier); count > 0 && count < c.Size() {
		r.mixedRounds++
	}
	for _, i := range order {
		if !r.runsEarlier[i] {
			continue
		}
		r.lateUpgrades++
		if err := errors.Join(c.TakeOver(i), c.WaitHealthy()); err != nil {
			return err
		}
	}
	return nil
}

func (r *rollout) replace(c *cluster.Cluster, i int) error {
	if r.random.IntN(2) == 0 && c.Running(i) {
		r.stops++
		// etcd waits several seconds for its watchers, so it is usually killed while it stops.
		if err := syscall.Kill(c.Pid(i), syscall.SIGTERM); err != nil {
			return err
		}
		r.sleep(time.Second)
	} else {
		r.kills++
	}
	delete(r.runsEarlier, i)
	if *earlier != "" && r.random.IntN(2) == 0 {
		r.runsEarlier[i] = true
		return c.Replace(i, *earlier, "etcd")
	}
	return c.TakeOver(i)
}

// describeMembers returns the cluster's ID and its members, as member i reports them.
func describeMembers(c *cluster.Cluster, i int) (text string, err error) {
	err = c.AsRoot(i, 10*time.Second, func(ctx context.Context, conn *grpc.ClientConn) error {
		list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
		text = fmt.Sprintf("%x", list.GetHeader().GetClusterId())
		for _, m := range list.GetMembers() {
			text += fmt.Sprintf(", %x %s %s", m.ID, m.Name, m.PeerURLs)
			if slices.Contains(m.ClientURLs, c.URLs()[i]) && m.ID != list.Header.MemberId {
				return fmt.Errorf("%s responds with the ID %x", m.Name, list.Header.MemberId)
			}
		}
		return err
	})
	return text, err
}

func expectMembers(c *cluster.Cluster, want string) error {
	for i := range c.Size() {
		_, err := os.Stat(filepath.Join(c.DataDir(i), "member/kvctl/identity"))
		got, listErr := describeMembers(c, i)
		if err := errors.Join(err, listErr); err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("the cluster was %s, and is %s", want, got)
		}
	}
	return nil
}

// longestPause returns the longest time between two acknowledged writes, and their number.
func (h history) longestPause() (longest time.Duration, count int) {
	var times []int64
	for _, op := range h.operations {
		if op.wrote && !op.unknown {
			times = append(times, op.returned)
		}
	}
	slices.Sort(times)
	for i := 1; i < len(times); i++ {
		longest = max(longest, time.Duration(times[i]-times[i-1]))
	}
	return longest, len(times)
}
