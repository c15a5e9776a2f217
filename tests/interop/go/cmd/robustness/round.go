package main

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/faults"
	"kvctl/interop/internal/suite"
)

// The names of the totals that must not be zero.
const (
	compactions   = "compactions"
	oldReads      = "reads of old revisions"
	notifications = "progress notifications"
	snapshots     = "snapshots"
	transfers     = "snapshot transfers"
	fileReads     = "reads from value files"
)

type profile struct {
	name    string
	traffic traffic.Traffic
}

var profiles = []profile{
	{"etcd", traffic.EtcdPutDeleteLease},
	{"Kubernetes", traffic.Kubernetes},
	{"Kubernetes create/delete", traffic.KubernetesCreateDelete},
}

// round is one cluster with its traffic and its faults.
type round struct {
	options   cluster.Options
	profile   profile
	ioThreads uint64
	timeout   time.Duration
	cache     string
	faults    []faults.Fault
	random    *rand.Rand
}

// newRound derives the settings from number. 24 successive rounds have all combinations.
func newRound(system cluster.System, number uint64, chosen []faults.Fault, random *rand.Rand) round {
	r := round{profile: profiles[number%3], ioThreads: number % 2 * 2, faults: chosen, random: random}
	// etcd's tests use the short timeout. Only the long one lets a server retry after an election.
	r.timeout = []time.Duration{200 * time.Millisecond, 3 * time.Second}[random.IntN(2)]
	// Otherwise every write would time out and yet be applied, which Porcupine cannot check in time.
	if slices.ContainsFunc(chosen, func(f faults.Fault) bool { return f.Name == "slow-all-disks" }) {
		r.timeout = 10 * time.Second
	}
	// The traffic has so few keys that only a server without a cache reads files often.
	r.cache = []string{"0KiB", "1MiB"}[random.IntN(2)]
	r.options = cluster.Options{
		System:           system,
		TLS:              []cluster.TLSMode{cluster.Plaintext, cluster.MutualTLS}[number/2%2],
		Auth:             number/4%2 == 1,
		ClientCompaction: true,
		ProgressInterval: 100 * time.Millisecond,
		// The logs are so short that a member needs a snapshot after a brief absence.
		KvctlConfig: map[string][]string{
			"node": {fmt.Sprint("io_threads = ", r.ioThreads)},
			"raft": {`snapshot_every = "128KiB"`},
			"wal":  {`segment = "256KiB"`},
			"limits": {`request = "32KiB"`, `value = "16KiB"`, `key = "1KiB"`,
				fmt.Sprintf("cache = %q", r.cache)},
		},
		EtcdFlags: []string{"--snapshot-count=100", "--snapshot-catchup-entries=100",
			"--peer-skip-client-san-verification"},
	}
	return r
}

func (r round) String() string {
	return fmt.Sprintf("%s traffic, %d I/O threads, TLS %t, auth %t, timeout %v, cache %s",
		r.profile.name, r.ioThreads, r.options.TLS != cluster.Plaintext, r.options.Auth, r.timeout,
		r.cache)
}

func (r round) run(totals counts) error {
	links, disks := faults.NewNetwork(), &faults.Disks{}
	defer links.Close()
	r.options.PeerProxy, r.options.PrepareData = links.Proxy, disks.Add
	return suite.WithCluster(r.options, func(c *cluster.Cluster) error {
		defer disks.Close()
		links.Attach(c)
		recorded, err := r.record(faults.Injector{
			Cluster: c, Links: links, Disks: disks, Random: r.random,
		})
		for i := range c.Size() {
			totals[fileReads] += countFileReads(c, i)
			c.Kill(i)
			written, received := faults.Snapshots(c, i)
			totals[snapshots] += written
			totals[transfers] += received
			err = errors.Join(err, faults.CheckNoDamage(c, i))
		}
		if len(recorded.Reports) > 0 {
			err = errors.Join(err, recorded.check(r.profile.traffic.ExpectUniqueRevision(), c.Dir()))
		}
		if err == nil {
			err = recorded.count(totals)
		}
		if err != nil {
			return errors.Join(err, recorded.save(c.Dir()))
		}
		return nil
	})
}

// countFileReads returns the reads since the member's last start, or 0 if it does not report any.
func countFileReads(c *cluster.Cluster, member int) (reads int) {
	transport := &http.Transport{TLSClientConfig: c.ClientTLS(), DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: waitLimit}
	response, err := client.Get(c.URLs()[member] + "/metrics")
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	_, value, _ := strings.Cut(string(text), "\nkvctl_value_file_reads_total ")
	_, _ = fmt.Sscan(value, &reads)
	return reads
}

// record also returns the history if there is an error.
func (r round) record(injector faults.Injector) (history, error) {
	traffic.RequestTimeout = r.timeout
	load := newWorkload(injector.Cluster, r.options.Auth)
	err := load.start(r.profile.traffic)
	for _, fault := range r.faults {
		if err == nil {
			err = errors.Join(injector.Inject(fault), load.witness.awaitProgress())
		}
	}
	if err == nil {
		err = load.finish()
	}
	return load.close(), err
}
