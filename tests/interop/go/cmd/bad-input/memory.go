package main

import (
	"fmt"
	"os"
	"strings"

	"kvctl/interop/internal/cluster"
)

// memory returns a field of /proc/PID/status for each member, in MiB.
func memory(c *cluster.Cluster, field string) (sizes []int, err error) {
	for i := range c.Size() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.Pid(i)))
		if err != nil {
			return nil, fmt.Errorf("s%d has exited: %w", i+1, err)
		}
		_, rest, _ := strings.Cut(string(status), field+":")
		var kibibytes int
		if _, err := fmt.Sscan(rest, &kibibytes); err != nil {
			return nil, fmt.Errorf("s%d has no %s: %w", i+1, field, err)
		}
		sizes = append(sizes, kibibytes>>10)
	}
	return sizes, nil
}

// resetPeakMemory sets each member's VmHWM to its resident memory, which it returns.
func resetPeakMemory(c *cluster.Cluster) ([]int, error) {
	for i := range c.Size() {
		path := fmt.Sprintf("/proc/%d/clear_refs", c.Pid(i))
		if err := os.WriteFile(path, []byte("5"), 0); err != nil {
			return nil, fmt.Errorf("could not reset the peak memory of s%d: %w", i+1, err)
		}
	}
	return memory(c, "VmRSS")
}
