// Command kubernetes tests kube-apiserver and kube-controller-manager on three servers of each
// target, with and without the watch cache.
package main

import (
	"flag"
	"fmt"
	"os"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/summary"
)

// pauseLimit is the longest write pause that kvctl may cause when its leader is killed.
const pauseLimit = 500 * time.Millisecond

var (
	binDir = flag.String("bin", "", "directory of kube-apiserver and kube-controller-manager")
	quick  = flag.Bool("quick", false, "use fewer objects, and do not limit the write pause")
)

// suite is the state that the checks of one control plane share.
type suite struct {
	*controlPlane
	// oldRevision is an early revision, which the API server's compaction must remove.
	oldRevision string
	// leaderPause is the longest write pause after a leader was killed.
	leaderPause time.Duration
}

// The checks run in this order. Compaction is late so that the other checks fill its interval.
var checks = []struct {
	name string
	run  func(*suite) error
}{
	{"a list at an earlier revision", (*suite).earlierRevision},
	{"a Deployment gets its Pods", (*suite).deployment},
	{"a 1 MiB Secret", (*suite).largeSecret},
	{"a custom resource", (*suite).customResource},
	{"an Event expires", (*suite).eventExpiry},
	{"a list in pages", (*suite).pagination},
	{"a watch while each server is killed", (*suite).failover},
	{"the Deployment scales afterwards", (*suite).scale},
	{"compaction", (*suite).compaction},
}

func main() {
	flag.Parse()
	code := 0
	for _, system := range cluster.Targets() {
		for _, watchCache := range []bool{true, false} {
			label := fmt.Sprintf("%s, --watch-cache=%t", system, watchCache)
			fmt.Println("--", label)
			result, err := run(system, watchCache)
			if err != nil {
				fmt.Println("FAIL", err)
				code = 1
			}
			summary.Printf("%s: %s", label, result)
		}
	}
	os.Exit(code)
}

func run(system cluster.System, watchCache bool) (result string, err error) {
	store, err := cluster.Start(cluster.Options{System: system, ClientCompaction: true})
	if err != nil {
		return "the store did not start", err
	}
	defer func() { store.Close(err != nil) }()
	s := &suite{controlPlane: &controlPlane{store: store}}
	defer s.stop()
	if err := s.start(watchCache); err != nil {
		return "Kubernetes did not start", err
	}
	for _, check := range checks {
		start := time.Now()
		if err := check.run(s); err != nil {
			return "failed: " + check.name, fmt.Errorf("%s: %w", check.name, err)
		}
		fmt.Printf("PASS %s (%.1f s)\n", check.name, time.Since(start).Seconds())
	}
	result = fmt.Sprintf("%d checks passed, write pause %d ms",
		len(checks), s.leaderPause.Milliseconds())
	if system == cluster.Kvctl && !*quick && s.leaderPause >= pauseLimit {
		return result, fmt.Errorf("writes paused for %v (limit %v)", s.leaderPause, pauseLimit)
	}
	return result, s.exited()
}
