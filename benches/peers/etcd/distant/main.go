// Command distant compares kvctl with etcd on members that are far apart. It measures the rate of
// puts, and how long a learner needs to join under load.
//
// Both systems get the same flags and the load of ../load, whose client runs next to the leader.
// Each measurement has a new cluster, on the network of the interop suite `networks`.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"
)

var (
	kvctl      = flag.String("kvctl", os.Getenv("KVCTL_BIN"), "a release build of kvctl")
	only       = flag.String("only", "small,large,join", "the measurements, separated by commas")
	roundTrip  = flag.Duration("round-trip", 100*time.Millisecond, "the round trip between two members")
	mbits      = flag.Int("mbit", 0, "the bandwidth of each link in Mbit/s; 0 is unlimited")
	congestion = flag.String("congestion", "cubic", "TCP's congestion control")
	bufferMiB  = flag.Int("tcp-buffer-mib", 0, "the limit of a socket's buffers; 0 keeps the kernel's")
	duration   = flag.Duration("duration", 15*time.Second, "how long to measure a rate or a latency")
	warmUp     = flag.Duration("warm-up", 5*time.Second, "the load before each measurement")
	scale      = flag.Float64("scale", 1, "a factor for the callers, the store and the rate of writes")
	joinLimit  = flag.Duration("join-limit", 2*time.Minute, "when to give up on a learner")
)

func scaled(count int) int { return max(1, int(float64(count)**scale)) }

// A figure is one result of one system.
type figure struct {
	name  string
	value float64
}

// A measurement returns the same figures for both systems.
type measurement struct {
	name string
	run  func(*cluster) ([]figure, error)
}

var measurements = []measurement{
	{"small", func(c *cluster) ([]figure, error) { return putRate(c, scaled(2000), 4_000) }},
	{"large", func(c *cluster) ([]figure, error) { return putRate(c, scaled(256), 100_000) }},
	{"join", join},
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *kvctl == "" || os.Getenv("ETCD_BIN") == "" {
		log.Fatal("error: --kvctl or ETCD_BIN is not set\n" +
			"hint: run benches/peers/run distant --kvctl PATH")
	}
	var selected []measurement
	for name := range strings.SplitSeq(*only, ",") {
		i := slices.IndexFunc(measurements, func(m measurement) bool { return m.name == name })
		if i < 0 {
			log.Fatalf("error: unknown measurement %q\nhint: use small, large or join", name)
		}
		selected = append(selected, measurements[i])
	}
	title := fmt.Sprint("round trips of ", *roundTrip)
	fmt.Printf("%-52s %10s %10s %12s\n", title, "etcd", "kvctl", "kvctl/etcd")
	for _, m := range selected {
		theirs, ours := m.with(os.Getenv("ETCD_BIN")), m.with(*kvctl, "etcd")
		for i, f := range theirs {
			ratio := "-"
			if f.value != 0 {
				ratio = fmt.Sprintf("%.2f", ours[i].value/f.value)
			}
			fmt.Printf("%-52s %10.1f %10.1f %12s\n", f.name, f.value, ours[i].value, ratio)
		}
	}
}

// with runs the measurement on a new cluster, and exits if it fails.
func (m measurement) with(program ...string) []figure {
	c, err := newCluster(program)
	if err != nil {
		log.Fatalf("error: %v", err)
	}
	var figures []figure
	if err = c.bootstrap(); err == nil {
		figures, err = m.run(c)
	}
	if err := errors.Join(err, c.close()); err != nil {
		log.Fatalf("error: %s with %s: %v\nhint: the logs are in %s", m.name, program[0], err, c.dir)
	}
	if err := os.RemoveAll(c.dir); err != nil {
		log.Fatalf("error: %v", err)
	}
	return figures
}
