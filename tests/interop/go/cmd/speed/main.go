// Command speed measures etcd and kvctl through the official Go client, with the load generator of
// benches/peers/etcd. With both systems, it fails unless kvctl is faster in every workload.
// With -secure it measures the cost of TLS and authentication instead.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
)

const (
	callers       = 64
	keysPerCaller = 16
)

var (
	loadProgram = flag.String("load", "etcd-load", "the load generator")
	rounds      = flag.Int("rounds", suite.Pick(1, 3), "number of rounds")
	seconds     = flag.Float64("seconds", suite.Pick(1.0, 2.5), "duration of one measurement")
	secure      = flag.Bool("secure", false, "compare TLS and a login with plaintext")
)

type workload struct {
	operation  string
	valueBytes int
}

// The gets read the 100-byte values of the puts, so they precede the updates.
var workloads = []workload{{"put", 100}, {"get", 100}, {"update", 4096}}

// sample is one measurement. The CPU times are microseconds per request.
type sample struct{ perSecond, p99Milliseconds, serverCPU, clientCPU float64 }

// samples has the measurements of all rounds.
type samples map[cluster.System]map[workload][]sample

func main() {
	if flag.Parse(); *rounds < 1 || *seconds <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	if *secure {
		suite.Main(compareWithPlaintext)
	}
	all, err := measureRounds()
	if err == nil {
		err = report(all)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

// measureRounds alternates the systems. Each round has a new cluster, and only one runs at a time.
func measureRounds() (samples, error) {
	all := samples{}
	for _, system := range cluster.Targets() {
		all[system] = map[workload][]sample{}
	}
	for round := range *rounds {
		for _, system := range cluster.Targets() {
			fmt.Printf("round %d of %d: %s\n", round+1, *rounds, system)
			options := cluster.Options{System: system}
			err := suite.WithCluster(options, func(c *cluster.Cluster) error {
				if _, err := runLoad(c, "--fill"); err != nil {
					return err
				}
				for _, w := range workloads {
					result, err := measure(c, w)
					if err != nil {
						return fmt.Errorf("%s: %w", w.operation, err)
					}
					all[system][w] = append(all[system][w], result)
				}
				return nil
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", system, err)
			}
		}
	}
	return all, nil
}

func measure(c *cluster.Cluster, w workload) (sample, error) {
	before := c.CPUTime()
	output, err := runLoad(c, "--operation="+w.operation,
		fmt.Sprint("--value-bytes=", w.valueBytes), fmt.Sprint("--seconds=", *seconds))
	if err != nil {
		return sample{}, err
	}
	serverCPU := c.CPUTime() - before
	// Ops leaves out the warm-up. Answered and the CPU times include it.
	var load struct {
		Ops, Answered, Failed, Seconds float64
		FirstError                     string  `json:"first_error"`
		CPUSeconds                     float64 `json:"load_cpu_seconds"`
		P99Microseconds                float64 `json:"p99_us"`
	}
	if err := json.Unmarshal(output, &load); err != nil {
		return sample{}, err
	}
	if load.Failed > 0 {
		return sample{}, fmt.Errorf("%v requests failed: %s", load.Failed, load.FirstError)
	}
	if load.Ops == 0 {
		return sample{}, errors.New("no request completed")
	}
	return sample{
		perSecond:       load.Ops / load.Seconds,
		p99Milliseconds: load.P99Microseconds / 1e3,
		serverCPU:       serverCPU.Seconds() * 1e6 / load.Answered,
		clientCPU:       load.CPUSeconds * 1e6 / load.Answered,
	}, nil
}

func runLoad(c *cluster.Cluster, arguments ...string) ([]byte, error) {
	return runProgram(*loadProgram, append(append(arguments, loginFlags(c)...),
		"--endpoint="+strings.Join(c.Endpoints(), ","),
		fmt.Sprint("--pipeline=", callers), fmt.Sprint("--keys=", callers*keysPerCaller))...)
}

func runProgram(program string, arguments ...string) ([]byte, error) {
	limit := time.Minute + time.Duration(*seconds*float64(time.Second))
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	command := exec.CommandContext(ctx, program, arguments...)
	command.Stderr = os.Stderr
	return command.Output()
}
