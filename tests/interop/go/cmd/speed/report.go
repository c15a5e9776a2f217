package main

import (
	"errors"
	"fmt"
	"runtime"
	"slices"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/summary"
)

// report prints the medians as a Markdown table, and fails if kvctl is not faster than etcd.
func report(all samples) (err error) {
	fmt.Printf("\n3 servers with fsync, %d callers, one connection per server, %d cores, "+
		"median of %d x %v s\n\n", callers, runtime.NumCPU(), *rounds, *seconds)
	fmt.Println("| operation | system | ops/s | p99, ms | server CPU, us | client CPU, us |")
	fmt.Println("|---|---|---|---|---|---|")
	var summaries []string
	for _, w := range workloads {
		name := fmt.Sprintf("%s, %d bytes", w.operation, w.valueBytes)
		for _, system := range cluster.Targets() {
			m := median(all[system][w])
			fmt.Printf("| %s | %s | %.0f | %.1f | %.0f | %.0f |\n",
				name, system, m.perSecond, m.p99Milliseconds, m.serverCPU, m.clientCPU)
		}
		if len(all) == 1 {
			m := median(all[cluster.Targets()[0]][w])
			summaries = append(summaries, fmt.Sprintf("%s %.0f/s", w.operation, m.perSecond))
			continue
		}
		kvctl, etcd := median(all[cluster.Kvctl][w]), median(all[cluster.Etcd][w])
		ratio := kvctl.perSecond / etcd.perSecond
		fmt.Printf("| %s | kvctl / etcd | %.2f | %.2f | %.2f | %.2f |\n", name, ratio,
			kvctl.p99Milliseconds/etcd.p99Milliseconds,
			kvctl.serverCPU/etcd.serverCPU, kvctl.clientCPU/etcd.clientCPU)
		summaries = append(summaries, fmt.Sprintf("%s %.2f times etcd", w.operation, ratio))
		if ratio <= 1 {
			err = errors.Join(err, fmt.Errorf("%s: kvctl is not faster than etcd", w.operation))
		}
	}
	fmt.Println()
	for _, line := range summaries {
		summary.Printf("%s", line)
	}
	return err
}

// median returns the median of each field.
func median(rounds []sample) sample {
	of := func(field func(sample) float64) float64 {
		var values []float64
		for _, round := range rounds {
			values = append(values, field(round))
		}
		slices.Sort(values)
		return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
	}
	return sample{
		of(func(s sample) float64 { return s.perSecond }),
		of(func(s sample) float64 { return s.p99Milliseconds }),
		of(func(s sample) float64 { return s.serverCPU }),
		of(func(s sample) float64 { return s.clientCPU }),
	}
}
