// Command load sends requests to etcd's API through the official Go client, checks the responses,
// and prints the report of ../../src/load/report.rs as JSON. Its keys, values and flags are those
// of the Rust load generator in ../../src/drive.
package main

import (
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"kvctl/interop/internal/cluster"
)

var (
	endpoints   = flag.String("endpoint", "", "HOST:PORT, or a comma-separated list")
	operation   = flag.String("operation", "put", "fill, put, get, update, list or watch")
	connections = flag.Int("clients", 1, "the number of connections; above 1 only for watch")
	callers     = flag.Int("pipeline", 1, "the maximum number of requests in flight")
	rate        = flag.Int("rate", 0, "requests per second; 0 selects a closed loop")
	seconds     = flag.Float64("seconds", 2, "how long to measure; with --rate, or until SIGUSR1")
	warmUp      = flag.Float64("warm-up", 0.4, "seconds of load before the measurement")
	keys        = flag.Int("keys", 100_000, "the number of keys; at least --pipeline")
	valueBytes  = flag.Int("value-bytes", 100, "the size of a value; at least 11")
	pageKeys    = flag.Int64("page", 500, "the number of keys in a page of list")
	watchers    = flag.Int("watchers", 1000, "the number of watchers; watch also needs --rate")
	caFile      = flag.String("cacert", "", "use TLS, and verify the servers with this CA")
	login       = flag.String("user", "", "log in with NAME:PASSWORD")
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	isWatch := *operation == "watch"
	if *endpoints == "" || min(*connections, *callers, *watchers) < 1 || *pageKeys < 1 ||
		*keys < *callers || *valueBytes < headerBytes || *seconds <= 0 || *warmUp < 0 ||
		*rate < 0 || isWatch && *rate == 0 || !isWatch && *connections > 1 {
		flag.Usage()
		os.Exit(2)
	}
	result, err := run()
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(result)
	}
	if err != nil {
		log.Fatalf("%s: %v", *operation, err)
	}
}

func run() (report, error) {
	client, err := connect(strings.Split(*endpoints, ",")...)
	if err != nil {
		return report{}, err
	}
	defer client.Close()
	load := workload{client, make([]int64, *keys)}
	switch *operation {
	case "fill":
		return load.fill()
	case "put":
		return measure(newSchedule(), load.put), nil
	case "get":
		return measure(newSchedule(), load.get), nil
	case "update":
		if err := load.readRevisions(); err != nil {
			return report{}, err
		}
		return measure(newSchedule(), load.update), nil
	case "list":
		return load.list()
	case "watch":
		return load.watch()
	}
	return report{}, fmt.Errorf("unknown operation; run %s --help", os.Args[0])
}

// connect returns a client with one connection to each endpoint.
func connect(endpoints ...string) (*clientv3.Client, error) {
	var security *tls.Config
	if *caFile != "" {
		var err error
		if security, err = cluster.TrustOnly(*caFile); err != nil {
			return nil, err
		}
	}
	user, password, _ := strings.Cut(*login, ":")
	return clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: security, Username: user, Password: password,
		DialTimeout: patience, Logger: zap.NewNop(),
	})
}
