// Command etcd-load loads etcd through its official Go client, in a closed loop on one connection.
// It uses the keys and values of ../src/load/keys.rs and prints the report of ../src/load/report.rs.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	keys       = 100_000
	valueBytes = 100
	warmUp     = 400 * time.Millisecond
)

// padding follows the key number and the stamp in each value.
var padding = strings.Repeat("x", valueBytes-len("0000000000 0000000000000000 "))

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

// request sends one put, or one linearizable get, for a random key.
func request(client *clientv3.Client, operation string) error {
	number := fmt.Sprintf("%010d", rand.IntN(keys))
	if operation == "put" {
		value := fmt.Sprintf("%s %016x %s", number, rand.Uint64(), padding)
		_, err := client.Put(context.Background(), "bench/"+number, value)
		return err
	}
	response, err := client.Get(context.Background(), "bench/"+number)
	if err != nil {
		return err
	}
	if len(response.Kvs) != 1 || !strings.HasPrefix(string(response.Kvs[0].Value), number) {
		return errors.New("the key is missing or has a wrong value")
	}
	return nil
}

// measure runs the callers and reports the requests that complete after the warm-up.
func measure(client *clientv3.Client, operation string, callers int, seconds float64) report {
	result := report{Seconds: seconds}
	from := time.Now().Add(warmUp)
	until := from.Add(time.Duration(seconds * float64(time.Second)))
	var latencies []int64
	var mutex sync.Mutex
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for start := time.Now(); start.Before(until); start = time.Now() {
				err := request(client, operation)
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

func main() {
	endpoint := flag.String("endpoint", "", "the address of the leader")
	operation := flag.String("operation", "put", "put or get")
	connections := flag.Int("clients", 1, "the number of connections; must be 1")
	callers := flag.Int("pipeline", 1, "the number of requests in flight")
	seconds := flag.Float64("seconds", 2, "how long to measure")
	flag.Parse()
	if *endpoint == "" || *connections != 1 || (*operation != "put" && *operation != "get") {
		flag.Usage()
		os.Exit(2)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	result := measure(client, *operation, *callers, *seconds)
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	result.LoadCPUSeconds = time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
