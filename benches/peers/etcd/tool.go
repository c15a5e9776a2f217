// This file runs etcd's own tools/benchmark.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"kvctl/interop/internal/procfs"
)

const rangeKey = "key"

func etcdTool(z sizes) *section {
	of := func(name, title string, arguments ...string) *row {
		arguments = append(arguments,
			"--conns=100", "--clients=1000", "--precise", fmt.Sprint("--total=", z.ListKeys))
		return &row{
			Name: "tool." + name, Title: title,
			measure: func(s *servers) (figures, error) { return runTool(s, arguments) },
		}
	}
	return &section{
		Name: "tool", Title: "etcd's own benchmark tool",
		Notes: fmt.Sprintf(`etcd's tools/benchmark sends %s requests to all servers, from 1,000
			clients on 100 connections, as on the page on performance in etcd's documentation. The
			puts write distinct keys of 8 bytes to a new cluster, the ranges read one key, and values
			have 256 bytes.`, thousands(z.ListKeys)),
		groups: []group{{setup: setup{prepare: putRangeKey}, rows: []*row{
			of("put", "put", "put", "--key-size=8", "--sequential-keys", "--val-size=256",
				"--key-space-size=100000"),
			of("range", "linearizable range", "range", rangeKey, "--consistency=l"),
		}}},
	}
}

func putRangeKey(s *servers) error {
	conn, err := s.dialLeader()
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = pb.NewKVClient(conn).Put(context.Background(),
		&pb.PutRequest{Key: []byte(rangeKey), Value: make([]byte, 256)})
	return err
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
	rate, hasRate := procfs.NumberAfter(text, "Requests/sec:")
	p99, hasLatency := procfs.NumberAfter(text, "99% in")
	if !hasRate || !hasLatency {
		return nil, errors.New("the benchmark tool printed no results")
	}
	return figures{"ops_per_s": rate, "p99_ms": p99 * 1e3}, nil
}
