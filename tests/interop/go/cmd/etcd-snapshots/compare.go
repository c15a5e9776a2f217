package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"kvctl/interop/internal/state"
)

// counts is what was compared.
type counts struct{ keys, leases, logins, checks int }

// compare checks that kvctl has what etcd has. saved is the revision that kvctl has reported.
func (w *workload) compare(etcdEndpoint, kvctlEndpoint string, saved int64, total *counts) error {
	etcd, err := w.login(etcdEndpoint, "root", w.passwords["root"])
	if err != nil {
		return err
	}
	defer etcd.Close()
	kvctl, err := w.login(kvctlEndpoint, "root", w.passwords["root"])
	for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); {
		time.Sleep(100 * time.Millisecond)
		kvctl, err = w.login(kvctlEndpoint, "root", w.passwords["root"])
	}
	if err != nil {
		return fmt.Errorf("root cannot log in to kvctl: %w", err)
	}
	defer kvctl.Close()
	if err := w.compareKeys(etcd, kvctl, saved, total); err != nil {
		return err
	}
	for _, describe := range []func(context.Context, *clientv3.Client) ([]string, error){
		state.Leases, state.Auth,
	} {
		want, err1 := describe(w.ctx, etcd)
		got, err2 := describe(w.ctx, kvctl)
		if err := errors.Join(err1, err2, state.Equal(want, got)); err != nil {
			return err
		}
	}
	total.leases += len(w.leases)
	if err := w.compareAccess(etcdEndpoint, kvctlEndpoint, total); err != nil {
		return err
	}
	return w.checkContinuation(etcd, kvctl, saved)
}

func (w *workload) compareKeys(etcd, kvctl *clientv3.Client, saved int64, total *counts) error {
	want, err1 := etcd.Get(w.ctx, "\x00", clientv3.WithFromKey())
	got, err2 := kvctl.Get(w.ctx, "\x00", clientv3.WithFromKey())
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if want.Header.Revision != saved || got.Header.Revision <= saved {
		return fmt.Errorf("etcd is at revision %d, but kvctl read %d and continues at %d",
			want.Header.Revision, saved, got.Header.Revision)
	}
	if len(want.Kvs) != len(got.Kvs) || len(want.Kvs) == 0 {
		return fmt.Errorf("etcd has %d keys, kvctl has %d", len(want.Kvs), len(got.Kvs))
	}
	for i := range want.Kvs {
		if !proto.Equal(want.Kvs[i], got.Kvs[i]) {
			return fmt.Errorf("etcd has %.300v, kvctl has %.300v", want.Kvs[i], got.Kvs[i])
		}
	}
	total.keys += len(want.Kvs)
	return nil
}

// compareAccess logs in as each user, and compares which requests are allowed.
func (w *workload) compareAccess(etcdEndpoint, kvctlEndpoint string, total *counts) error {
	keys := make([]string, 40)
	for i := range keys {
		keys[i] = fmt.Sprintf("/%d/%02d", i%8, w.random.IntN(60))
	}
	for _, user := range slices.Sorted(maps.Keys(w.passwords)) {
		if client, err := w.login(kvctlEndpoint, user, "wrong"); err == nil {
			client.Close()
			return fmt.Errorf("kvctl accepts a wrong password of %s", user)
		}
		if w.passwords[user] == "" {
			// Without a user name the client is anonymous.
			user = ""
		}
		want, err1 := w.describeAccess(etcdEndpoint, user, keys)
		got, err2 := w.describeAccess(kvctlEndpoint, user, keys)
		if err := errors.Join(err1, err2, state.Equal(want, got)); err != nil {
			return fmt.Errorf("user %q: %w", user, err)
		}
		if user != "" {
			total.logins++
		}
		total.checks += 2 * len(keys)
	}
	return nil
}

func (w *workload) describeAccess(endpoint, user string, keys []string) (lines []string, err error) {
	client, err := w.login(endpoint, user, w.passwords[user])
	if err != nil {
		return nil, err
	}
	defer client.Close()
	for _, key := range keys {
		_, read := client.Get(w.ctx, key, clientv3.WithCountOnly())
		// The branch that does not run needs the permission too, and changes nothing.
		_, write := client.Txn(w.ctx).Else(clientv3.OpPut(key, "")).Commit()
		lines = append(lines, fmt.Sprintf("%s: read %v, write %v", key, read, write))
	}
	return lines, nil
}

// checkContinuation checks what a client of the old cluster, such as Kubernetes, does next.
func (w *workload) checkContinuation(etcd, kvctl *clientv3.Client, saved int64) error {
	for _, revision := range []int64{saved, saved + 1} {
		_, read := kvctl.Get(w.ctx, "key", clientv3.WithRev(revision))
		_, compact := kvctl.Compact(w.ctx, revision)
		event := <-kvctl.Watch(w.ctx, "key", clientv3.WithRev(revision))
		for _, err := range []error{read, compact, event.Err()} {
			if !errors.Is(err, rpctypes.ErrCompacted) {
				return fmt.Errorf("revision %d is not compacted: %v, %v, %v", revision, read, compact, event.Err())
			}
		}
	}
	old, err := etcd.Get(w.ctx, "/", clientv3.WithPrefix(), clientv3.WithLimit(1))
	if err != nil {
		return err
	}
	kv, key := old.Kvs[0], string(old.Kvs[0].Key)
	updated, err := kvctl.Txn(w.ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", kv.ModRevision)).
		Then(clientv3.OpPut(key, "new"), clientv3.OpGet(key)).Commit()
	if err != nil || !updated.Succeeded {
		return fmt.Errorf("an update at etcd's mod revision failed: %v", err)
	}
	now := updated.Responses[1].GetResponseRange().Kvs[0]
	if now.Version != kv.Version+1 || now.CreateRevision != kv.CreateRevision {
		return fmt.Errorf("%.300v was updated to %v", kv, now)
	}
	err = second(etcd.Put(w.ctx, key, "new"))
	for _, lease := range w.leases {
		err = errors.Join(err, second(etcd.Revoke(w.ctx, lease)), second(kvctl.Revoke(w.ctx, lease)))
	}
	want, err1 := etcd.Get(w.ctx, "\x00", clientv3.WithFromKey(), clientv3.WithCountOnly())
	got, err2 := kvctl.Get(w.ctx, "\x00", clientv3.WithFromKey(), clientv3.WithCountOnly())
	if err := errors.Join(err, err1, err2); err != nil || want.Count == got.Count {
		return err
	}
	return fmt.Errorf("without the leases, etcd has %d keys and kvctl has %d", want.Count, got.Count)
}
