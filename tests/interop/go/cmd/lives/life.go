// This file turns a seed into a life. It starts no process.

package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// A release is a version of etcd with its programs.
type release struct {
	version, etcd string
	// etcdutl restores backups. For etcd 3.4, it is etcdctl.
	etcdutl string
}

// minor returns the first two numbers of the version, such as "3.5".
func (r release) minor() string { return strings.Join(strings.Split(r.version, ".")[:2], ".") }

func (r release) hasV2() bool { return r.minor() == "3.4" || r.minor() == "3.5" }

// A feature is a choice of a life other than its events. A life without features has one member
// with plaintext, which is restarted with the other program.
type feature string

const (
	threeMembers feature = "three-members"
	// fiveMembers has an effect only with threeMembers.
	fiveMembers feature = "five-members"
	clientTLS   feature = "client-tls"
	// clientCertificates has an effect only with clientTLS.
	clientCertificates feature = "client-certificates"
	peerTLS            feature = "peer-tls"
	// httpListener is a second client URL, which is not advertised.
	httpListener  feature = "http-listener"
	walDir        feature = "wal-dir"
	auth          feature = "auth"
	snapshotCount feature = "snapshot-count"
	// largeValues writes more than 3 MB at the start.
	largeValues feature = "large-values"
	// coldStart stops all members before it replaces the first one.
	coldStart feature = "cold-start"
	// laggingMember stops one member before the last writes.
	laggingMember feature = "lagging-member"
	// freshRestore ends the life with directories from a backup, on which etcd has never run.
	freshRestore feature = "fresh-restore"
	// killed stops the members with SIGKILL for their replacement.
	killed feature = "killed"
	// tornLog leaves an incomplete write or garbage at the end of some logs.
	tornLog feature = "torn-log"
)

// percentages says how many lives have each feature.
var percentages = map[feature]int{
	threeMembers: 70, fiveMembers: 20, clientTLS: 50, clientCertificates: 50, peerTLS: 50,
	httpListener: 30, walDir: 25, auth: 30, snapshotCount: 50, largeValues: 30, coldStart: 25,
	laggingMember: 20, freshRestore: 12, killed: 40, tornLog: 15,
}

// An event has its own seed, so that it makes similar choices when other events are left out.
type event struct {
	kind   *eventKind
	number int
	seed   uint64
}

func (e event) label() string { return fmt.Sprint(e.number) }

// A recipe identifies a life.
type recipe struct {
	seed uint64
	// draw counts the earlier lives of this seed that etcd itself did not survive.
	draw uint64
	// without has the features and the numbers of the events that are left out.
	without []string
}

func (r recipe) name() string { return fmt.Sprintf("%d.%d", r.seed, r.draw) }

// flags returns the arguments that run this life again.
func (r recipe) flags() string {
	text := "-only " + r.name()
	if len(r.without) > 0 {
		text += " -without " + strings.Join(r.without, ",")
	}
	return text
}

type life struct {
	recipe
	// releases has the first release and one for each upgrade. kvctl takes over the last.
	releases []release
	features []feature
	// before has the events of etcd, and after those that both systems get after the replacement.
	before, after []event
	// length is the number of events in before if none is left out.
	length int
	// choices is the seed for choices that belong to no event.
	choices uint64
}

func newLife(r recipe, releases []release) *life {
	random := rand.New(rand.NewPCG(r.seed, r.draw))
	l := &life{recipe: r, choices: random.Uint64(), length: 5 + random.IntN(16)}
	for _, f := range slices.Sorted(maps.Keys(percentages)) {
		if random.IntN(100) < percentages[f] && !slices.Contains(r.without, string(f)) {
			l.features = append(l.features, f)
		}
	}
	// Consecutive seeds end with each release in turn.
	l.releases = []release{releases[r.seed%uint64(len(releases))]}
	for number := range l.length + 3 {
		isAfter := number >= l.length
		e := event{drawKind(random, isAfter), number + 1, random.Uint64()}
		switch {
		case slices.Contains(r.without, e.label()):
		case isAfter:
			l.after = append(l.after, e)
		case e.kind.needsV2 && !l.last().hasV2():
		case e.kind.isUpgrade:
			if earlier := predecessors(l.releases[0], releases); len(earlier) > 0 {
				l.releases = slices.Insert(l.releases, 0, earlier[e.seed%uint64(len(earlier))])
				l.before = append(l.before, e)
			}
		default:
			l.before = append(l.before, e)
		}
	}
	return l
}

// predecessors returns the releases from which etcd supports an upgrade to r. The upgrade to a new
// minor release starts from the latest patch release. all is in ascending order.
func predecessors(r release, all []release) []release {
	first := slices.IndexFunc(all, func(other release) bool { return other.minor() == r.minor() })
	return all[max(first-1, 0):slices.Index(all, r)]
}

func (l *life) last() release { return l.releases[len(l.releases)-1] }

func (l *life) has(f feature) bool { return slices.Contains(l.features, f) }

func (l *life) usesV2() bool {
	return slices.ContainsFunc(l.before, func(e event) bool { return e.kind.needsV2 })
}

func (l *life) size() int {
	switch {
	case !l.has(threeMembers):
		return 1
	case l.has(fiveMembers):
		return 5
	default:
		return 3
	}
}

// parts returns everything that recipe.without can still leave out.
func (l *life) parts() (parts []string) {
	for _, e := range slices.Concat(l.before, l.after) {
		parts = append(parts, e.label())
	}
	for _, f := range l.features {
		parts = append(parts, string(f))
	}
	return parts
}
