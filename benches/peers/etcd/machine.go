// This file reads what Linux knows about the machine and its processes.

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"kvctl/interop/internal/procfs"
)

type machine struct {
	CPU        string  `json:"cpu"`
	Cores      int     `json:"cores"`
	MemoryGiB  float64 `json:"memory_gib"`
	Kernel     string  `json:"kernel"`
	FileSystem string  `json:"file_system"`
	// LoadAverage shows whether the machine was idle before the run.
	LoadAverage float64 `json:"load_average"`
}

func describeMachine(dir string) machine {
	memoryKiB, _ := procfs.NumberAfter(procfs.Read("/proc/meminfo"), "MemTotal:")
	loadAverage, _ := procfs.NumberAfter(procfs.Read("/proc/loadavg"), "")
	_, cpu, _ := strings.Cut(procfs.LineAfter(procfs.Read("/proc/cpuinfo"), "model name"), ": ")
	m := machine{
		CPU: cpu, Cores: runtime.NumCPU(), MemoryGiB: memoryKiB / (1 << 20),
		Kernel: strings.TrimSpace(procfs.Read("/proc/sys/kernel/osrelease")), LoadAverage: loadAverage,
	}
	for line := range strings.Lines(procfs.Read("/proc/self/mountinfo")) {
		if mount, source, _ := strings.Cut(line, " - "); strings.Fields(mount)[2] == procfs.Device(dir) {
			m.FileSystem = strings.Fields(source)[0]
		}
	}
	return m
}

// mainThreadTime returns the CPU time of the first thread of a process, or 0 if it is unknown.
func mainThreadTime(pid int) time.Duration {
	nanoseconds, _ := procfs.NumberAfter(procfs.Read(fmt.Sprintf("/proc/%d/task/%[1]d/schedstat", pid)), "")
	return time.Duration(nanoseconds)
}

// allocatedBytes adds up the blocks below dir, without those in the directory except. It skips
// files that are deleted meanwhile.
func allocatedBytes(dir, except string) (total float64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if path == except {
			return fs.SkipDir
		}
		var stat syscall.Stat_t
		if syscall.Lstat(path, &stat) == nil {
			total += float64(stat.Blocks) * 512
		}
		return nil
	})
	return total
}

// evict removes the files below dir from the page cache. It skips files that are deleted meanwhile.
func evict(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		file, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		defer file.Close()
		// The kernel evicts only clean pages.
		return errors.Join(file.Sync(), unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
	})
}
