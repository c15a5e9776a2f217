// Package state describes the contents of a store as lines of text, so that two stores can be
// compared even if they do not run at the same time.
package state

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Describe returns the keys, their history, the leases and the users. The store must have had a
// write, and with auth the client must be root.
func Describe(ctx context.Context, client *clientv3.Client) ([]string, error) {
	keys, err1 := history(ctx, client)
	leases, err2 := Leases(ctx, client)
	auth, err3 := Auth(ctx, client)
	return slices.Concat(keys, leases, auth), errors.Join(err1, err2, err3)
}

// Equal returns the first difference between two descriptions. They must not be empty.
func Equal(want, got []string) error {
	for i := range min(len(want), len(got)) {
		if want[i] != got[i] {
			return fmt.Errorf("etcd has %.300s, kvctl has %.300s", want[i], got[i])
		}
	}
	if len(want) != len(got) || len(want) == 0 {
		return fmt.Errorf("etcd has %d items, kvctl has %d", len(want), len(got))
	}
	return nil
}

func history(ctx context.Context, client *clientv3.Client) (lines []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	current, err := client.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	oldest := max(1, (<-client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1))).CompactRevision)
	first, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(oldest))
	if err != nil {
		return nil, err
	}
	for _, kv := range first.Kvs {
		lines = append(lines, describeKey(kv))
	}
	// Releases of etcd differ in the events of the compacted revision itself.
	events := client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(oldest+1), clientv3.WithPrevKV())
	for seen := oldest; seen < current.Header.Revision; {
		response, isOpen := <-events
		if !isOpen || response.Err() != nil {
			return nil, fmt.Errorf("the history ends at revision %d: %v", seen, response.Err())
		}
		for _, e := range response.Events {
			lines = append(lines, fmt.Sprint(e.Type, " ", describeKey(e.Kv), " after ", describeKey(e.PrevKv)))
			seen = e.Kv.ModRevision
		}
	}
	for _, kv := range current.Kvs {
		lines = append(lines, describeKey(kv))
	}
	return append(lines, fmt.Sprintf("revisions %d to %d", oldest, current.Header.Revision)), nil
}

func describeKey(kv *mvccpb.KeyValue) string {
	return fmt.Sprintf("%.40q at %d, version %d since %d, lease %d, value %.4x", kv.GetKey(),
		kv.GetModRevision(), kv.GetVersion(), kv.GetCreateRevision(), kv.GetLease(), sha256.Sum256(kv.GetValue()))
}

// Leases describes each lease with its granted TTL and its keys.
func Leases(ctx context.Context, client *clientv3.Client) (lines []string, err error) {
	list, err := client.Leases(ctx)
	if err != nil {
		return nil, err
	}
	for _, lease := range list.Leases {
		state, err := client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
		if err != nil {
			return nil, err
		}
		slices.SortFunc(state.Keys, bytes.Compare)
		lines = append(lines, fmt.Sprintf("lease %d, TTL %d: %q", lease.ID, state.GrantedTTL, state.Keys))
	}
	slices.Sort(lines)
	return lines, nil
}

// Auth describes the users, the roles and their permissions.
func Auth(ctx context.Context, client *clientv3.Client) (lines []string, err error) {
	users, err1 := client.UserList(ctx)
	roles, err2 := client.RoleList(ctx)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	for _, name := range users.Users {
		user, err := client.UserGet(ctx, name)
		if err != nil {
			return nil, err
		}
		lines = append(lines, fmt.Sprintf("user %s: %q", name, user.Roles))
	}
	for _, name := range roles.Roles {
		role, err := client.RoleGet(ctx, name)
		if err != nil {
			return nil, err
		}
		lines = append(lines, "role "+name)
		// This role may do everything. etcd reports that from 3.6 on, in place of its permissions.
		if name == "root" {
			continue
		}
		for _, p := range role.Perm {
			lines = append(lines, fmt.Sprintf("%v from %q to %q", p.PermType, p.Key, p.RangeEnd))
		}
	}
	return lines, nil
}

// Save writes a backup to a file.
func Save(ctx context.Context, client *clientv3.Client, path string) error {
	response, err := client.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	defer response.Snapshot.Close()
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.Copy(file, response.Snapshot)
	return err
}
