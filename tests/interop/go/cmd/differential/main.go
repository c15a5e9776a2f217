// Command differential sends the same seeded random operations to a cluster of etcd (the
// reference) and to a second cluster (the candidate), and compares responses, errors and watch
// events. normalize.go and stricter.go list everything that the comparison ignores.
//
// Read runner.go first. The scenarios are in kv.go, lease.go, watch.go, concurrency.go,
// maintenance.go, large.go and raw.go. The operations with authentication come last; they start in
// permissions.go.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"kvctl/interop/internal/cluster"
)

// Exit codes. A run that could not compare the systems is distinct from one that found a
// difference, so that the suite can check that a perturbation is detected.
const (
	exitMismatch = 1
	exitUsage    = 2
	exitFailure  = 3
)

type options struct {
	candidate          string
	transports         []string
	seed               uint64
	operationCount     int
	authOperationCount int
	keepGoing          bool
	perturb            string
	timeout            time.Duration
}

func parseFlags() (o options) {
	flag.StringVar(&o.candidate, "candidate", "kvctl", "the second system: kvctl or etcd")
	transport := flag.String("transport", "both", "grpc, gateway or both")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the operations")
	flag.IntVar(&o.operationCount, "operations", 100_000, "number of operations on each transport")
	flag.IntVar(&o.authOperationCount, "auth", 30_000,
		"number of further operations on each transport, with random users, roles and grants")
	flag.BoolVar(&o.keepGoing, "keep-going", false,
		"continue while the systems have the same state, and group the mismatches by kind")
	flag.StringVar(&o.perturb, "perturb", "",
		"test the comparison: alter the candidate's puts (value) or drop its events (event)")
	flag.DurationVar(&o.timeout, "timeout", 30*time.Second, "time to wait for a response or event")
	flag.Parse()
	o.transports = map[string][]string{
		"grpc": {"grpc"}, "gateway": {"gateway"}, "both": {"grpc", "gateway"},
	}[*transport]
	if flag.NArg() > 0 || o.transports == nil || max(o.operationCount, o.authOperationCount) <= 0 ||
		!slices.Contains([]string{"kvctl", "etcd"}, o.candidate) ||
		!slices.Contains([]string{"", "value", "event"}, o.perturb) {
		flag.Usage()
		os.Exit(exitUsage)
	}
	return o
}

func main() {
	o := parseFlags()
	// Up to twelve servers share the machine, and each has one request at a time. These settings
	// of Go's runtime, which etcd inherits, save the CPU time of idle threads and collections.
	debug.SetGCPercent(800)
	_ = os.Setenv("GOGC", "400")
	_ = os.Setenv("GOMAXPROCS", "1")
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	codes := make([]int, len(o.transports))
	var group sync.WaitGroup
	for i, transport := range o.transports {
		group.Go(func() {
			var output strings.Builder
			codes[i] = compareSystems(ctx, o, transport, &output)
			fmt.Print(output.String())
		})
	}
	group.Wait()
	cancel()
	os.Exit(slices.Max(codes))
}

// compareSystems runs one transport on clusters of its own, and returns the exit code.
func compareSystems(ctx context.Context, o options, transport string, out *strings.Builder,
) (code int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &runner{
		options:  o,
		ctx:      ctx,
		gateway:  transport == "gateway",
		random:   rand.New(rand.NewPCG(o.seed, uint64(len(transport)))),
		revision: 1,
		report: &report{
			counts: map[string]map[string]int{}, fields: map[protoreflect.FieldDescriptor]int{},
		},
	}
	names := [2]string{"etcd", o.candidate}
	var clusters [2]*cluster.Cluster
	var errs [2]error
	both(func(side int) {
		clusters[side], errs[side] = cluster.Start(cluster.Options{
			System: cluster.System(names[side]), NoFsync: true, ClientCompaction: true,
			TokenTTL: 24 * time.Hour, EtcdFlags: []string{"--log-level=error"},
		})
		if errs[side] == nil {
			r.systems[side], errs[side] = connect(ctx, names[side], clusters[side].URLs())
		}
	})
	defer func() {
		for side, started := range clusters {
			if r.systems[side] != nil {
				r.systems[side].close()
			}
			if started != nil {
				started.Close(code != 0 && o.perturb == "")
			}
		}
	}()
	for _, err := range errs {
		if err != nil {
			fmt.Fprintln(out, "error:", err)
			return exitFailure
		}
	}

	start := time.Now()
	r.run()
	fmt.Fprintf(out, "== %s: etcd and %s\n", transport, o.candidate)
	result := "PASS"
	if !r.report.print(out, r.required()) {
		result, code = "FAIL", exitFailure
	}
	if len(r.report.mismatches) > 0 {
		code = exitMismatch
	}
	fmt.Fprintf(out, "%s %s: seed %d, %d operations (%d with auth), %d kinds of mismatch, %.0f s\n",
		result, transport, o.seed, r.operations, r.operations-r.operationsWithoutAuth,
		len(r.report.mismatches), time.Since(start).Seconds())
	return code
}
