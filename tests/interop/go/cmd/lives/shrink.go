// This file reports a failing life, and reduces it to the parts that cause the failure.

package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"kvctl/interop/internal/prepare"
)

func (r *result) report() string {
	flags, err := r.life.flags(), r.failure
	if *prepare.Enabled {
		flags += " -prepare"
	}
	if err == nil {
		err = r.discarded
	}
	text := fmt.Sprintf("etcd %s, %s\n%s\nerror: %s\n", r.life.last().version, flags,
		strings.Join(r.story, "\n"), strings.ReplaceAll(err.Error(), "\n", "\n    "))
	if r.dir != "" {
		text += "the logs, flags and stopped directories are in " + r.dir + "\n"
	}
	return text
}

// particular matches the words that differ between two runs: paths, names, addresses and numbers.
var particular = regexp.MustCompile(`\S*[0-9/]\S*`)

// symptom returns the start of a failure without its particulars. Only the output of a server that
// has exited is stable, so other failures are reduced to their first line.
func symptom(err error) string {
	lines := strings.Split(particular.ReplaceAllString(err.Error(), "_"), "\n")
	count := 1
	if strings.HasSuffix(lines[0], "has exited:") {
		count = min(3, len(lines))
	}
	return fmt.Sprintf("%.170s", strings.Join(strings.Fields(strings.Join(lines[:count], " ")), " "))
}

// shrink leaves out ever smaller groups of events and features, as long as the symptom stays.
func shrink(failed *result) (*result, error) {
	for size := (len(failed.life.parts()) + 1) / 2; ; size = (size + 1) / 2 {
		for group := range slices.Chunk(failed.life.parts(), max(size, 1)) {
			smaller := failed.life.recipe
			smaller.without = slices.Concat(smaller.without, group)
			r, err := runLife(newLife(smaller, releases))
			if err != nil {
				return nil, err
			}
			if r.failure != nil && symptom(r.failure) == symptom(failed.failure) {
				failed, r = r, failed
			}
			if err := os.RemoveAll(r.dir); err != nil {
				return nil, err
			}
		}
		if size <= 1 {
			return failed, nil
		}
	}
}
