// Command takeover-pause fills an etcd cluster, and lets kvctl take it over twice: with only the
// binary replaced, and after a preparation. It prints the longest time without a write through the
// first member, the additional disk space, and the time of a bare scan of the database.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/process"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	members    = flag.Int("members", 3, "the number of members")
	megabytes  = flag.Int("mb", 100, "the size of all values, in MB")
	valueBytes = flag.Int("value-bytes", 10_000, "the size of each value, which is random")
)

// limit bounds each wait.
const limit = 10 * time.Minute

func main() {
	flag.Parse()
	options := cluster.Options{System: cluster.Etcd, Members: *members}
	options.EtcdFlags = []string{fmt.Sprint("--quota-backend-bytes=", int64(*megabytes)*3e6+2e9)}
	// One entry has 100 puts. With the default counts, etcd would keep all data in memory twice.
	options.EtcdFlags = append(options.EtcdFlags, "--snapshot-count=100", "--snapshot-catchup-entries=50")
	if err := suite.WithCluster(options, run); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(c *cluster.Cluster) error {
	client, err := suite.NewClient(c.Endpoints()[0])
	if err != nil {
		return err
	}
	defer client.Close()
	keys := *megabytes * 1e6 / *valueBytes
	if err := fill(client, keys); err != nil {
		return fmt.Errorf("filling etcd: %w", err)
	}
	for _, isPrepared := range []bool{false, true} {
		if isPrepared {
			if err := returnToEtcd(c); err != nil {
				return err
			}
		}
		if err := measure(c, client, isPrepared); err != nil {
			return err
		}
		if err := checkCount(c.Endpoints()[c.Size()-1], keys); err != nil {
			return err
		}
	}
	return nil
}

func fill(client *clientv3.Client, keys int) error {
	perTxn := min(100, max(1, 1e6 / *valueBytes))
	errs := make([]error, 4)
	var writers sync.WaitGroup
	for writer := range errs {
		writers.Go(func() {
			value := make([]byte, *valueBytes)
			for first := writer * perTxn; first < keys && errs[writer] == nil; first += len(errs) * perTxn {
				var puts []clientv3.Op
				for key := first; key < min(keys, first+perTxn); key++ {
					_, _ = rand.Read(value) // It never fails.
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("/data/%08x", uint32(key)*2654435761), string(value)))
				}
				errs[writer] = retry(time.Minute, func(ctx context.Context) error {
					_, err := client.Txn(ctx).Then(puts...).Commit()
					return err
				})
			}
		})
	}
	writers.Wait()
	return errors.Join(errs...)
}

// retry repeats a request until it succeeds. Each attempt has its own timeout.
func retry(timeout time.Duration, request func(context.Context) error) (err error) {
	for deadline := time.Now().Add(limit); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err = request(ctx)
		cancel()
		if err == nil {
			break
		}
	}
	return err
}

func measure(c *cluster.Cluster, client *clientv3.Client, isPrepared bool) error {
	syscall.Sync()
	before, name := diskBytes(c), "not prepared"
	peak := watchDisk(c)
	if isPrepared {
		began := time.Now()
		for i := range c.Size() {
			if err := prepare.Run(c.Flags(i)); err != nil {
				return err
			}
		}
		name = fmt.Sprintf("prepared in %.1f s per member", time.Since(began).Seconds()/float64(c.Size()))
	}
	var steps []string
	for i := range c.Size() {
		pause, ready, err := replace(c, client, i)
		if err != nil {
			return fmt.Errorf("member %d: %w", i+1, err)
		}
		steps = append(steps, fmt.Sprintf("%.1f s (serves after %.1f s)", pause.Seconds(), ready.Seconds()))
	}
	added := (peak() - before) / int64(c.Size())
	scan, err := scanDatabase(filepath.Join(c.DataDir(0), "member/etcd/snap/db"))
	summary.Printf("%d MB, %s: pause at each member %s; at most %d MB more disk space per member; bare scan %.1f s",
		*megabytes, name, strings.Join(steps, ", "), added/1e6, scan.Seconds())
	return err
}

// replace returns the longest time without a write, and the time until the member serves a read.
func replace(c *cluster.Cluster, client *clientv3.Client, member int) (pause, ready time.Duration, err error) {
	began := time.Now()
	if err := c.TakeOver(member); err != nil {
		return 0, 0, err
	}
	served := make(chan error, 1)
	go func() {
		err := checkCount(c.Endpoints()[member], -1)
		ready = time.Since(began)
		served <- err
	}()
	for last, isServed := began, false; !isServed && err == nil; last = time.Now() {
		time.Sleep(10 * time.Millisecond)
		isServed = len(served) > 0
		err = retry(500*time.Millisecond, func(ctx context.Context) error {
			_, err := client.Put(ctx, "/probe", "")
			return err
		})
		pause = max(pause, time.Since(last))
	}
	err = errors.Join(err, <-served)
	return pause, ready, err
}

// checkCount waits for a linearizable read, and then compares the number of keys unless it is -1.
func checkCount(endpoint string, keys int) error {
	client, err := suite.NewClient(endpoint)
	if err != nil {
		return err
	}
	defer client.Close()
	err = retry(500*time.Millisecond, func(ctx context.Context) error {
		_, err := client.Get(ctx, "/probe")
		return err
	})
	if err != nil || keys < 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	found, err := client.Get(ctx, "/data/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && found.Count != int64(keys) {
		return fmt.Errorf("%s has %d keys, expected %d", endpoint, found.Count, keys)
	}
	return err
}

// returnToEtcd starts etcd on the files that the takeover has kept, without the later writes.
func returnToEtcd(c *cluster.Cluster) (err error) {
	for i := range c.Size() {
		c.Kill(i)
	}
	for i := range c.Size() {
		const restore = `cd "$0" && mv member taken && mv taken/etcd member && rm -r taken`
		err = errors.Join(err, process.Run("sh", "-c", restore, c.DataDir(i)), c.Replace(i, os.Getenv("ETCD_BIN")))
	}
	for _, endpoint := range c.Endpoints() {
		err = errors.Join(err, checkCount(endpoint, -1))
	}
	return err
}

// scanDatabase reads the file once, in order.
func scanDatabase(path string) (time.Duration, error) {
	began := time.Now()
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	for buffer := make([]byte, 1<<20); err == nil; {
		_, err = file.Read(buffer)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return time.Since(began), err
}

// diskBytes is the space of all data directories. A file with several links counts once.
func diskBytes(c *cluster.Cluster) (bytes int64) {
	inodes := map[uint64]bool{}
	for i := range c.Size() {
		// A file may disappear during the walk, and then does not count.
		_ = filepath.WalkDir(c.DataDir(i), func(path string, _ fs.DirEntry, _ error) error {
			var status syscall.Stat_t
			if syscall.Lstat(path, &status) == nil && !inodes[status.Ino] {
				inodes[status.Ino] = true
				bytes += status.Blocks * 512
			}
			return nil
		})
	}
	return bytes
}

// watchDisk returns a function that ends the watch, and returns the highest diskBytes.
func watchDisk(c *cluster.Cluster) func() int64 {
	var isDone atomic.Bool
	peak := make(chan int64)
	go func() {
		var highest int64
		for ; !isDone.Load(); time.Sleep(200 * time.Millisecond) {
			highest = max(highest, diskBytes(c))
		}
		peak <- max(highest, diskBytes(c))
	}()
	return func() int64 {
		isDone.Store(true)
		return <-peak
	}
}
