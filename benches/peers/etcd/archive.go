// This file measures a continuous backup of the store of capacity.go, and the way back from it.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"kvctl/interop/internal/process"
	"kvctl/interop/internal/procfs"
)

// archiveSection has the same store as the section capacity. Its files would not fit next to that.
func (c *capacity) archiveSection() *section {
	var rows []*row
	add := func(name, title string, measure func(*servers) (figures, error)) {
		rows = append(rows, &row{
			Name: "archive." + name, Title: title, withoutEtcd: true,
			measure: c.step(title, measure),
		})
	}
	add("idle", "idle", c.measureIdle)
	add("base", "first base", c.measureBase)
	add("extract", "extraction", measureExtraction)
	add("restore", "restore", measureRestore)
	cost := func(name, title string, valueBytes int) group {
		measure := func(s *servers) (figures, error) { return c.measureCost(s, valueBytes) }
		return group{startsOnce: true, rows: []*row{
			{Name: "archive.cost." + name, Title: title, withoutEtcd: true, measure: measure},
		}}
	}
	return &section{
		Name: "archive", Title: "Continuous backup",
		Notes: fmt.Sprintf(`The backup runs on the machine of the servers, and writes to their disk.
			The store has %s keys with %s, and %.3g GB of history. The cost is measured on an empty
			store with 64 callers, in loops that alternate between running with and without a
			backup. Memory is the peak anonymous memory of the command.`,
			thousands(c.keys), c.data.title, c.historyBytes/1e9),
		groups: []group{
			cost("100B", "puts of 100 bytes", 100), cost("4KiB", "puts of 4 KiB", 4<<10),
			{
				setup:      setup{members: *capacityServers, kvctl: c.kvctl, prepare: c.prepare},
				startsOnce: true, keepsCluster: true, rows: rows,
			},
		},
	}
}

func (s *servers) path(name string) string { return filepath.Join(s.cluster.Dir(), name) }

// peakMemory returns the peak anonymous memory of a process in MiB, once that has exited.
func peakMemory(p *process.Process) <-chan float64 {
	result := make(chan float64, 1)
	go func() {
		peak := 0.0
		for ; p.Running(); time.Sleep(20 * time.Millisecond) {
			_, anonymous := procfs.Memory(p.Pid())
			peak = max(peak, anonymous)
		}
		result <- peak / mebibyte
	}()
	return result
}

// startBackup starts a new archive, and returns when it has a base.
func (s *servers) startBackup() (*process.Process, <-chan float64, error) {
	log := s.path("backup.log")
	if err := errors.Join(os.RemoveAll(s.path("archive")), os.RemoveAll(log)); err != nil {
		return nil, nil, err
	}
	p, err := process.StartLogged(s.kvctlCommand("backup", "run", s.path("archive")), log)
	if err != nil {
		return nil, nil, err
	}
	s.cleanUp = append(s.cleanUp, p.Kill)
	peak := peakMemory(p)
	for start := time.Now(); !strings.Contains(procfs.Read(log), "wrote a base"); {
		if !p.Running() || time.Since(start) > operationLimit {
			return nil, nil, fmt.Errorf("the backup wrote no base: %s", procfs.Read(log))
		}
		time.Sleep(50 * time.Millisecond)
	}
	return p, peak, nil
}

// stopBackup fails if the backup has not kept up, or has warned of anything else.
func (s *servers) stopBackup(p *process.Process) error {
	err := p.Stop(time.Minute)
	if log := procfs.Read(s.path("backup.log")); strings.Contains(log, "warning") || !p.Wait().Success() {
		return fmt.Errorf("the backup has failed: %s", log)
	}
	return err
}

func (c *capacity) measureBase(s *servers) (figures, error) {
	var backup *process.Process
	var peak <-chan float64
	measured, err := c.during(s, func() (err error) {
		backup, peak, err = s.startBackup()
		return err
	})
	if err != nil {
		return measured, err
	}
	err = s.stopBackup(backup)
	measured["command_anonymous_mib"] = <-peak
	measured["archive_mib"] = allocatedBytes(s.path("archive"), "") / mebibyte
	return measured, err
}

// measureCommand runs a command that needs no server.
func (s *servers) measureCommand(arguments ...string) (figures, error) {
	start, log := time.Now(), s.path(arguments[1]+".log")
	p, err := process.StartLogged(s.kvctlCommand(arguments...), log)
	if err != nil {
		return nil, err
	}
	defer time.AfterFunc(operationLimit, p.Kill).Stop()
	peak := <-peakMemory(p)
	if !p.Wait().Success() {
		err = fmt.Errorf("kvctl %v: %s", arguments, procfs.Read(log))
	}
	return figures{"duration_s": time.Since(start).Seconds(), "command_anonymous_mib": peak}, err
}

func measureExtraction(s *servers) (figures, error) {
	return s.measureCommand("backup", "extract", s.path("archive"), s.path("extracted"))
}

func measureRestore(s *servers) (figures, error) {
	return s.measureCommand("snapshot", "restore", s.path("extracted"),
		"--id=s1", "--force", "--data", s.path("restored"))
}

func (c *capacity) measureCost(s *servers, valueBytes int) (figures, error) {
	puts := c.closed("put", 64, valueBytes)
	puts.seconds = c.periods(5).Seconds()
	loop := func() (float64, error) {
		_, measured, err := puts.sample(s)
		return measured["ops_per_s"], err
	}
	// The first loop fills the history.
	if _, err := loop(); err != nil {
		return nil, err
	}
	var rates, ratios, shares []float64
	for range c.Rounds {
		without, withoutErr := loop()
		backup, _, err := s.startBackup()
		if err = errors.Join(withoutErr, err); err != nil {
			return nil, err
		}
		backupFrom, serversFrom := backup.CPUTime(), s.cpuTime()
		with, err := loop()
		share := (backup.CPUTime() - backupFrom).Seconds() / (s.cpuTime() - serversFrom).Seconds()
		if err = errors.Join(err, s.stopBackup(backup)); err != nil {
			return nil, err
		}
		rates, ratios, shares = append(rates, without), append(ratios, with/without), append(shares, share)
	}
	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
	return figures{
		"ops_without_per_s": median(rates), "throughput_ratio": median(ratios),
		"throughput_min_ratio": slices.Min(ratios), "throughput_max_ratio": slices.Max(ratios),
		"backup_to_servers_cpu_ratio": median(shares),
	}, nil
}
