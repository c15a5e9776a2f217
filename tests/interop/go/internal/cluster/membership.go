package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// Rejoin replaces member i as etcd's manual describes: it kills and removes the member, deletes its
// data, adds its URL again, and starts it. The requests go to the member through.
func (c *Cluster) Rejoin(i, through int) error {
	m := c.members[i]
	c.Kill(i)
	for _, isListed := range []bool{false, true} {
		change := func(ctx context.Context, conn *grpc.ClientConn) error {
			return setListed(ctx, pb.NewClusterClient(conn), c.url(m.peerAdvertised), isListed)
		}
		// A change fails during an election, and in etcd for 5 seconds after any reconnection.
		for deadline := time.Now().Add(timeout); ; time.Sleep(200 * time.Millisecond) {
			if err := c.AsRoot(through, timeout/10, change); err == nil {
				break
			} else if time.Now().After(deadline) {
				return fmt.Errorf("replace %s: %w", m.name, err)
			}
		}
	}
	// The directory itself may be a mount point.
	files, err := os.ReadDir(c.DataDir(i))
	for _, file := range files {
		err = errors.Join(err, os.RemoveAll(filepath.Join(c.DataDir(i), file.Name())))
	}
	m.joinFlags = []string{"--initial-cluster-state=existing"}
	if c.options.System == Kvctl {
		m.joinFlags = []string{"--join", c.members[through].peerAdvertised}
	}
	return errors.Join(err, c.Restart(i))
}

// setListed adds or removes the member at url, unless an earlier attempt has done so.
func setListed(ctx context.Context, client pb.ClusterClient, url string, isListed bool) error {
	list, err := client.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	if err != nil {
		return err
	}
	at := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.PeerURLs[0] == url })
	if at < 0 && isListed {
		_, err = client.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{url}})
	} else if at >= 0 && !isListed {
		_, err = client.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: list.Members[at].ID})
	}
	return err
}
