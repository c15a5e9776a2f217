// This file lists what is measured. The notes are printed with the tables.

package main

import (
	"cmp"
	"fmt"
	"strings"

	"kvctl/interop/peers/objects"
)

// sizes has every parameter that --quick changes.
type sizes struct {
	Rounds        int     `json:"rounds"`
	Seconds       float64 `json:"seconds"`
	WarmUpSeconds float64 `json:"warm_up_seconds"`
	Watchers      int     `json:"watchers"`
	ListKeys      int     `json:"list_keys"`
	// ScaleKeys and StoreKeys are the smaller of two sizes. The other is ten times as large.
	ScaleKeys     int     `json:"scale_keys"`
	StoreKeys     int     `json:"store_keys"`
	HistoryMiB    int     `json:"history_mib"`
	WritesSeconds float64 `json:"writes_seconds"`
}

func chooseSizes() sizes {
	s := sizes{
		Rounds: 3, Seconds: 2, WarmUpSeconds: 0.5, Watchers: 1000,
		ListKeys: 100_000, ScaleKeys: 100_000, StoreKeys: 50_000,
		HistoryMiB: 256, WritesSeconds: 180,
	}
	if *quick {
		s = sizes{
			Rounds: 1, Seconds: 0.4, WarmUpSeconds: 0.1, Watchers: 100,
			ListKeys: 2000, ScaleKeys: 5000, StoreKeys: 500, HistoryMiB: 4, WritesSeconds: 2,
		}
	}
	s.Rounds, s.Seconds = cmp.Or(*rounds, s.Rounds), cmp.Or(*seconds, s.Seconds)
	return s
}

type section struct {
	Name   string `json:"name"`
	Title  string `json:"title"`
	Notes  string `json:"notes"`
	Rows   []*row `json:"rows"`
	groups []group
}

// The rows of a group are measured one after another on the same cluster.
type group struct {
	setup setup
	// startsOnce is for clusters that take too long to fill in every round.
	startsOnce bool
	// keepsCluster continues with the same cluster after a row has failed.
	keepsCluster bool
	rows         []*row
}

// figures has the results of one measurement. Each name ends with its unit.
type figures map[string]float64

type row struct {
	Name  string `json:"name"`
	Title string `json:"title"`
	// Rounds and Errors are keyed by the name of a system.
	Rounds map[string][]figures `json:"rounds,omitempty"`
	Errors map[string][]string  `json:"errors,omitempty"`

	measure                                  func(*servers) (figures, error)
	withoutEtcd, withoutBefore, withBaseline bool
	// repeats measures the row once per round, although its group starts only once.
	repeats bool
}

func (r *row) includes(sys system) bool {
	return (sys.Name != etcd || !r.withoutEtcd) && (sys.Name != before || !r.withoutBefore) &&
		(sys.Name != baseline || r.withBaseline)
}

func plan(z sizes) []*section {
	return []*section{
		kubernetesRate(z), etcdAPI(z), etcdTool(z), watchers(z), fullList(z), footprints(z),
		lostLeader(z), ownClients(z), slowDisk(z), cpuTime(z), ownTLS(z),
	}
}

// closed returns a closed loop on one connection, with 16 keys per caller.
func (z sizes) closed(operation string, callers, valueBytes int) load {
	return load{
		operation: operation, callers: callers, connections: 1, keys: 16 * callers,
		valueBytes: valueBytes, seconds: z.Seconds, warmUp: z.WarmUpSeconds,
	}
}

// steady lengthens a loop, so that it includes checkpoints and compactions.
func (l load) steady() load {
	l.seconds *= 10
	return l
}

// fillHistory writes small values until kvctl has to compact. etcd has no such limit.
func (z sizes) fillHistory(s *servers) error {
	const versionBytes = 16 + 100 + 120
	for left := z.HistoryMiB * mebibyte / versionBytes; left > 0 && s.isKvctl(); {
		result, _, err := z.closed("put", 1024, 100).sample(s)
		if err != nil {
			return err
		}
		left -= int(result.Answered)
	}
	return nil
}

func loadRow(name, title string, l load) *row {
	return &row{Name: name, Title: title, measure: l.measure}
}

