// Command faults compares what a partitioned member or a slow disk costs the clients of kvctl and
// of etcd.
//
// Each measurement has a new cluster of three members with etcd's default flags. The callers share
// one client of etcd's Go library, which has all three endpoints.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/suite"
)

var (
	kvctl = flag.String("kvctl", os.Getenv("KVCTL_BIN"), "a release build of kvctl")
	only  = flag.String("only", "", "a regular expression that selects faults by name")
)

// A figure is one result of one system.
type figure struct{ name, value string }

// A trial is one cluster with one fault.
type trial struct {
	*cluster.Cluster
	links   *faults.Network
	leader  int
	callers int
}

type fault struct {
	name string
	// isPartition selects proxies between the members, instead of supervised syncs.
	isPartition bool
	measure     func(trial) ([]figure, error)
}

func (t trial) follower() int { return (t.leader + 1) % t.Size() }

var all = []fault{
	{"no fault", false, func(t trial) ([]figure, error) { return t.slowDisks(0, 3*time.Second) }},
	{"follower partitioned", true, func(t trial) ([]figure, error) { return t.partition(t.follower()) }},
	{"leader partitioned", true, func(t trial) ([]figure, error) { return t.partition(t.leader) }},
	{"follower syncs in 300 ms", false, func(t trial) ([]figure, error) {
		return t.slowDisks(300*time.Millisecond, 6*time.Second, t.follower())
	}},
	{"leader syncs in 300 ms", false, func(t trial) ([]figure, error) {
		return t.slowDisks(300*time.Millisecond, 6*time.Second, t.leader)
	}},
	{"all sync in 1.2 s", false, func(t trial) ([]figure, error) {
		return t.slowDisks(1200*time.Millisecond, 12*time.Second, 0, 1, 2)
	}},
	{"all stall for 1.5 s", false, trial.stall},
}

func main() {
	log.SetFlags(0)
	if len(os.Args) > 2 && os.Args[1] == superviseCommand {
		log.Fatalf("error: the server has ended: %v", supervise(os.Args[2:]))
	}
	flag.Parse()
	pattern, err := regexp.Compile(*only)
	if err != nil {
		log.Fatalf("error: --only: %v", err)
	}
	if *kvctl == "" || os.Getenv("ETCD_BIN") == "" {
		log.Fatal("error: --kvctl or ETCD_BIN is not set\n" +
			"hint: run benches/peers/run faults --kvctl PATH")
	}
	fmt.Println("| fault | figure | 1 caller: etcd | kvctl | 64 callers: etcd | kvctl |")
	fmt.Println("|---|---|---|---|---|---|")
	for _, f := range all {
		if pattern.MatchString(f.name) {
			f.print()
		}
	}
}

// print measures both systems with both numbers of callers, and prints rows of a Markdown table.
func (f fault) print() {
	var columns [][]figure
	for _, callers := range []int{1, 64} {
		for _, program := range [][]string{{os.Getenv("ETCD_BIN")}, {*kvctl, "etcd"}} {
			figures, err := f.run(program, callers)
			if err != nil {
				log.Fatalf("error: %s, with %s and %d callers: %v", f.name, program[0], callers, err)
			}
			columns = append(columns, figures)
		}
	}
	title := f.name
	for row, first := range columns[0] {
		fmt.Printf("| %s | %s |", title, first.name)
		for _, column := range columns {
			fmt.Printf(" %s |", column[row].value)
		}
		fmt.Println()
		title = ""
	}
}

func (f fault) run(program []string, callers int) (figures []figure, err error) {
	links := faults.NewNetwork()
	defer links.Close()
	options := cluster.Options{System: cluster.Etcd}
	if f.isPartition {
		options.PeerProxy = links.Proxy
	} else {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		program = append([]string{self, superviseCommand}, program...)
	}
	options.Wrapper, options.Binary = program[:len(program)-1], program[len(program)-1]
	err = suite.WithCluster(options, func(c *cluster.Cluster) error {
		links.Attach(c)
		leader, err := c.Leader()
		if err == nil {
			figures, err = f.measure(trial{c, links, leader, callers})
		}
		for member := range c.Size() {
			if !c.Running(member) {
				err = errors.Join(err, fmt.Errorf("s%d has exited", member+1))
			}
		}
		return err
	})
	return figures, err
}
