// Package procfs reads what Linux reports about processes and devices in /proc and /sys.
package procfs

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Read returns the content of a file, or nothing if it cannot be read.
func Read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// LineAfter returns the rest of the first line that starts with prefix.
func LineAfter(text, prefix string) string {
	for line := range strings.Lines(text) {
		if rest, found := strings.CutPrefix(line, prefix); found {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}

// NumberAfter parses the first word that LineAfter returns.
func NumberAfter(text, prefix string) (float64, bool) {
	word, _, _ := strings.Cut(LineAfter(text, prefix), " ")
	number, err := strconv.ParseFloat(word, 64)
	return number, err == nil
}

// Memory returns the resident bytes of a process, and those of them that no file backs.
func Memory(pid int) (resident, anonymous float64) {
	status := Read(fmt.Sprintf("/proc/%d/status", pid))
	resident, _ = NumberAfter(status, "VmRSS:")
	anonymous, _ = NumberAfter(status, "RssAnon:")
	return resident * 1024, anonymous * 1024
}

// Device returns MAJOR:MINOR of the file system that contains path.
func Device(path string) string {
	var stat syscall.Stat_t
	if syscall.Stat(path, &stat) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
}

// DeviceBytesWritten reads the counter of the block device that contains path. /proc/PID/io would
// overstate small writes, because it counts whole folios.
func DeviceBytesWritten(path string) (float64, error) {
	const sectorsWritten = 6
	fields := strings.Fields(Read("/sys/dev/block/" + Device(path) + "/stat"))
	if len(fields) <= sectorsWritten {
		return 0, fmt.Errorf("%s is not on a block device; choose another directory", path)
	}
	sectors, err := strconv.ParseFloat(fields[sectorsWritten], 64)
	return sectors * 512, err
}
