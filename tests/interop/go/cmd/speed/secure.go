// The mode -secure compares each system with itself: with TLS and a login, and in plaintext.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

// ratioMin is the part of its plaintext throughput that kvctl must keep.
const ratioMin = 0.8

// The user is not root, so that its permissions are looked up.
const (
	user     = "bench"
	password = "bench-password"
)

// A load is one operation through one client.
type load struct {
	client, operation string
	measure           func(*cluster.Cluster, workload) (sample, error)
}

func compareWithPlaintext(system cluster.System) error {
	loads := []load{{"Go client", "put", measure}, {"Go client", "get", measure}}
	if system == cluster.Kvctl {
		loads = append(loads, load{"kvctl bench", "put", bench}, load{"kvctl bench", "get", bench})
	}
	results := make([]map[cluster.TLSMode][]sample, len(loads))
	for i := range results {
		results[i] = map[cluster.TLSMode][]sample{}
	}
	modes := []cluster.TLSMode{cluster.Plaintext, cluster.ServerTLS}
	for round := range *rounds {
		fmt.Printf("round %d of %d: %s\n", round+1, *rounds, system)
		for _, mode := range modes {
			options := cluster.Options{System: system, TLS: mode, Auth: mode != cluster.Plaintext}
			err := suite.WithCluster(options, func(c *cluster.Cluster) (err error) {
				if options.Auth {
					err = c.AddUser(user, password, "bench/")
				}
				if err == nil {
					_, err = runLoad(c, "--fill")
				}
				for i := 0; i < len(loads) && err == nil; i++ {
					var result sample
					result, err = loads[i].measure(c, workload{loads[i].operation, 100})
					results[i][mode] = append(results[i][mode], result)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		slices.Reverse(modes)
	}
	return reportRatios(system, loads, results)
}

func reportRatios(system cluster.System, loads []load, results []map[cluster.TLSMode][]sample,
) (err error) {
	fmt.Printf("\n%s, 3 servers with fsync, %d callers, 100 bytes, %d cores, median of %d x %v s\n\n",
		system, callers, runtime.NumCPU(), *rounds, *seconds)
	fmt.Println("| client | operation | plaintext, ops/s | TLS and login, ops/s | ratio |")
	fmt.Println("|---|---|---|---|---|")
	var ratios []string
	for i, l := range loads {
		plain := median(results[i][cluster.Plaintext]).perSecond
		secure := median(results[i][cluster.ServerTLS]).perSecond
		ratio := secure / plain
		fmt.Printf("| %s | %s | %.0f | %.0f | %.2f |\n", l.client, l.operation, plain, secure, ratio)
		ratios = append(ratios, fmt.Sprintf("%s %s %.2f", l.client, l.operation, ratio))
		if system == cluster.Kvctl && ratio < suite.Pick(0, ratioMin) {
			err = errors.Join(err, fmt.Errorf("%s: the ratio is below %v", ratios[i], ratioMin))
		}
	}
	fmt.Println()
	summary.Printf("%s: %s", system, strings.Join(ratios, ", "))
	return err
}

// loginFlags returns the flags of both load generators for a cluster with TLS.
func loginFlags(c *cluster.Cluster) []string {
	if c.ClientTLS() == nil {
		return nil
	}
	return []string{"--cacert=" + c.Certificates().CA, "--user=" + user + ":" + password}
}

// bench measures the throughput of the binary protocol, with one connection for each caller.
func bench(c *cluster.Cluster, w workload) (sample, error) {
	output, err := runProgram(os.Getenv("KVCTL_BIN"), append(loginFlags(c),
		"--config="+c.ConfigFile(), "--timeout=30s", "--output=json", "--quiet",
		"bench", w.operation,
		fmt.Sprint("--clients=", callers), fmt.Sprint("--keys=", callers*keysPerCaller),
		fmt.Sprint("--value-size=", w.valueBytes), fmt.Sprintf("--duration=%.0fms", *seconds*1e3))...)
	if err != nil {
		return sample{}, fmt.Errorf("kvctl bench %s: %w", w.operation, err)
	}
	var report struct {
		PerSecond       float64 `json:"ops_per_sec"`
		Errors, Unknown int
	}
	if err := json.Unmarshal(output, &report); err != nil {
		return sample{}, err
	}
	if report.PerSecond == 0 || report.Errors+report.Unknown > 0 {
		return sample{}, fmt.Errorf("kvctl bench %s: requests failed: %s", w.operation, output)
	}
	return sample{perSecond: report.PerSecond}, nil
}
