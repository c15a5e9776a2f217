package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	pass = "PASS"
	fail = "FAIL"
	skip = "SKIP"
)

// results maps the names of tests and subtests to their outcomes.
type results map[string]string

var resultLine = regexp.MustCompile(`(?m)^ *--- (PASS|FAIL|SKIP): (\S+) \(`)

// parse reads the output of a test program that ran with -test.v. A test without an outcome has
// failed. So have all tests if the process failed although none of them did.
func parse(output string, tests []string, exit error) results {
	run := results{}
	for _, test := range tests {
		run[test] = fail
	}
	for _, match := range resultLine.FindAllStringSubmatch(output, -1) {
		run[match[2]] = match[1]
	}
	if exit != nil && run.count(topLevel, fail) == 0 {
		for _, test := range tests {
			run[test] = fail
		}
	}
	return run
}

func subtest(name string) bool  { return strings.Contains(name, "/") }
func topLevel(name string) bool { return !subtest(name) }

func (r results) count(selected func(string) bool, outcome string) (n int) {
	for name := range r {
		if selected(name) && r[name] == outcome {
			n++
		}
	}
	return n
}

func (r results) String() string {
	counts := func(selected func(string) bool) string {
		return fmt.Sprintf("%d passed, %d failed, %d skipped",
			r.count(selected, pass), r.count(selected, fail), r.count(selected, skip))
	}
	return fmt.Sprintf("%s (subtests: %s)", counts(topLevel), counts(subtest))
}

// judge returns the reasons why the suite fails. With one run, no test may fail. With two, every
// test that passes in the first run, the control, must pass in the second.
func judge(runs []results) (problems []string) {
	first := runs[0]
	if first.count(topLevel, pass) == 0 {
		problems = append(problems, "no test passed")
	}
	for _, name := range slices.Sorted(maps.Keys(first)) {
		switch {
		case len(runs) == 1 && first[name] == fail:
			problems = append(problems, "failed: "+name)
		case len(runs) == 2 && first[name] == pass && runs[1][name] != pass:
			problems = append(problems, "passes on etcd but not on kvctl: "+name)
		}
	}
	return problems
}

// excerpt returns the last lines that the failed tests printed.
func excerpt(output string, run results) string {
	var lines []string
	selected := true
	for line := range strings.SplitSeq(output, "\n") {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == "===" {
			// A test without an outcome was running when the process crashed.
			selected = run[fields[2]] != pass && run[fields[2]] != skip
		}
		// The tests do not close their clients, which keep dialing the servers of earlier tests.
		if selected && !resultLine.MatchString(line) && !strings.Contains(line, "createTransport") {
			lines = append(lines, fmt.Sprintf("    %.300s\n", line))
		}
	}
	return strings.Join(lines[max(0, len(lines)-60):], "")
}
