// Command peers compares kvctl with etcd; benches/peers/run etcd builds and starts it.
//
// plan.go lists the measurements. Only one cluster runs at a time, and each round starts a new
// cluster of each system. The results go to a JSON file after every measurement, and report.py
// turns that file into tables and a chart.
package main

import (
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const usage = `Usage: benches/peers/run etcd --kvctl FILE [OPTION]...

Compares three kvctl servers with three etcd servers, and prints Markdown tables. A full run takes
about 110 minutes and needs an idle machine with 16 GiB of memory, 25 GB of disk space and strace.
Exits with code 1 if a measurement or a request failed.

Four sections run only if --only selects them. capacity and archive fill kvctl alone with a large
store, and take the options that start with --capacity. calls times every call, and takes those that
start with --calls. connections restarts a server that has 12,000 clients.

Options:
`

var (
	kvctlBinary  = flag.String("kvctl", "", "the kvctl `FILE` to measure")
	beforeBinary = flag.String("before", "", "another kvctl `FILE`, measured in the same rounds")
	beforeOnly   = flag.String("before-only", "", "limit --before to rows with these `PREFIXES`")
	etcdBinary   = flag.String("etcd", os.Getenv("ETCD_BIN"), "the etcd `FILE`")
	only         = flag.String("only", "", "select rows by `PREFIXES`, such as api,own.get")
	list         = flag.Bool("list", false, "list the rows and exit")
	quick        = flag.Bool("quick", false, "use one round and small sizes, to check the setup")
	rounds       = flag.Int("rounds", 0, "the number of rounds (default 3)")
	seconds      = flag.Float64("seconds", 0, "the duration of a closed loop (default 2)")
	output       = flag.String("output", sibling("../etcd.json"), "the JSON `FILE` to write")
	parentDir    = flag.String("dir", sibling(".."), "the `DIRECTORY` for the servers' data")
)

//go:embed report.py
var reportScript string

func main() {
	log.SetFlags(log.Ltime)
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage)
		flag.PrintDefaults()
	}
	if flag.Parse(); flag.NArg() > 0 || *rounds < 0 || *seconds < 0 || *footprintRate < 1 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run() error {
	sizes := chooseSizes()
	large, err := chooseCapacity(sizes)
	if err != nil {
		return err
	}
	calls, err := everyCall()
	if err != nil {
		return err
	}
	sections := plan(sizes)
	if *only != "" || *list {
		sections = append(sections, large.section(), large.archiveSection(), calls,
			manyConnections())
	}
	sections, err = selectRows(sections)
	if err != nil {
		return err
	}
	if *list {
		for _, r := range allRows(sections) {
			fmt.Printf("%-26s %s\n", r.Name, r.Title)
		}
		return nil
	}
	systems, err := findSystems(allRows(sections))
	if err != nil {
		return err
	}
	dir, err := makeDataDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	all := newResults(systems, sizes, sections, dir)
	if err := all.save(); err != nil {
		return err
	}
	for _, s := range sections {
		for _, g := range s.groups {
			measureGroup(g, systems, all)
		}
	}
	all.Complete = true
	if err := all.save(); err != nil {
		return err
	}
	log.Printf("the results are in %s", *output)
	tables := exec.Command("python3", "-c", reportScript, "tables", *output)
	tables.Stdout, tables.Stderr = os.Stdout, os.Stderr
	return errors.Join(tables.Run(), all.failures())
}

// measureGroup rotates the order of the systems, so that none is always measured first.
func measureGroup(g group, systems []system, all *results) {
	visits, repeats := all.Sizes.Rounds, 1
	if g.startsOnce {
		visits, repeats = repeats, visits
	}
	for round := range visits {
		first := round % len(systems)
		for _, sys := range slices.Concat(systems[first:], systems[:first]) {
			visit(g, sys, repeats, all)
		}
	}
}

// visit measures the rows of a group on a new cluster, and replaces the cluster after a failure.
func visit(g group, sys system, repeats int, all *results) {
	var running *servers
	for _, r := range g.rows {
		for n := 0; r.includes(sys) && (n == 0 || r.repeats && n < repeats); n++ {
			var measured figures
			var err error
			if running == nil {
				running, err = start(sys, g.setup)
			}
			if err == nil {
				if measured, err = r.measure(running); err != nil {
					err = errors.Join(err, running.exits())
				}
			}
			all.add(r, sys, measured, err)
			if g.keepsCluster && running == nil {
				return
			}
			if err != nil && !g.keepsCluster {
				running.stop()
				running = nil
				break
			}
		}
	}
	running.stop()
}

// matchRows finds the rows whose names start with the words of one of the prefixes.
func matchRows(sections []*section, prefixes string) (map[*row]bool, error) {
	matching := map[*row]bool{}
	for prefix := range strings.SplitSeq(prefixes, ",") {
		found := false
		for _, r := range allRows(sections) {
			if prefixes == "" || strings.HasPrefix(r.Name+".", prefix+".") {
				matching[r], found = true, true
			}
		}
		if !found {
			return nil, fmt.Errorf("no row matches %q; --list shows the rows", prefix)
		}
	}
	return matching, nil
}

// selectRows applies --only and --before-only.
func selectRows(sections []*section) ([]*section, error) {
	selected, err := matchRows(sections, *only)
	if err != nil {
		return nil, err
	}
	withBefore, err := matchRows(sections, *beforeOnly)
	if err != nil {
		return nil, err
	}
	for r := range selected {
		r.withoutBefore = !withBefore[r]
	}
	for _, s := range sections {
		for i, g := range s.groups {
			s.groups[i].rows = slices.DeleteFunc(g.rows, func(r *row) bool { return !selected[r] })
			s.Rows = append(s.Rows, s.groups[i].rows...)
		}
	}
	return slices.DeleteFunc(sections, func(s *section) bool { return len(s.Rows) == 0 }), nil
}

func allRows(sections []*section) (rows []*row) {
	for _, s := range sections {
		for _, g := range s.groups {
			rows = append(rows, g.rows...)
		}
	}
	return rows
}

// makeDataDir creates the directory of all clusters, and removes it if the run is interrupted.
func makeDataDir() (string, error) {
	parent, err := filepath.Abs(*parentDir)
	if err != nil {
		return "", err
	}
	const tmpfsMagic = 0x01021994
	var stat syscall.Statfs_t
	if syscall.Statfs(parent, &stat) == nil && stat.Type == tmpfsMagic {
		return "", fmt.Errorf("%s is in memory; choose a directory on a disk with --dir", parent)
	}
	dir, err := os.MkdirTemp(parent, "data-")
	if err != nil {
		return "", err
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-interrupted
		resultsLock.Lock() // The failures that the removal causes are not results.
		// The servers create files until this process exits, so one attempt may not be enough.
		for attempt := 0; attempt < 10 && os.RemoveAll(dir) != nil; attempt++ {
		}
		os.Exit(130)
	}()
	return dir, os.Setenv("TMPDIR", dir)
}

// sibling returns a path relative to this program, next to which the load generators are built.
func sibling(name string) string {
	program, _ := os.Executable()
	return filepath.Join(filepath.Dir(program), name)
}
