package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/suite"
)

// An ending is what a workload does just before the snapshot.
type ending int

const (
	withHistory ending = iota
	// The last revision is a delete that is compacted, and the database is defragmented.
	afterCompaction
	duringCompaction
	endings
)

type workload struct {
	ctx    context.Context
	random *rand.Rand
	end    ending
	client *clientv3.Client
	leases []clientv3.LeaseID
	// passwords has an empty password for a user that has none.
	passwords map[string]string
}

func newWorkload(ctx context.Context, seed uint64, end ending) *workload {
	random := rand.New(rand.NewPCG(seed, 0))
	return &workload{ctx: ctx, random: random, end: end, passwords: map[string]string{}}
}

// run returns a client that is logged in as root.
func (w *workload) run(endpoint string, operations int) (root *clientv3.Client, err error) {
	if w.client, err = suite.NewClient(endpoint); err != nil {
		return nil, err
	}
	defer w.client.Close()
	for range operations {
		if err := w.step(); err != nil {
			return nil, err
		}
	}
	if err := w.addUsers(); err != nil {
		return nil, err
	}
	if err := w.finish(); err != nil {
		return nil, err
	}
	if _, err := w.client.AuthEnable(w.ctx); err != nil {
		return nil, err
	}
	return w.login(endpoint, "root", w.passwords["root"])
}

func (w *workload) login(endpoint, user, password string) (*clientv3.Client, error) {
	return suite.Connect(clientv3.Config{
		Endpoints: []string{endpoint}, Username: user, Password: password, Context: w.ctx,
	})
}

func (w *workload) bytes(count int) string {
	data := make([]byte, count)
	for i := range data {
		data[i] = byte(w.random.Uint32())
	}
	return string(data)
}

func (w *workload) key() string {
	switch n := w.random.IntN(100); {
	case n < 2:
		return "long/" + w.bytes(4091)
	case n < 5:
		return []string{"\x00", "\xff", "\xff\xff", "compact_rev_key"}[w.random.IntN(4)]
	case n < 20:
		return w.bytes(1 + w.random.IntN(3))
	default:
		return fmt.Sprintf("/%d/%02d", w.random.IntN(8), w.random.IntN(60))
	}
}

func (w *workload) put(key string) clientv3.Op {
	size := w.random.IntN([]int{1, 20, 300, 5000}[w.random.IntN(4)])
	if len(w.leases) > 0 && w.random.IntN(4) == 0 {
		lease := w.leases[w.random.IntN(len(w.leases))]
		return clientv3.OpPut(key, w.bytes(size), clientv3.WithLease(lease))
	}
	return clientv3.OpPut(key, w.bytes(size))
}

func (w *workload) step() (err error) {
	switch n := w.random.IntN(1000); {
	case n < 650:
		_, err = w.client.Do(w.ctx, w.put(w.key()))
	case n < 660:
		_, err = w.client.Put(w.ctx, w.key(), w.bytes(w.random.IntN(1_500_000)))
	case n < 760:
		key := w.key()
		_, err = w.client.Txn(w.ctx).
			Then(w.put(key+"/a"), clientv3.OpDelete(key), w.put(key[:1]+"/b/")).Commit()
		if len(key) > 4000 && err == nil {
			// That key exceeds kvctl's limit, which must not matter once it is only history.
			_, err = w.client.Delete(w.ctx, key+"/a")
		}
	case n < 910:
		_, err = w.client.Delete(w.ctx, w.key())
	case n < 920:
		prefix := fmt.Sprintf("/%d/%d", w.random.IntN(8), w.random.IntN(6))
		_, err = w.client.Delete(w.ctx, prefix, clientv3.WithPrefix())
	case n < 970:
		err = w.grant()
	case n < 985 && len(w.leases) > 0:
		i := w.random.IntN(len(w.leases))
		_, err = w.client.Revoke(w.ctx, w.leases[i])
		w.leases = slices.Delete(w.leases, i, i+1)
	case w.end == duringCompaction:
	case n < 995:
		err = w.compact(w.random.Int64N(50), clientv3.WithCompactPhysical())
	default:
		_, err = w.client.Defragment(w.ctx, w.client.Endpoints()[0])
	}
	return err
}

// grant chooses the ID itself, so that half of the IDs are negative.
func (w *workload) grant() error {
	request := &pb.LeaseGrantRequest{ID: int64(w.random.Uint64()), TTL: 3600 + w.random.Int64N(1e6)}
	_, err := clientv3.RetryLeaseClient(w.client).LeaseGrant(w.ctx, request)
	w.leases = append(w.leases, clientv3.LeaseID(request.ID))
	return err
}

// compact keeps this many revisions before the current one.
func (w *workload) compact(kept int64, options ...clientv3.CompactOption) error {
	response, err := w.client.Get(w.ctx, "key")
	if err != nil {
		return err
	}
	_, err = w.client.Compact(w.ctx, max(response.Header.Revision-kept, 1), options...)
	if errors.Is(err, rpctypes.ErrCompacted) {
		return nil
	}
	return err
}

func (w *workload) finish() error {
	if w.end == withHistory {
		return nil
	}
	err := errors.Join(second(w.client.Put(w.ctx, "last", "")), second(w.client.Delete(w.ctx, "last")))
	if w.end == duringCompaction {
		return errors.Join(err, w.compact(0))
	}
	return errors.Join(err, w.compact(0, clientv3.WithCompactPhysical()),
		second(w.client.Defragment(w.ctx, w.client.Endpoints()[0])))
}

func second[T any](_ T, err error) error { return err }

func (w *workload) addUsers() error {
	var errs []error
	do := func(_ any, err error) { errs = append(errs, err) }
	for role := range 6 {
		name := fmt.Sprint("role-", role)
		do(w.client.RoleAdd(w.ctx, name))
		for _, group := range w.random.Perm(8)[:w.random.IntN(5)] {
			key := fmt.Sprintf("/%d/%02d", group, w.random.IntN(30))
			end := []string{"", "\x00", clientv3.GetPrefixRangeEnd(key[:3]), key[:3] + "45"}
			kind := clientv3.PermissionType(w.random.IntN(3))
			do(w.client.RoleGrantPermission(w.ctx, name, key, end[w.random.IntN(4)], kind))
		}
	}
	for i, name := range []string{"root", "ana", "bo", "zoë", "changed", "certificate"} {
		w.passwords[name] = fmt.Sprintf("pä ss%d-%x", i, w.random.Uint64())
		if name == "certificate" {
			w.passwords[name] = ""
		}
		options := &clientv3.UserAddOptions{NoPassword: w.passwords[name] == ""}
		do(w.client.UserAddWithOptions(w.ctx, name, w.passwords[name], options))
		for _, role := range w.random.Perm(6)[:1+w.random.IntN(3)] {
			do(w.client.UserGrantRole(w.ctx, name, fmt.Sprint("role-", role)))
		}
	}
	w.passwords["changed"] = "second"
	do(w.client.UserChangePassword(w.ctx, "changed", "second"))
	do(w.client.RoleDelete(w.ctx, "role-5"))
	do(w.client.UserGrantRole(w.ctx, "root", "root"))
	return errors.Join(errs...)
}
