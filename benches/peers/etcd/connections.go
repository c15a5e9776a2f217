// This file measures a server with many connections, and their return after a restart.

package main

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/procfs"
)

func manyConnections() *section {
	count := 12_000
	if *quick {
		count = 200
	}
	return &section{
		Name: "connections", Title: "Many connections",
		Notes: `Each of etcd's Go clients has one TLS connection to the same follower, and watches a
			key of its own. Memory is that of this follower. It is then killed, each key is written
			once, and it is started again. Time and CPU time last from that start until every client
			has its event.`,
		groups: []group{{setup: setup{onlyTLS: true}, rows: []*row{{
			Name: "connections", Title: thousands(count) + " connections",
			measure: func(s *servers) (figures, error) { return measureConnections(s, count) },
		}}}},
	}
}

func measureConnections(s *servers, count int) (figures, error) {
	leader, err := s.cluster.Leader()
	if err != nil {
		return nil, err
	}
	follower := (leader + 1) % s.cluster.Size()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	writer, err := s.connect(s.cluster.Endpoints()[leader])
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	watches := make([]clientv3.WatchChan, count)
	err = each(count, 32, func(i int) error {
		client, err := s.connect(s.cluster.Endpoints()[follower])
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { client.Close() })
		watches[i] = client.Watch(ctx, watchedKey(i), clientv3.WithCreatedNotify())
		created := <-watches[i]
		return errors.Join(created.Err(), ctx.Err())
	})
	if err != nil {
		return nil, err
	}
	s.settle()
	_, anonymous := procfs.Memory(s.cluster.Pid(follower))
	s.cluster.Kill(follower)
	err = each(count, 256, func(i int) error {
		return errorOf(writer.Put(ctx, watchedKey(i), "x"))
	})
	began, cpu := time.Now(), s.cpuTime()
	if err := errors.Join(err, s.cluster.Restart(follower)); err != nil {
		return nil, err
	}
	resumed := 0
	for _, watch := range watches {
		for response := range watch {
			if len(response.Events) > 0 {
				resumed++
				break
			}
		}
	}
	return figures{
		"anonymous_mib": anonymous / mebibyte, "duration_s": time.Since(began).Seconds(),
		"server_cpu_s":    (s.cpuTime() - cpu).Seconds(),
		"resumed_percent": 100 * float64(resumed) / float64(count),
	}, expect("watches resumed", resumed, count)
}