func ownClients(z sizes) *section {
	small := func(operation string, callers int) load {
		if operation == "put" {
			return z.closed(operation, callers, 100).steady()
		}
		return z.closed(operation, callers, 100)
	}
	shared := func(operation string, callers int) *row {
		return loadRow(fmt.Sprintf("own.%s.%d", operation, callers),
			fmt.Sprintf("%s, %d callers", operation, callers), small(operation, callers))
	}
	separate := func(operation string, callers int) *row {
		l := small(operation, callers)
		l.connections = callers
		r := loadRow(fmt.Sprintf("own.%s.%d-connections", operation, callers),
			fmt.Sprintf("%s, %d callers, a connection each", operation, callers), l)
		r.withBaseline = operation == "put"
		return r
	}
	single := loadRow("own.put.1", "put, 1 caller", small("put", 1))
	single.withBaseline = true
	atLowRate := z.closed("put", 64, 4<<10)
	atLowRate.rate, atLowRate.seconds = 1000, 3*z.Seconds
	paced := loadRow("own.put.paced", "put of 4 KiB at 1,000/s", atLowRate)
	paced.withBaseline = true
	large := func(kibibytes int) *row {
		l := z.closed("put", 64, kibibytes<<10)
		l.seconds *= 3
		return loadRow(fmt.Sprintf("own.put.%dKiB", kibibytes),
			fmt.Sprintf("put of %d KiB, 64 callers", kibibytes), l)
	}
	return &section{
		Name: "own", Title: "Each system through its own client",
		Notes: fmt.Sprintf(`Closed loops against the leader, with 16 keys per caller. Unless stated, values have
			100 bytes and all callers share one connection. etcd always has one connection, as
			its Go client is normally used, so its figure is repeated for a connection each.
			Small puts run for %v s, after kvctl's history was filled, and large ones for %.3g s.
			Gets are linearizable. CPU time is per request, for the three servers together. The
			baseline only forwards and syncs the same frames.`, 10*z.Seconds, 3*z.Seconds),
		groups: []group{
			{rows: []*row{shared("get", 64), separate("get", 64)}},
			{setup: setup{prepare: z.fillHistory}, rows: []*row{
				single, shared("put", 64), separate("put", 64), separate("put", 256),
				shared("put", 256),
			}},
			{rows: []*row{paced, large(4)}}, {rows: []*row{large(64)}},
		},
	}
}

func slowDisk(z sizes) *section {
	gets, puts := z.closed("get", 64, 100), z.closed("put", 64, 100)
	puts.rate = 200
	return &section{
		Name: "slow", Title: "A slow disk",
		Notes: fmt.Sprintf(`strace delays every fsync and fdatasync of both systems by %v. The
			settings are the defaults, and each system has its own client, with one connection.`,
			syncDelay),
		groups: []group{{setup: setup{slowDisk: true}, rows: []*row{
			loadRow("slow.put.1", "put, 1 caller", z.closed("put", 1, 100)),
			loadRow("slow.put.64", "put, 64 callers", z.closed("put", 64, 100)),
			{Name: "slow.get.64", Title: "get, 64 callers, during 200 puts/s",
				measure: func(s *servers) (figures, error) { return gets.measureDuring(s, puts) }},
			loadRow("slow.put.4KiB", "put of 4 KiB, 64 callers", z.closed("put", 64, 4<<10)),
		}}},
	}
}

func etcdAPI(z sizes) *section {
	rows := func(prefix, suffix string, writeSeconds float64) []*row {
		of := func(name, operation, title string, valueBytes, rate int) *row {
			l := z.closed(operation, 64, valueBytes)
			l.client, l.seconds, l.rate = goClientToAll, 3*z.Seconds, rate
			if operation != "get" && rate == 0 {
				l.seconds = writeSeconds
			}
			return loadRow(prefix+name, title+suffix, l)
		}
		return []*row{
			of("get", "get", "get", 100, 0), of("put", "put", "put", 100, 0),
			of("paced", "update", "update of 4 KiB at 1,000/s", 4<<10, 1000),
			of("update", "update", "update of 4 KiB", 4<<10, 0),
		}
	}
	return &section{
		Name: "api", Title: "Both systems through etcd's Go client",
		Notes: fmt.Sprintf(`64 callers, with one connection to each server. An update is the
			transaction on the mod revision that Kubernetes uses; other values have 100 bytes. With
			TLS and auth, clients and peers use TLS, and the client logs in as a user that has a
			role for the prefix. Without them, kvctl's history is filled first, and the closed loops
			of writes run for %.3g s. The other loads run for %.3g s, and that at a fixed rate
			has a warm-up of the same length.`, 10*z.Seconds, 3*z.Seconds),
		groups: []group{
			{setup: setup{prepare: z.fillHistory}, rows: rows("api.plain.", "", 10*z.Seconds)},
			{setup: setup{secure: true}, rows: rows("api.tls.", ", TLS and auth", 3*z.Seconds)},
		},
	}
}

func watchers(z sizes) *section {
	l := z.closed("watch", 256, 100)
	l.client, l.connections, l.watchers = goClientToAll, 100, z.Watchers
	l.seconds = 2 * z.Seconds
	at := func(rate int) *row {
		l.rate = rate
		return &row{
			Name:    fmt.Sprint("watch.", rate),
			Title:   thousands(l.watchers) + " watchers at " + thousands(rate) + " puts/s",
			measure: l.measureWatchers,
		}
	}
	// The lower rate compares latencies on a machine on which the higher one overloads a system.
	return &section{
		Name: "watch", Title: "Watchers",
		Notes: fmt.Sprintf(`Each watcher is a gRPC stream that watches the same prefix. The streams
			share %d connections, spread over the three servers, and decode only keys and revisions.
			Puts of 100 bytes are due for %v s, and latency counts from that time. Every watcher
			must receive every event in order. CPU time is per event.`, l.connections, l.seconds),
		groups: []group{{rows: []*row{at(50), at(1000)}}},
	}
}

