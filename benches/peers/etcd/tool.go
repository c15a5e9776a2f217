// This file runs etcd's own tools/benchmark, with the settings of etcd's documentation.

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

func etcdTool(z sizes) *section {
	of := func(name, title string, arguments ...string) *row {
		arguments = append(arguments,
			"--conns=100", "--clients=1000", "--precise", fmt.Sprint("--total=", z.ListKeys/2))
		return &row{
			Name: "tool." + name, Title: title,
			measure: func(s *servers) (figures, error) { return runTool(s, arguments) },
		}
	}
	return &section{
		Name: "tool", Title: "etcd's own benchmark tool",
		Notes: fmt.Sprintf(`etcd's tools/benchmark sends %s requests to all servers, from 1,000
			clients on 100 connections. Keys have 8 bytes and values 256 bytes. These are the
			settings of the page on performance in etcd's documentation.`, thousands(z.ListKeys/2)),
		groups: []group{{rows: []*row{
			of("put", "put", "put", "--key-size=8", "--sequential-keys", "--val-size=256",
				"--key-space-size=100000"),
			of("range", "linearizable range", "range", "key", "--consistency=l"),
		}}},
	}
}

func runTool(s *servers, arguments []string) (figures, error) {
	endpoints := "--endpoints=" + strings.Join(s.cluster.Endpoints(), ",")
	var output bytes.Buffer
	command := exec.Command(os.Getenv("ETCD_BENCHMARK_BIN"), append(arguments, endpoints)...)
	command.Stdout = &output
	if err := runFor(command, 5*patience); err != nil {
		return nil, err
	}
	text := strings.ReplaceAll(output.String(), "\n  ", "\n")
	if _, failures, found := strings.Cut(text, "Error distribution:"); found {
		return nil, fmt.Errorf("requests failed: %s", failures)
	}
	rate, hasRate := numberAfter(text, "Requests/sec:")
	p99, hasLatency := numberAfter(text, "99% in")
	if !hasRate || !hasLatency {
		return nil, errors.New("the benchmark tool printed no results")
	}
	return figures{"ops_per_s": rate, "p99_ms": p99 * 1e3}, nil
}
