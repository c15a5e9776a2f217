// Command large-requests runs three members with the highest request limits. It sends each large
// request through the leader and through a follower, and checks that no election takes place.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

const (
	requestBytes = 32 << 20
	operations   = 100_000
)

func main() {
	suite.Main(func(system cluster.System) error {
		return suite.WithCluster(cluster.Options{
			System:           system,
			ClientCompaction: true,
			KvctlConfig: map[string][]string{"http": {
				fmt.Sprint("request_size = ", requestBytes), fmt.Sprint("txn_ops = ", operations),
			}},
			EtcdFlags: []string{
				fmt.Sprint("--max-request-bytes=", requestBytes),
				fmt.Sprint("--max-txn-ops=", operations),
			},
		}, run)
	})
}

func run(c *cluster.Cluster) error {
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	var clients []*clientv3.Client
	for _, member := range []int{leader, (leader + 1) % c.Size()} {
		client, err := suite.Connect(clientv3.Config{
			Endpoints: c.Endpoints()[member : member+1], MaxCallSendMsgSize: 2 * requestBytes,
		})
		if err != nil {
			return err
		}
		defer client.Close()
		clients = append(clients, client)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	first, err := clients[0].Get(ctx, "term")
	if err != nil {
		return err
	}
	failed := 0
	for _, s := range steps {
		for i, client := range clients {
			start := time.Now()
			err := s.run(ctx, client, fmt.Sprintf("%s/%d/", s.name, i))
			through := []string{"the leader", "a follower"}[i]
			fmt.Printf("%s: %s through %s: %.1f s\n",
				c.System(), s.name, through, time.Since(start).Seconds())
			if err != nil {
				fmt.Printf("FAIL %s: %.300s\n", s.name, err)
				failed++
			}
		}
	}
	last, err := clients[0].Get(ctx, "term")
	if err != nil {
		return err
	}
	total, terms := len(steps)*len(clients), last.Header.RaftTerm-first.Header.RaftTerm
	summary.Printf("%s: %d of %d steps passed, %d new terms", c.System(), total-failed, total, terms)
	if failed > 0 {
		err = fmt.Errorf("%d steps failed", failed)
	}
	// etcd does not promise this.
	if terms > 0 && c.System() == cluster.Kvctl {
		err = errors.Join(err, errors.New("an election took place"))
	}
	return err
}
