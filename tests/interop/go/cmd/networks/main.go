// Command networks runs the same life of a cluster with etcd and with kvctl, on an imperfect network.
//
// A plan (plan.go) is a network and a list of steps (steps.go). It is generated from a seed
// (generate.go), or is a named case (cases.go). After each step, every member is asked to write and
// to read (probe.go). Wherever etcd has served, kvctl must serve (trial.go).
package main

import (
	"flag"
	"fmt"
	"hash/crc32"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	caseNames = slices.Sorted(maps.Keys(cases))

	firstSeed = flag.Uint64("seed", defaultSeed(), "the first seed")
	seeds     = flag.Uint64("seeds", suite.Pick[uint64](1, 30), "the number of seeds")
	named     = flag.String("cases", "",
		"run these cases instead, separated by commas, or all: "+strings.Join(caseNames, ", "))
	attempts = flag.Int("attempts", suite.Pick(2, 1),
		"how often a network must fail, unless a write is lost; a stalled machine can cause a failure")
	jobs      = flag.Int("jobs", 4, "the number of networks that run at the same time")
	limit     = flag.Duration("limit", 90*time.Second, "the time for one life; all waits scale with it")
	onlyPrint = flag.Bool("print", false, "print the networks, and run nothing")
	verbose   = flag.Bool("v", false, "print each step, and keep all logs")

	etcd = []string{os.Getenv("ETCD_BIN")}
	// target is etcd if the suite compares etcd with itself.
	target, targetName = []string{os.Getenv("KVCTL_BIN"), "etcd"}, "kvctl"
)

// defaultSeed lets successive commits explore different networks in CI.
func defaultSeed() uint64 {
	if text := os.Getenv("CI_SEED"); text != "" {
		return suite.Pick(uint64(crc32.ChecksumIEEE([]byte(text))), 1)
	}
	return 1
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	plans := selectPlans()
	if *onlyPrint {
		for _, p := range plans {
			fmt.Printf("%s\n%s", p.flags, p)
		}
		return
	}
	if os.Getenv("INTEROP_TARGET") == "etcd" {
		target, targetName = etcd, "etcd"
	}
	if etcd[0] == "" || target[0] == "" {
		log.Fatal("error: ETCD_BIN or KVCTL_BIN is not set\nhint: run the suite with tests/interop/run")
	}
	if !summarize(runPlans(plans)) {
		os.Exit(1)
	}
}

// selectPlans returns the seeds and the cases, unless a flag or --quick selects only one kind.
func selectPlans() (plans []*plan) {
	var hasSeeds bool
	flag.Visit(func(f *flag.Flag) { hasSeeds = hasSeeds || strings.HasPrefix(f.Name, "seed") })
	names := strings.FieldsFunc(*named, func(r rune) bool { return r == ',' })
	if *named == "all" || *named == "" && !hasSeeds && suite.Pick(false, true) {
		names = caseNames
	}
	for _, name := range names {
		if cases[name] == nil {
			log.Fatalf("error: unknown case %s\nhint: -h lists the cases", name)
		}
		plans = append(plans, newCase(name))
	}
	for i := uint64(0); (*named == "" || hasSeeds) && i < *seeds; i++ {
		plans = append(plans, generate(*firstSeed+i))
	}
	return plans
}

func runPlans(plans []*plan) []*trial {
	trials, slots := make([]*trial, len(plans)), make(chan struct{}, max(*jobs, 1))
	var group sync.WaitGroup
	for i, p := range plans {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			trials[i] = runPlan(p)
		})
	}
	group.Wait()
	return trials
}

func runPlan(p *plan) *trial {
	for attempt := 1; ; attempt++ {
		t, err := runTrial(p)
		if err != nil {
			log.Fatalf("error: %s: %v", p.flags, err)
		}
		fmt.Print(t)
		if t.verdict != failed || t.hasLostWrite() || attempt >= *attempts {
			return t
		}
		summary.Printf("attempt %d has failed: %s", attempt, p.flags)
	}
}

// summarize reports whether the run has passed.
func summarize(trials []*trial) bool {
	counts := map[verdict]int{}
	var steps, completed int
	for _, t := range trials {
		counts[t.verdict]++
		steps, completed = steps+len(t.plan.steps), completed+len(t.control.completed())
	}
	summary.Printf("%d networks: %d passed, %d takeovers refused in time, %d failed, %d undecided",
		len(trials), counts[passed], counts[refused], counts[failed], counts[undecided])
	summary.Printf("etcd completed %d of %d steps", completed, steps)
	for _, t := range trials {
		if t.verdict == failed {
			summary.Printf("failed: %s", t.plan.flags)
		}
	}
	// A broken installation of etcd must not pass as a series of difficult networks.
	if counts[undecided] > max(1, len(trials)/2) {
		summary.Printf("etcd failed on most networks")
		return false
	}
	return counts[failed] == 0
}
