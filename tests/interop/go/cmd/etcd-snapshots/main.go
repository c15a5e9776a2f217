// Command etcd-snapshots runs random workloads on etcd, restores etcd's snapshots with kvctl, and
// compares keys, leases, users and permissions on both sides.
//
// With -takeover, kvctl takes over etcd's data directory instead, and etcd restores its backup.
// With -generate, it only writes a large snapshot for benches/etcd-snapshot.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
	"kvctl/interop/internal/state"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	oldEtcd    = flag.String("old-etcd", "", "the program of etcd 3.4")
	firstSeed  = flag.Uint64("seed", 1, "the first seed")
	seeds      = flag.Uint64("seeds", suite.Pick[uint64](3, 12), "the number of seeds per etcd")
	operations = flag.Int("operations", suite.Pick(600, 3000), "the operations per workload")
	generate   = flag.String("generate", "", "only write a snapshot like Kubernetes' to this file")
	size       = flag.Int64("size", 2_000_000_000, "the size of that snapshot in bytes")
)

// A release is a version of etcd.
type release struct {
	name, program string
	// batchFlag sets how many versions a compaction removes before it pauses.
	batchFlag string
}

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run() error {
	if *generate != "" {
		return generateSnapshot(*generate, *size)
	}
	if *etcds != "" {
		return runTakeovers()
	}
	if *oldEtcd == "" {
		return fmt.Errorf("-old-etcd is not set: run the suite with tests/interop/run")
	}
	for _, r := range []release{
		{"3.4", *oldEtcd, "--experimental-compaction-batch-limit"},
		{"3.7", os.Getenv("ETCD_BIN"), "--compaction-batch-limit"},
	} {
		var total counts
		for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
			if err := migrate(r, seed, &total); err != nil {
				return fmt.Errorf("etcd %s, -seed %d: %w", r.name, seed, err)
			}
		}
		summary.Printf("etcd %s: %d snapshots; %d keys, %d leases, %d logins and %d access checks equal",
			r.name, *seeds, total.keys, total.leases, total.logins, total.checks)
	}
	return nil
}

// migrate runs one workload, restores its snapshot, and compares the two stores.
func migrate(r release, seed uint64, total *counts) error {
	end := ending(seed % uint64(endings))
	options := cluster.Options{System: cluster.Etcd, Members: 1, Binary: r.program, NoFsync: true}
	if end == duringCompaction {
		options.EtcdFlags = []string{r.batchFlag + "=1"}
	}
	return suite.WithCluster(options, func(c *cluster.Cluster) error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		w := newWorkload(ctx, seed, end)
		etcd, err := w.run(c.Endpoints()[0], *operations)
		if err != nil {
			return fmt.Errorf("workload: %w", err)
		}
		defer etcd.Close()
		file := filepath.Join(c.Dir(), "snapshot.db")
		if err := state.Save(ctx, etcd, file); err != nil {
			return err
		}
		if end == duringCompaction {
			if err := checkUnfinishedCompaction(file); err != nil {
				return err
			}
		}
		server, revision, err := restore(c, file, seed%2 == 0)
		if err != nil {
			return err
		}
		defer server.Kill()
		return w.compare(c.Endpoints()[0], c.Host()+":2379", revision, total)
	})
}

// checkUnfinishedCompaction relies on the workload having compacted only once.
func checkUnfinishedCompaction(path string) error {
	data, err := os.ReadFile(path)
	has := func(key string) bool { return bytes.Contains(data, []byte(key)) }
	if err == nil && (!has("scheduledCompactRev") || has("finishedCompactRev")) {
		return fmt.Errorf("the snapshot was not taken during the compaction")
	}
	return err
}

// restore starts kvctl from a snapshot with the command that the restore prints. It returns the
// revision that kvctl has read in the snapshot.
func restore(c *cluster.Cluster, file string, etcdFlags bool) (*process.Process, int64, error) {
	kvctl, data, peer := os.Getenv("KVCTL_BIN"), filepath.Join(c.Dir(), "restored"), c.Host()+":2380"
	options, http := []string{"--id", "m", "--data", data, "--addr", peer}, " --http "+c.Host()+":2379"
	if etcdFlags {
		options, http = []string{"--data-dir", data, "--name", "m", "--initial-cluster", "m=http://" + peer}, ""
		options = append(options, "--bump-revision", "1000", "--mark-compacted")
	}
	command := exec.Command(kvctl, append([]string{"snapshot", "restore", file, "-o", "json"}, options...)...)
	command.Dir, command.Stderr = c.Dir(), os.Stderr
	output, err := command.Output()
	if err != nil {
		return nil, 0, fmt.Errorf("kvctl snapshot restore: %w", err)
	}
	var report struct {
		Start    string
		Revision int64 `json:"saved_revision"`
		Warnings []any
	}
	if err := json.Unmarshal(output, &report); err != nil {
		return nil, 0, err
	}
	if len(report.Warnings) > 0 {
		return nil, 0, fmt.Errorf("unexpected warnings: %v", report.Warnings)
	}
	command = exec.Command("sh", "-c", `exec "$0"`+strings.TrimPrefix(report.Start, "kvctl")+http, kvctl)
	command.Dir = c.Dir()
	server, err := process.StartLogged(command, filepath.Join(c.Dir(), "kvctl.log"))
	return server, report.Revision, err
}
