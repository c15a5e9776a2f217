// This file collects the results and writes them as JSON.

package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"kvctl/interop/internal/procfs"
)

type results struct {
	Started time.Time `json:"started"`
	Minutes float64   `json:"minutes"`
	// Complete is false while the run continues, and if it was interrupted.
	Complete bool       `json:"complete"`
	Quick    bool       `json:"quick"`
	Machine  machine    `json:"machine"`
	Systems  []system   `json:"systems"`
	Sizes    sizes      `json:"sizes"`
	Sections []*section `json:"sections"`
}

// resultsLock is held while a result is added.
var resultsLock sync.Mutex

func newResults(systems []system, z sizes, sections []*section, dir string) *results {
	for _, s := range sections {
		s.Notes = oneLine(s.Notes)
		for _, r := range s.Rows {
			r.Rounds, r.Errors = map[string][]figures{}, map[string][]string{}
		}
	}
	return &results{
		Started: time.Now().UTC(), Quick: *quick, Machine: describeMachine(dir),
		Systems: systems, Sizes: z, Sections: sections,
	}
}

// identify finds the version and the hash of the system's binary.
func (s *system) identify() (err error) {
	if s.binary, err = filepath.Abs(s.binary); err != nil {
		return err
	}
	program, err := os.ReadFile(s.binary)
	if err != nil {
		return err
	}
	s.SHA256 = fmt.Sprintf("%x", sha256.Sum256(program))
	if s.Name == baseline {
		return nil
	}
	version, err := exec.Command(s.binary, "--version").Output()
	s.Version = strings.Replace(procfs.LineAfter(string(version), ""), " Version:", "", 1)
	return err
}

// add records a measurement, which can have both figures and an error, and saves all results.
func (all *results) add(r *row, sys system, measured figures, err error) {
	resultsLock.Lock()
	defer resultsLock.Unlock()
	line := fmt.Sprintf("%-24s %-8s", r.Name, sys.Name)
	if measured != nil {
		r.Rounds[sys.Name] = append(r.Rounds[sys.Name], measured)
	}
	for _, name := range slices.Sorted(maps.Keys(measured)) {
		if measured[name] != 0 || name == "failed_writes" || name == "elections" {
			line += fmt.Sprintf(" %s=%.2f", name, measured[name])
		}
	}
	if err != nil {
		r.Errors[sys.Name] = append(r.Errors[sys.Name], oneLine(err.Error()))
		line += " FAILED: " + err.Error()
	}
	log.Print(line)
	if err := all.save(); err != nil {
		log.Print(err)
	}
}

// save replaces the output file atomically.
func (all *results) save() error {
	all.Minutes = time.Since(all.Started).Minutes()
	text, err := json.MarshalIndent(all, "", " ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(*output+".new", append(text, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(*output+".new", *output)
}

func (all *results) failures() error {
	var names []string
	for _, r := range allRows(all.Sections) {
		if len(r.Errors) > 0 {
			names = append(names, r.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("some rows failed; to repeat them, use --only %s", strings.Join(names, ","))
}
