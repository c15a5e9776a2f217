// Command etcd-load loads etcd's API through the official Go client, in a closed loop with one
// connection per endpoint. By default it uses the keys and values of ../src/load/keys.rs. It prints
// the report of ../src/load/report.rs. The suite tests/interop/suites/speed also runs it.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const warmUp = 400 * time.Millisecond

type report struct {
	Ops            int     `json:"ops"`
	Answered       int     `json:"answered"`
	Failed         int     `json:"failed"`
	FirstError     string  `json:"first_error,omitempty"`
	Seconds        float64 `json:"seconds"`
	LoadCPUSeconds float64 `json:"load_cpu_seconds"`
	P50            int64   `json:"p50_us"`
	P99            int64   `json:"p99_us"`
	P999           int64   `json:"p999_us"`
}

// measure runs the callers and reports the requests that complete after the warm-up.
func measure(request func(caller int) error, callers int, seconds float64) report {
	result := report{Seconds: seconds}
	from := time.Now().Add(warmUp)
	until := from.Add(time.Duration(seconds * float64(time.Second)))
	var latencies []int64
	var mutex sync.Mutex
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			for start := time.Now(); start.Before(until); start = time.Now() {
				err := request(caller)
				end := time.Now()
				mutex.Lock()
				if err == nil {
					result.Answered++
					if end.After(from) && end.Before(until) {
						latencies = append(latencies, end.Sub(start).Microseconds())
					}
				} else if result.Failed++; result.Failed == 1 {
					result.FirstError = err.Error()
				}
				mutex.Unlock()
			}
		})
	}
	running.Wait()
	slices.Sort(latencies)
	if result.Ops = len(latencies); result.Ops > 0 {
		result.P50 = latencies[result.Ops/2]
		result.P99 = latencies[result.Ops*99/100]
		result.P999 = latencies[result.Ops*999/1000]
	}
	return result
}

func connect(endpoints []string, caFile, login string) (*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: endpoints}
	config.Username, config.Password, _ = strings.Cut(login, ":")
	if caFile != "" {
		bundle, err := os.ReadFile(caFile)
		if err != nil {
			return nil, err
		}
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		if !config.TLS.RootCAs.AppendCertsFromPEM(bundle) {
			return nil, fmt.Errorf("%s has no certificate", caFile)
		}
	}
	return clientv3.New(config)
}

func main() {
	endpoint := flag.String("endpoint", "", "the address of the leader, or a comma-separated list")
	operation := flag.String("operation", "put", "put, get or update")
	connections := flag.Int("clients", 1, "the number of connections per endpoint; must be 1")
	callers := flag.Int("pipeline", 1, "the number of requests in flight")
	seconds := flag.Float64("seconds", 2, "how long to measure")
	keys := flag.Int("keys", 100_000, "the number of keys; at least --pipeline")
	valueBytes := flag.Int("value-bytes", 100, "the size of a value")
	fill := flag.Bool("fill", false, "write every key once and exit")
	caFile := flag.String("cacert", "", "use TLS, and verify the servers with this CA")
	login := flag.String("user", "", "log in with NAME:PASSWORD")
	flag.Parse()
	load := newWorkload(*keys, *valueBytes, *callers)
	requests := map[string]func(int) error{"put": load.put, "get": load.get, "update": load.update}
	request := requests[*operation]
	if *endpoint == "" || *connections != 1 || request == nil || *keys < *callers {
		flag.Usage()
		os.Exit(2)
	}
	client, err := connect(strings.Split(*endpoint, ","), *caFile, *login)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	load.client = client
	if *fill {
		if err := load.fill(); err != nil {
			log.Fatal(err)
		}
		return
	}
	result := measure(request, *callers, *seconds)
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	result.LoadCPUSeconds = time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
