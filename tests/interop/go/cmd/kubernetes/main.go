// Command kubernetes tests kube-apiserver and kube-controller-manager on three servers of each
// target, with and without the watch cache. With -kubeadm it tests the certificates of kubeadm.
// With -scenario it tests kubeadm's static Pods, or the migration from etcd, on three nodes,
// a restore from a continuous backup, the quota of a prefix, partitions, or the load of a large
// cluster.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"kvctl/interop/internal/cluster"
	shared "kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

// pauseLimit is the longest write pause that kvctl may cause when its leader is killed.
const pauseLimit = 500 * time.Millisecond

var (
	binDir  = flag.String("bin", "", "directory of kube-apiserver and kube-controller-manager")
	quick   = flag.Bool("quick", false, "use fewer objects, and do not limit the write pause")
	kubeadm = flag.Bool("kubeadm", false, "use mutual TLS with kubeadm's certificates")

	scenario = flag.String("scenario", "", "backup, quota, load, partition, or manifest or migration (see kubernetes/nodes.sh)")
	ballast  = flag.Int("ballast-mb", 0, "megabytes of other keys for the migration")
	seed     = flag.Uint64("seed", 1, "seed for -prepare; 0 prepares all members, and damages nothing")
	kubelet  = flag.String("kubelet", "", "run the static Pods of the node with this directory")
	kwokDir  = flag.String("kwok", "", "directory of kwok and its stages, for the scenario load")
)

// suite is the state that the checks of one control plane share.
type suite struct {
	*controlPlane
	// oldRevision is an early revision, which the API server's compaction must remove.
	oldRevision string
	// leaderPause is the longest write pause after a leader was killed.
	leaderPause time.Duration
}

type check struct {
	name string
	run  func(*suite) error
}

// A variant is one control plane on a cluster of its own.
type variant struct {
	name       string
	store      cluster.Options
	watchCache bool
	// prepare runs before Kubernetes starts.
	prepare func(*suite) error
	checks  []check
}

// The checks run in this order. Compaction is late so that the other checks fill its interval.
var checks = []check{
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
	switch {
	case *kubelet != "":
		runKubelet(*kubelet)
	case *scenario == "manifest":
		shared.Main(func(system cluster.System) error {
			return runSite(string(system), system, manifestChecks)
		})
	case *scenario == "migration":
		if err := runSite("etcd to kvctl and back", cluster.Etcd, migrationChecks); err != nil {
			log.Fatal(err)
		}
	case *scenario == "backup" || *scenario == "quota":
		chosen := map[string]variant{"backup": backupVariant, "quota": quotaVariant}[*scenario]
		result, err := chosen.run(cluster.Kvctl)
		summary.Printf("%s: %s", chosen.name, result)
		if err != nil {
			log.Fatal(err)
		}
	case *scenario == "load":
		shared.Main(func(system cluster.System) error {
			_, err := loadVariant.run(system)
			return err
		})
	case *scenario == "partition":
		shared.Main(runPartitions)
	case *scenario != "":
		log.Fatalf("unknown scenario %q", *scenario)
	default:
		runVariants()
	}
}

func runVariants() {
	variants := []variant{
		{name: "--watch-cache=true", watchCache: true, checks: checks},
		{name: "--watch-cache=false", checks: checks},
	}
	if *kubeadm {
		variants = kubeadmVariants
	}
	code := 0
	report := func(label string, test func() (string, error)) {
		fmt.Println("--", label)
		result, err := test()
		if err != nil {
			fmt.Println("FAIL", err)
			code = 1
		}
		summary.Printf("%s: %s", label, result)
	}
	for _, system := range cluster.Targets() {
		for _, v := range variants {
			report(fmt.Sprintf("%s, %s", system, v.name), func() (string, error) { return v.run(system) })
		}
		if *kubeadm {
			report(fmt.Sprint(system, ", client as a peer"), func() (string, error) {
				return clientAsPeer(system)
			})
		}
	}
	os.Exit(code)
}

func (v variant) run(system cluster.System) (result string, err error) {
	v.store.System, v.store.ClientCompaction = system, true
	store, err := cluster.Start(v.store)
	if err != nil {
		return "the store did not start", err
	}
	defer func() { store.Close(err != nil) }()
	s := &suite{controlPlane: &controlPlane{store: store}}
	defer s.stop()
	if v.prepare != nil {
		if err := v.prepare(s); err != nil {
			return "the store could not be prepared", err
		}
	}
	if err := s.start(v.watchCache); err != nil {
		return "Kubernetes did not start", err
	}
	for _, check := range v.checks {
		start := time.Now()
		if err := check.run(s); err != nil {
			return "failed: " + check.name, fmt.Errorf("%s: %w", check.name, err)
		}
		fmt.Printf("PASS %s (%.1f s)\n", check.name, time.Since(start).Seconds())
	}
	result = fmt.Sprintf("%d checks passed, write pause %d ms",
		len(v.checks), s.leaderPause.Milliseconds())
	if system == cluster.Kvctl && !*quick && !*kubeadm && s.leaderPause >= pauseLimit {
		return result, fmt.Errorf("writes paused for %v (limit %v)", s.leaderPause, pauseLimit)
	}
	if system != cluster.Kvctl && *scenario == "partition" {
		// With etcd, so many requests fail that the controller manager may lose its lease.
		return result, nil
	}
	return result, s.exited()
}
