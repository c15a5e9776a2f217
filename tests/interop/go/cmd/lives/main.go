// Command lives generates the lives of etcd clusters from seeds, and lets kvctl take them over.
//
// A life is a release of etcd, the features of a cluster, and a list of events (life.go). etcd is
// the control: if it restarts on the directories that the life leaves, kvctl must take them over,
// and must then behave like etcd (trial.go). The exceptions are in remedy.go.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

// drawsMax limits how many lives a seed draws until etcd survives one.
const drawsMax = 8

var (
	firstSeed    = flag.Uint64("seed", 1, "the first seed")
	seeds        = flag.Uint64("seeds", suite.Pick[uint64](7, 60), "the number of seeds")
	only         = flag.String("only", "", "run these lives instead: SEED[.DRAW], separated by commas")
	without      = flag.String("without", "", "leave out these features and events, separated by commas")
	shouldShrink = flag.Bool("shrink", false, "reduce each failing life to the parts that it needs to fail")
	jobs         = flag.Int("jobs", 3, "the number of lives that run at the same time")
	timeout      = flag.Duration("timeout", time.Minute, "the longest wait for a member or a request")
	verbose      = flag.Bool("v", false, "print each step, and keep the logs of discarded lives")

	// releases is in ascending order, and starts with etcd 3.4.
	releases []release
	// isTargetKvctl is false if the suite compares etcd with itself.
	isTargetKvctl = os.Getenv("INTEROP_TARGET") != "etcd"
)

// successor returns the command that replaces a release.
func successor(r release) []string {
	if isTargetKvctl {
		return []string{os.Getenv("KVCTL_BIN"), "etcd"}
	}
	return []string{r.etcd}
}

func main() {
	log.SetFlags(0)
	flag.Func("release", "VERSION,ETCD,ETCDUTL: a release and its programs", func(text string) error {
		fields := strings.Split(text, ",")
		if len(fields) != 3 {
			return errors.New("expected three fields")
		}
		releases = append(releases, release{fields[0], fields[1], fields[2]})
		return nil
	})
	flag.Parse()
	if len(releases) == 0 || successor(releases[0])[0] == "" {
		log.Fatal("error: -release or KVCTL_BIN is not set\nhint: run the suite with tests/interop/run")
	}
	selected, err := selectLives()
	if err != nil {
		log.Fatal("error: -only: ", err)
	}
	if !summarize(runSeeds(selected), len(selected)) {
		os.Exit(1)
	}
}

func isComma(r rune) bool { return r == ',' }

func selectLives() (selected []recipe, err error) {
	left := strings.FieldsFunc(*without, isComma)
	for _, text := range strings.FieldsFunc(*only, isComma) {
		seedText, drawText, _ := strings.Cut(text, ".")
		seed, err1 := strconv.ParseUint(seedText, 10, 64)
		draw, err2 := strconv.ParseUint(cmp.Or(drawText, "0"), 10, 64)
		if err := cmp.Or(err1, err2); err != nil {
			return nil, err
		}
		selected = append(selected, recipe{seed, draw, left})
	}
	for i := uint64(0); *only == "" && i < *seeds; i++ {
		selected = append(selected, recipe{*firstSeed + i, 0, left})
	}
	return selected, nil
}

// runSeeds returns the results in the order of the seeds.
func runSeeds(selected []recipe) []*result {
	results, slots := make([][]*result, len(selected)), make(chan struct{}, max(*jobs, 1))
	var group sync.WaitGroup
	for i, first := range selected {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			var err error
			if results[i], err = runSeed(first); err != nil {
				log.Fatalf("error: seed %d: %v", first.seed, err)
			}
		})
	}
	group.Wait()
	return slices.Concat(results...)
}

// runSeed draws lives until etcd survives one.
func runSeed(first recipe) (results []*result, err error) {
	for next := first; next.draw < first.draw+drawsMax; next.draw++ {
		start := time.Now()
		r, err := runLife(newLife(next, releases))
		if err != nil {
			return nil, err
		}
		if r.discarded != nil {
			fmt.Print("DISCARD ", r.report())
			results = append(results, r)
			continue
		}
		if r.failure == nil {
			fmt.Printf("PASS etcd %s, life %s, refusals %q (%.0f s)\n",
				r.life.last().version, next.name(), r.refusals, time.Since(start).Seconds())
			return append(results, r), nil
		}
		fmt.Print("FAIL ", r.report())
		if *shouldShrink {
			if r, err = shrink(r); err != nil {
				return nil, err
			}
			fmt.Print("SHRUNK ", r.report())
		}
		return append(results, r), nil
	}
	return results, nil
}

// summarize reports whether the run has passed.
func summarize(results []*result, seeds int) bool {
	versions, refusals, symptoms := map[string]int{}, map[string]int{}, map[string][]string{}
	var judged, discarded, refused, prepared, damaged int
	var failed []string
	for _, r := range results {
		if r.discarded != nil {
			discarded++
			continue
		}
		judged, prepared, damaged = judged+1, prepared+r.prepared, damaged+r.damaged
		versions[r.life.last().version]++
		for _, cause := range r.refusals {
			refusals[cause]++
			refused++
		}
		if r.failure != nil {
			line := fmt.Sprintf("etcd %s, %s", r.life.last().version, r.life.flags())
			symptoms[symptom(r.failure)] = append(symptoms[symptom(r.failure)], line)
			failed = append(failed, r.life.name())
		}
	}
	for _, text := range slices.Sorted(maps.Keys(symptoms)) {
		fmt.Printf("FAILED %s\n    %s\n", text, strings.Join(symptoms[text], "\n    "))
	}
	var perRelease, perCause []string
	for _, r := range releases {
		perRelease = append(perRelease, fmt.Sprintf("%s: %d", r.version, versions[r.version]))
	}
	for _, cause := range slices.Sorted(maps.Keys(refusals)) {
		perCause = append(perCause, fmt.Sprintf(", %d for %s", refusals[cause], cause))
	}
	summary.Printf("%d lives (%s), %d failed; %d more discarded because etcd failed",
		judged, strings.Join(perRelease, ", "), len(failed), discarded)
	summary.Printf("%d refusals with a remedy%s", refused, strings.Join(perCause, ""))
	if *prepare.Enabled {
		summary.Printf("%d preparations, %d damaged", prepared, damaged)
	}
	if len(failed) > 0 {
		summary.Printf("to repeat the failures: -only %s", strings.Join(failed, ","))
	}
	// A broken installation of etcd must not pass as a series of discarded lives.
	if judged < seeds {
		summary.Printf("etcd survived none of the %d lives of %d seeds", drawsMax, seeds-judged)
	}
	return len(failed) == 0 && judged == seeds
}
