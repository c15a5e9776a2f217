// This file reads what Linux knows about the machine and its processes.

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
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
	memoryKiB, _ := numberAfter(read("/proc/meminfo"), "MemTotal:")
	loadAverage, _ := numberAfter(read("/proc/loadavg"), "")
	_, cpu, _ := strings.Cut(lineAfter(read("/proc/cpuinfo"), "model name"), ": ")
	m := machine{
		CPU: cpu, Cores: runtime.NumCPU(), MemoryGiB: memoryKiB / (1 << 20),
		Kernel: strings.TrimSpace(read("/proc/sys/kernel/osrelease")), LoadAverage: loadAverage,
	}
	for line := range strings.Lines(read("/proc/self/mountinfo")) {
		if mount, source, _ := strings.Cut(line, " - "); strings.Fields(mount)[2] == device(dir) {
			m.FileSystem = strings.Fields(source)[0]
		}
	}
	return m
}

// read returns the content of a file, or nothing if it cannot be read.
func read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// lineAfter returns the rest of the first line that starts with prefix.
func lineAfter(text, prefix string) string {
	for line := range strings.Lines(text) {
		if rest, found := strings.CutPrefix(line, prefix); found {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}

func numberAfter(text, prefix string) (float64, bool) {
	word, _, _ := strings.Cut(lineAfter(text, prefix), " ")
	number, err := strconv.ParseFloat(word, 64)
	return number, err == nil
}

// mainThreadTime returns the CPU time of the first thread of a process, or 0 if it is unknown.
func mainThreadTime(pid int) time.Duration {
	nanoseconds, _ := numberAfter(read(fmt.Sprintf("/proc/%d/task/%[1]d/schedstat", pid)), "")
	return time.Duration(nanoseconds)
}

// memory returns the resident bytes of a process, and those of them that no file backs.
func memory(pid int) (resident, anonymous float64) {
	status := read(fmt.Sprintf("/proc/%d/status", pid))
	resident, _ = numberAfter(status, "VmRSS:")
	anonymous, _ = numberAfter(status, "RssAnon:")
	return resident * 1024, anonymous * 1024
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

// device returns MAJOR:MINOR of the file system that contains path.
func device(path string) string {
	var stat syscall.Stat_t
	if syscall.Stat(path, &stat) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
}

// deviceBytesWritten reads the counter of the block device that contains path. /proc/PID/io would
// overstate small writes, because it counts whole folios.
func deviceBytesWritten(path string) (float64, error) {
	const sectorsWritten = 6
	fields := strings.Fields(read("/sys/dev/block/" + device(path) + "/stat"))
	if len(fields) <= sectorsWritten {
		return 0, fmt.Errorf("%s is not on a block device; choose another --dir", path)
	}
	sectors, err := strconv.ParseFloat(fields[sectorsWritten], 64)
	return sectors * 512, err
}