func fullList(z sizes) *section {
	l := load{
		client: goClientToAll, operation: "list", callers: 1, connections: 1,
		keys: z.ListKeys, valueBytes: 4 << 10, seconds: 1,
	}
	warmUp := func(s *servers) error {
		_, err := l.measureList(s)
		return err
	}
	return &section{
		Name: "list", Title: "A full list",
		Notes: `etcd's Go client reads all keys in pages of 500, at one revision, from the three
			servers in turn. The rounds use one cluster of each system, after one list as a
			warm-up. CPU time is per key.`,
		groups: []group{{setup: setup{prepare: warmUp}, startsOnce: true, rows: []*row{{
			Name: "list", Title: fmt.Sprintf("list of %s keys of 4 KiB", thousands(l.keys)),
			measure: l.measureList, repeats: true,
		}}}},
	}
}

func cpuTime(z sizes) *section {
	of := func(name, operation string, keys, connections int, suffix string) *row {
		l := z.closed(operation, connections, 100)
		l.keys, l.connections = keys, connections
		r := loadRow("cpu."+operation+"."+name, fmt.Sprintf("%s, %s keys, %d connections%s",
			operation, thousands(keys), connections, suffix), l)
		r.withoutEtcd = true
		return r
	}
	threads := func(count int) group {
		return group{
			setup: setup{kvctl: map[string][]string{"node": {fmt.Sprint("io_threads = ", count)}}},
			rows: []*row{of(fmt.Sprint("io-threads-", count), "put", 16*256, 256,
				fmt.Sprintf(", %d I/O threads", count))},
		}
	}
	filled := func(keys int, rows ...*row) group {
		fill := func(s *servers) error { return s.fill(keys, 100) }
		return group{setup: setup{prepare: fill}, rows: rows}
	}
	few, many := z.ScaleKeys, 10*z.ScaleKeys
	return &section{
		Name: "cpu", Title: "CPU time of kvctl",
		Notes: `kvctl's own client, with one caller per connection and values of 100 bytes. CPU time
			is per request. The event loop is the main thread of the leader.`,
		groups: []group{
			threads(0), threads(2),
			filled(few, of("reference", "get", few, 64, ""), of("connections", "get", few, 640, ""),
				of("reference", "put", few, 64, ""), of("connections", "put", few, 640, "")),
			filled(many, of("keys", "get", many, 64, ""), of("keys", "put", many, 64, "")),
		},
	}
}

func ownTLS(z sizes) *section {
	rows := func(prefix, suffix string) (rows []*row) {
		for _, operation := range []string{"get", "put"} {
			rows = append(rows, &row{
				Name: prefix + operation, Title: operation + suffix, withoutEtcd: true,
				measure: z.closed(operation, 64, 100).measureCommand,
			})
		}
		return rows
	}
	return &section{
		Name: "cli", Title: "TLS and auth with kvctl's own protocol",
		Notes: "`kvctl bench` with 64 callers, a connection each, and values of 100 bytes.",
		groups: []group{
			{rows: rows("cli.plain.", "")},
			{setup: setup{secure: true}, rows: rows("cli.tls.", ", TLS and auth")},
		},
	}
}

func footprints(z sizes) *section {
	of := func(name string, data dataset, scale int) group {
		f := newFootprint(z, data, scale)
		title := fmt.Sprintf("%.1g GB of %s", f.liveBytes()/1e9, data.title)
		return group{setup: f.setup(), startsOnce: true, rows: []*row{{
			Name: name + ".load", Title: title, measure: f.measureLoad,
		}, {
			Name: name + ".restart", Title: title + ", restart of a follower",
			measure: f.measureRestart, repeats: true,
		}}}
	}
	return &section{
		Name: "footprint", Title: "Memory and disk use with random values and with Pods",
		Notes: fmt.Sprintf(`Both systems get the same requests through etcd's API. Random values
			have 4 KiB. Pods have 4 to 20 kB and come from %d templates; each is created and then
			updated five times. The store is filled, and as many bytes again are overwritten, so
			that both systems reuse freed space. It then gets %s transactions per second, of which
			a tenth renew node leases, while a watcher with prev_kv verifies every change. The
			client compacts both systems to between half of %d MiB of history and all of it.
			Memory and allocated disk space are the peaks of the largest server. Resident memory
			includes etcd's mapped database. Disk writes are the device's count per server, and
			include the log. A restart lasts from kill -9 to the first linearizable read on that
			server, without load; the page cache is not dropped.`,
			objects.Templates, thousands(*footprintRate), z.HistoryMiB),
		groups: []group{
			of("footprint.small", randomValues, 1), of("footprint.random", randomValues, 10),
			of("footprint.pods", pods(), 10),
		},
	}
}

func thousands(number int) string {
	if number < 1000 {
		return fmt.Sprint(number)
	}
	return fmt.Sprintf("%s,%03d", thousands(number/1000), number%1000)
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
