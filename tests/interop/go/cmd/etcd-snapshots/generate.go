package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/state"
	"kvctl/interop/internal/suite"
)

// generateSnapshot fills etcd to size bytes and saves its snapshot. The values have 1 to 4 KiB, and
// a quarter of the writes replace an earlier key.
func generateSnapshot(path string, size int64) error {
	options := cluster.Options{System: cluster.Etcd, Members: 1, NoFsync: true}
	options.EtcdFlags = []string{fmt.Sprint("--quota-backend-bytes=", 2*size), "--snapshot-count=100"}
	return suite.WithCluster(options, func(c *cluster.Cluster) error {
		client, err := suite.NewClient(c.Endpoints()...)
		if err != nil {
			return err
		}
		defer client.Close()
		ctx, source := context.Background(), rand.NewChaCha8([32]byte{})
		random, value := rand.New(source), make([]byte, 4096)
		for created := 0; ; {
			puts := map[int]clientv3.Op{}
			for len(puts) < 128 {
				object := created
				if created > 0 && random.IntN(4) == 0 {
					object = random.IntN(created)
				} else {
					created++
				}
				key := fmt.Sprintf("/registry/pods/namespace-%03d/pod-%08x", object%500, uint32(object)*2654435761)
				value = value[:1024+random.IntN(3073)]
				_, _ = source.Read(value) // It never fails.
				puts[object] = clientv3.OpPut(key, string(value))
			}
			var txn []clientv3.Op
			for _, put := range puts {
				txn = append(txn, put)
			}
			if _, err := client.Txn(ctx).Then(txn...).Commit(); err != nil {
				return err
			}
			status, err := client.Status(ctx, c.Endpoints()[0])
			if err != nil {
				return err
			}
			if status.DbSize >= size {
				return state.Save(ctx, client, path)
			}
		}
	})
}
