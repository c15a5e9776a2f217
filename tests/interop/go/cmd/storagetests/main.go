// Command storagetests runs a compiled Go test program of Kubernetes against each target and
// counts the results.
//
// With -jobs 1, one process runs all tests in their usual order. Otherwise each top-level test
// runs in its own process, because the tests change global feature gates.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
	"kvctl/interop/internal/summary"
)

func main() {
	log.SetFlags(0)
	pattern := flag.String("run", ".", "regular expression that selects top-level tests")
	jobs := flag.Int("jobs", 8, "number of tests that run at the same time")
	if flag.Parse(); flag.NArg() != 1 || *jobs < 1 {
		log.Fatal("usage: storagetests [-run PATTERN] [-jobs N] TEST_PROGRAM")
	}
	program := flag.Arg(0)
	tests, err := list(program, *pattern)
	if err != nil {
		log.Fatal("error: ", err)
	}
	logs, err := os.MkdirTemp("", "interop-storage-")
	if err != nil {
		log.Fatal("error: ", err)
	}
	var runs []results
	failures := 0
	for _, system := range cluster.Targets() {
		run := runAll(program, system, tests, *jobs, logs)
		summary.Printf("%s: %s", system, run)
		runs = append(runs, run)
		failures += run.count(topLevel, fail)
	}
	if failures == 0 {
		os.RemoveAll(logs)
	}
	if problems := judge(runs); len(problems) > 0 {
		log.Fatal(strings.Join(problems, "\n"))
	}
}

func list(program, pattern string) ([]string, error) {
	output, err := exec.Command(program, "-test.list", pattern).Output()
	if err != nil {
		return nil, fmt.Errorf("could not list the tests that match %q: %w", pattern, err)
	}
	tests := slices.DeleteFunc(strings.Fields(string(output)), func(name string) bool {
		return !strings.HasPrefix(name, "Test")
	})
	if len(tests) == 0 {
		return nil, fmt.Errorf("no test matches %q", pattern)
	}
	// TestWatch takes longer than any other test, so it must not wait for a free slot.
	if i := slices.Index(tests, "TestWatch"); i >= 0 {
		tests[0], tests[i] = tests[i], tests[0]
	}
	return tests, nil
}

func runAll(program string, system cluster.System, tests []string, jobs int, logs string) results {
	groupSize := 1
	if jobs == 1 {
		groupSize = len(tests)
	}
	all := results{}
	var lock sync.Mutex
	var running sync.WaitGroup
	slots := make(chan struct{}, jobs)
	for group := range slices.Chunk(tests, groupSize) {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			path := filepath.Join(logs, fmt.Sprintf("%s-%s.log", system, group[0]))
			output, err := runProcess(program, system, group, path)
			for retry := 1; retry <= 4 && missedDeadline(group, output); retry++ {
				fmt.Println("RETRY", system, group[0], "missed its 100 ms deadline")
				os.Remove(path)
				output, err = runProcess(program, system, group, path)
			}
			run := parse(output, group, err)
			lock.Lock()
			defer lock.Unlock()
			maps.Copy(all, run)
			for _, test := range group {
				fmt.Println(run[test], system, test)
			}
			if run.count(topLevel, fail) > 0 {
				fmt.Printf("%s    %v; see %s\n", excerpt(output, run), err, path)
			}
		})
	}
	running.Wait()
	return all
}

// missedDeadline detects the failure of TestCompact that a busy machine causes with either store:
// the test allows 100 ms for each compaction, including the first connection.
func missedDeadline(tests []string, output string) bool {
	return slices.Equal(tests, []string{"TestCompact"}) && strings.Contains(output, ": No waiters")
}

// runProcess returns the output of the tests, and an error unless the process exits with code 0.
func runProcess(program string, system cluster.System, tests []string, log string) (string, error) {
	command := exec.Command(program, "-test.v", "-test.timeout=15m",
		"-test.run=^("+strings.Join(tests, "|")+")$")
	command.Env = append(os.Environ(), "INTEROP_TARGET="+string(system))
	child, err := process.StartLogged(command, log)
	if err != nil {
		return "", err
	}
	state := child.Wait()
	output, err := os.ReadFile(log)
	if !state.Success() {
		err = errors.New(state.String())
	}
	return string(output), err
}
