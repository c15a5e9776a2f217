// Command robustness runs the traffic of etcd's robustness tests against real servers under faults,
// and checks the history with etcd's model and validators.
//
// A run consists of short rounds, each with a new cluster, because the cost of a check grows quickly
// with the length of the history.
package main

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

const faultsPerRound = 4

var (
	duration = flag.Duration("duration", suite.Pick(0, 15*time.Minute),
		"start rounds for at least this long")
	repeat = flag.Int("repeat", 1, "inject each fault at least this often")
	seed   = flag.Uint64("seed", 1, "seed for the faults and settings; the traffic is always random")
	only   = flag.String("faults", "", "a regular expression that selects faults by name")
)

// counts holds the totals of a run by name.
type counts map[string]int

func (c counts) String() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprint(c[name], " ", name))
	}
	return strings.Join(parts, ", ")
}

func main() {
	flag.Parse()
	suite.Main(run)
}

func selectedFaults() ([]faults.Fault, error) {
	pattern, err := regexp.Compile(*only)
	if err != nil {
		return nil, fmt.Errorf("-faults: %w", err)
	}
	all := slices.Concat(faults.Basic, faults.OfDisks, faults.OfMembers)
	all = slices.DeleteFunc(all, func(f faults.Fault) bool { return !pattern.MatchString(f.Name) })
	if len(all) == 0 {
		return nil, errors.New("-faults matches no fault; tests/interop/README.md lists them")
	}
	return all, nil
}

func run(system cluster.System) error {
	selected, err := selectedFaults()
	if err != nil {
		return err
	}
	random := rand.New(rand.NewPCG(*seed, 0))
	start, totals, injected := time.Now(), counts{}, counts{}
	for pass := 0; pass == 0 || injected[selected[0].Name] < *repeat ||
		time.Since(start) < *duration; pass++ {
		queue := slices.Repeat(selected, max(1, faultsPerRound/len(selected)))
		random.Shuffle(len(queue), func(i, j int) { queue[i], queue[j] = queue[j], queue[i] })
		for chosen := range slices.Chunk(queue, faultsPerRound) {
			r := newRound(system, *seed+uint64(totals["rounds"]), chosen, random)
			totals["rounds"]++
			fmt.Printf("round %d: %v\n", totals["rounds"], r)
			if err := r.run(totals); err != nil {
				return fmt.Errorf("round %d (%v): %w", totals["rounds"], r, err)
			}
			for _, fault := range chosen {
				injected[fault.Name]++
			}
		}
	}
	summary.Printf("%s: %v, %v", system, time.Since(start).Round(time.Second), totals)
	summary.Printf("faults: %v", injected)
	required := []string{compactions, oldReads, notifications, snapshots, transfers}
	if system != cluster.Etcd {
		required = append(required, fileReads)
	}
	for _, name := range required {
		if totals[name] == 0 && *only == "" {
			return fmt.Errorf("the run is invalid, because it had no %s", name)
		}
	}
	return nil
}
