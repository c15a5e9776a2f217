// Package suite has the functions that the suites written in Go share.
package suite

import (
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"kvctl/interop/internal/cluster"
)

// Pick returns quick if tests/interop/run was called with --quick, and full otherwise.
func Pick[T any](quick, full T) T {
	if os.Getenv("INTEROP_QUICK") != "" {
		return quick
	}
	return full
}

// Main runs test for each target and exits, with code 1 if a run failed.
func Main(test func(cluster.System) error) {
	code := 0
	for _, system := range cluster.Targets() {
		if err := test(system); err != nil {
			fmt.Fprintf(os.Stderr, "error: %s: %v\n", system, err)
			code = 1
		}
	}
	os.Exit(code)
}

// WithCluster runs test against a new cluster. The logs of the servers are kept if it fails.
func WithCluster(options cluster.Options, test func(*cluster.Cluster) error) error {
	c, err := cluster.Start(options)
	if err != nil {
		return err
	}
	err = test(c)
	c.Close(err != nil)
	return err
}

// NewClient returns an official client that does not log and that reconnects without delay.
func NewClient(endpoints ...string) (*clientv3.Client, error) {
	return Connect(clientv3.Config{Endpoints: endpoints})
}

// Connect is like NewClient, for a client with more settings, such as TLS or a user.
func Connect(config clientv3.Config) (*clientv3.Client, error) {
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: time.Minute}
	reconnect.Backoff.BaseDelay = 100 * time.Millisecond
	reconnect.Backoff.MaxDelay = 300 * time.Millisecond
	config.Logger = zap.NewNop()
	config.DialOptions = append(config.DialOptions, grpc.WithConnectParams(reconnect))
	return clientv3.New(config)
}
