// This file lists the calls through HTTP and the command line. kvctl's REST API is compared with
// etcd's JSON gateway, and the command kvctl with etcdctl.

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var web = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// fields is a request of the JSON gateway.
type fields map[string]any

func interfaceCalls(keys int) []call { return append(httpCalls(keys), commandCalls(keys)...) }

// send sends request number i to one of the servers, and returns the body of the response.
func (st *store) send(ctx context.Context, i int, method, path, body string,
) (io.ReadCloser, error) {
	url := st.cluster.URLs()[i%st.cluster.Size()] + path
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := web.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, fmt.Errorf("%s %s: %s", method, path, response.Status)
	}
	return response.Body, nil
}

func (st *store) gateway(ctx context.Context, i int, path string, request fields,
) (io.ReadCloser, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	return st.send(ctx, i, "POST", "/v3/"+path, string(body))
}

func discard(body io.ReadCloser, err error) error {
	if err != nil {
		return err
	}
	defer body.Close()
	return errorOf(io.Copy(io.Discard, body))
}

func prefixFields(prefix string) fields {
	return fields{"key": []byte(prefix), "range_end": []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

func httpCalls(keys int) []call {
	type request func(st *store, i int) (method, rest, gateway string, body fields)
	pair := func(name, title string, times, callers int, of request) []call {
		through := func(useREST bool) func(context.Context, *store, int) error {
			return func(ctx context.Context, st *store, i int) error {
				method, rest, path, body := of(st, i)
				if useREST && st.isKvctl() {
					value, _ := body["value"].([]byte)
					return discard(st.send(ctx, i, method, "/v1/kv"+rest, string(value)))
				}
				return discard(st.gateway(ctx, i, "kv/"+path, body))
			}
		}
		return []call{
			{name: "rest." + name, title: "REST: " + title, times: times, callers: callers,
				do: through(true)},
			{name: "json." + name, title: "JSON gateway: " + title, times: times, callers: callers,
				do: through(false)},
		}
	}
	written := func(i int) string { return fmt.Sprint("web/", i) }
	calls := pair("get", "5,000 gets", 5000, 64, func(st *store, i int) (_, _, _ string, _ fields) {
		return "GET", "/" + st.randomPod(i), "range", fields{"key": []byte(st.randomPod(i))}
	})
	calls = append(calls, pair("list", "200 lists of a namespace", 200, 8,
		func(_ *store, i int) (_, _, _ string, _ fields) {
			return "GET", "?prefix=" + namespace(i), "range", prefixFields(namespace(i))
		})...)
	calls = append(calls, pair("put", "5,000 puts", 5000, 64,
		func(_ *store, i int) (_, _, _ string, _ fields) {
			body := fields{"key": []byte(written(i)), "value": []byte("x")}
			return "PUT", "/" + written(i), "put", body
		})...)
	for _, c := range pair("delete", "5,000 deletes", 5000, 64,
		func(_ *store, i int) (_, _, _ string, _ fields) {
			return "DELETE", "/" + written(i), "deleterange", fields{"key": []byte(written(i))}
		}) {
		c.prepare = func(ctx context.Context, st *store) error {
			return each(c.times, 256, func(i int) error {
				return errorOf(st.Put(ctx, written(i), "x"))
			})
		}
		calls = append(calls, c)
	}
	own := func(name, title string, times int, path func(*store, int) string) call {
		return call{name: "rest." + name, title: "REST: " + title, times: times, withoutEtcd: true,
			do: func(ctx context.Context, st *store, i int) error {
				return discard(st.send(ctx, i, "GET", "/v1/"+path(st, i), ""))
			}}
	}
	return append(calls,
		call{name: "rest.watch", title: "REST: 20 watches of namespaces replay the history",
			times: 20, callers: 20, do: func(ctx context.Context, st *store, i int) error {
				return replayThroughHTTP(ctx, st, i, keys/namespaces)
			}},
		own("history", "the history of 100 keys", 100, func(st *store, i int) string {
			return "history?key=" + st.randomPod(i)
		}),
		own("usage", "usage", 1, func(*store, int) string { return "usage" }))
}

func replayThroughHTTP(ctx context.Context, st *store, i, want int) (err error) {
	var body io.ReadCloser
	if st.isKvctl() {
		path := fmt.Sprint("/v1/watch?prefix=", namespace(i), "&rev=", st.empty)
		body, err = st.send(ctx, i, "GET", path, "")
	} else {
		create := prefixFields(namespace(i))
		create["start_revision"] = st.empty
		body, err = st.gateway(ctx, i, "watch", fields{"create_request": create})
	}
	if err != nil {
		return err
	}
	defer body.Close()
	for lines, seen := bufio.NewReader(body), 0; seen < want && err == nil; {
		var line []byte
		line, err = lines.ReadBytes('\n')
		seen += bytes.Count(line, []byte(`"mod_revision"`))
	}
	return err
}

// command runs kvctl or etcdctl, and discards its output.
func (st *store) command(input string, words string) error {
	program := os.Getenv("ETCDCTL_BIN")
	options := []string{"--endpoints", strings.Join(st.Endpoints(), ","), "--command-timeout=2m"}
	if st.isKvctl() {
		program = st.binary
		options = []string{"--config", st.cluster.ConfigFile(), "--timeout=2m", "--yes"}
	}
	command := exec.Command(program, append(options, strings.Fields(words)...)...)
	command.Stdin = strings.NewReader(input)
	return runFor(command, *callsLimit)
}

func commandCalls(keys int) []call {
	// In the words, KEY stands for a key of the fill, and NEW for another one.
	of := func(name, title string, times int, kvctl, etcdctl string) call {
		return call{name: "cli." + name, title: "CLI: " + title, times: times,
			withoutEtcd: etcdctl == "",
			do: func(_ context.Context, st *store, i int) error {
				words := strings.NewReplacer("KEY", st.randomPod(i), "NEW", fmt.Sprint("cli/", i),
					"EMPTY", fmt.Sprint(st.empty), "FULL", fmt.Sprint(st.full))
				if st.isKvctl() {
					return st.command("set cli/a 1\n", words.Replace(kvctl))
				}
				return st.command("\nput cli/a 1\n\n\n", words.Replace(etcdctl))
			}}
	}
	all, one := "--prefix "+allPods, "--prefix "+namespace(7)
	imported := of("import", "import 100,000 keys", 1, "", "")
	var lines strings.Builder
	imported.prepare = func(context.Context, *store) error {
		lines.Reset()
		for i := range 100_000 {
			fmt.Fprintf(&lines, `{"key":"imported/%d","value":"x"}`+"\n", i*7919%100_000)
		}
		return nil
	}
	imported.do = func(_ context.Context, st *store, _ int) error {
		return st.command(lines.String(), "import -")
	}
	// The keys are deleted again, so that both systems have the same keys in the later rows.
	removed := of("del.prefix", "delete them", 1, "del --prefix imported/", "")
	return []call{
		of("get", "50 gets", 50, "get KEY", "get KEY"),
		of("set", "50 puts", 50, "set NEW x", "put NEW x"),
		of("cas", "50 compare-and-swaps", 50, "set NEW y --if-value x", ""),
		of("del", "50 deletes", 50, "del --prefix NEW", "del --prefix NEW"),
		of("txn", "50 transactions", 50, "txn -", "txn"),
		of("lease", "50 grants", 50, "lease grant 3600", "lease grant 3600"),
		of("lock", "20 locks", 20, "lock NEW -- true", "lock NEW -- true"),
		of("list", "list all keys", 1, "get "+all, "get "+all),
		of("list.json", "list all keys as JSON", 1, "get -o json "+all, "get -w json "+all),
		of("list.keys", "list all keys without values", 1,
			"get --keys-only "+all, "get --keys-only "+all),
		of("show", "show a namespace", 1, "show "+namespace(7), ""),
		of("watch", "replay a namespace", 1,
			fmt.Sprint("watch --rev EMPTY --limit ", keys/namespaces, " ", one), ""),
		of("history", "the history of a namespace", 1, "history "+one, ""),
		of("revert", "compare all keys with an earlier revision", 1,
			"revert --dry-run --rev FULL "+all, ""),
		of("du", "du", 1, "du", ""),
		of("export", "export all keys", 1, "export "+allPods, ""),
		imported, removed,
	}
}
