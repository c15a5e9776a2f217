// This file compares a takeover of killed members with etcd's own restart, and then returns to etcd.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/process"
	"kvctl/interop/internal/state"
	"kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

var (
	etcds   = flag.String("takeover", "", "the programs of etcd to take over, separated by commas")
	etcdutl = flag.String("etcdutl", "", "the program etcdutl")
	bbolt   = flag.String("bbolt", "", "the program bbolt")
)

func runTakeovers() error {
	programs := strings.Split(*etcds, ",")
	for _, program := range programs {
		output, err := exec.Command(program, "--version").Output()
		if err != nil {
			return err
		}
		var total counts
		version, failed := strings.Fields(string(output))[2], 0
		for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
			t := takeover{workload: newWorkload(context.Background(), seed, withHistory), total: &total}
			// Every release restores the backups that follow a takeover of every other.
			t.from, t.to = program, programs[seed%uint64(len(programs))]
			t.seed = seed
			t.isCurrent = strings.HasPrefix(version, "3.7.")
			options := cluster.Options{System: cluster.Etcd, Members: 1, Binary: program}
			options.EtcdFlags = []string{"--snapshot-count=1000000"}
			if seed%3 == 0 {
				options.Members = 3
			}
			if err := suite.WithCluster(options, t.run); err != nil {
				return fmt.Errorf("etcd %s, -seed %d: %w", version, seed, err)
			}
			failed += t.failed
		}
		summary.Printf("etcd %s: %d takeovers with %d failing requests, and their backups; "+
			"%d keys and events, %d logins and %d access checks equal",
			version, *seeds, failed, total.keys, total.logins, total.checks)
	}
	return nil
}

type takeover struct {
	*workload
	seed uint64
	// from and to are programs of etcd.
	from, to string
	// isCurrent means that from checks all permissions, so that none of its results is ambiguous.
	isCurrent bool
	failed    int
	// continued describes the state right after the takeover.
	continued []string
	total     *counts
}

func (t *takeover) run(c *cluster.Cluster) (err error) {
	var cancel context.CancelFunc
	t.ctx, cancel = context.WithTimeout(t.ctx, 10*time.Minute)
	defer cancel()
	endpoint := c.Endpoints()[0]
	root, err := t.workload.run(endpoint, *operations/2)
	if err != nil {
		return fmt.Errorf("workload: %w", err)
	}
	defer root.Close()
	// etcd commits its database often, so an earlier copy of it leaves much more to replay.
	earlier, plan := filepath.Join(c.Dir(), "earlier.db"), prepare.PlanFor(t.seed, c)
	err = errors.Join(state.Save(t.ctx, root, earlier), plan.Reach(prepare.Early),
		t.runWithFailures(endpoint, root), plan.Reach(prepare.Late))
	if err != nil {
		return err
	}
	killed, err := t.describe(endpoint)
	if err != nil {
		return err
	}
	for i := range c.Size() {
		c.Kill(i)
	}
	for i := range c.Size() {
		if t.random.IntN(4) == 0 {
			continue
		}
		database := c.DataDir(i) + "/member/snap/db"
		if err := process.Run("sh", "-c", `head -c -32 "$0" >"$1"`, earlier, database); err != nil {
			return err
		}
	}
	if c.Size() == 1 {
		err = t.takeOverMember(c)
	} else {
		err = t.takeOverCluster(c)
	}
	if err != nil {
		return fmt.Errorf("after the takeover: %w", err)
	}
	if err := state.Equal(killed, t.continued); err != nil {
		return fmt.Errorf("compared with the state before the kill: %w", err)
	}
	if err := t.returnToEtcd(c); err != nil {
		return fmt.Errorf("after the return to %s: %w", t.to, err)
	}
	return nil
}

func (t *takeover) takeOverMember(c *cluster.Cluster) (err error) {
	data := c.DataDir(0)
	err = errors.Join(process.Run("cp", "-a", data, data+".copy"), c.TakeOver(0), c.WaitHealthy())
	if err != nil {
		return err
	}
	if t.continued, err = t.describe(c.Endpoints()[0]); err != nil {
		return err
	}
	return t.compareWith(c, t.from, data+".copy")
}

// takeOverCluster first restarts etcd on copies. They need the same peer URLs, so the two clusters
// run one after the other.
func (t *takeover) takeOverCluster(c *cluster.Cluster) error {
	for i := range c.Size() {
		err := process.Run("cp", "-a", c.DataDir(i), c.DataDir(i)+".killed")
		if err = errors.Join(err, c.Restart(i)); err != nil {
			return err
		}
	}
	want, err := t.describe(c.Endpoints()[0])
	for i := range c.Size() {
		c.Kill(i)
		err = errors.Join(err, process.Run("sh", "-c", `rm -r "$0" && mv "$0.killed" "$0"`, c.DataDir(i)))
	}
	for _, i := range t.random.Perm(c.Size()) {
		err = errors.Join(err, c.TakeOver(i))
	}
	if err = errors.Join(err, c.WaitHealthy()); err != nil {
		return err
	}
	for _, endpoint := range c.Endpoints() {
		t.continued, err = t.describe(endpoint)
		if err = errors.Join(err, state.Equal(want, t.continued)); err != nil {
			return err
		}
	}
	return nil
}

// runWithFailures mixes the workload with requests that etcd may reject when it applies them.
func (t *takeover) runWithFailures(endpoint string, root *clientv3.Client) error {
	ana, err := t.login(endpoint, "ana", t.passwords["ana"])
	if err != nil {
		return err
	}
	defer ana.Close()
	t.client = root
	for range *operations / 4 {
		if err := t.step(); err != nil {
			return err
		}
		if t.risk(root, ana) != nil {
			t.failed++
		}
	}
	return nil
}

func (t *takeover) risk(root, ana *clientv3.Client) error {
	key, other := fmt.Sprintf("/%d/%02d", t.random.IntN(8), t.random.IntN(60)), t.key()
	lease, role := t.leases[t.random.IntN(len(t.leases))], fmt.Sprint("role-", t.random.IntN(8))
	put, user := clientv3.OpPut(key, "risky"), fmt.Sprint("user-", t.random.IntN(3))
	txn := func(client *clientv3.Client, operations ...clientv3.Op) error {
		compare := clientv3.Compare(clientv3.Version(key), "<", t.random.Int64N(4))
		return second(client.Txn(t.ctx).If(compare).Then(operations...).Else(clientv3.OpDelete(key)).Commit())
	}
	requests := []func() error{
		func() error { return second(ana.Do(t.ctx, put)) },
		func() error { return second(ana.Put(t.ctx, key, "", clientv3.WithPrevKV())) },
		func() error { return second(ana.Put(t.ctx, key, "", clientv3.WithLease(lease))) },
		func() error { return second(ana.Delete(t.ctx, key, clientv3.WithRange(key+"~"))) },
		func() error { return second(ana.RoleAdd(t.ctx, role)) },
		func() error { return txn(ana, put) },
		func() error { return second(root.Put(t.ctx, key, "", clientv3.WithLease(lease^1))) },
		func() error { return second(root.Put(t.ctx, key, "", clientv3.WithIgnoreValue())) },
		func() error { return txn(root, clientv3.OpDelete("/7/5", clientv3.WithFromKey()), put) },
		func() error { return second(root.Compact(t.ctx, t.random.Int64N(3)<<40)) },
		func() error { return second(root.Revoke(t.ctx, lease^1)) },
		func() error {
			request := &pb.LeaseGrantRequest{ID: int64(lease), TTL: 77}
			return second(clientv3.RetryLeaseClient(root).LeaseGrant(t.ctx, request))
		},
		func() error { return second(root.RoleAdd(t.ctx, role)) },
		func() error { return second(root.UserGrantRole(t.ctx, "ana", role)) },
		func() error { return second(root.UserRevokeRole(t.ctx, "ana", role)) },
		func() error {
			kind := clientv3.PermissionType(t.random.IntN(3))
			// A range that another one of the role starts with could be granted twice.
			return second(root.RoleGrantPermission(t.ctx, role, key[:3], key[:3]+"~", kind))
		},
		func() error { return second(root.RoleRevokePermission(t.ctx, role, key[:3], key[:3]+"~")) },
		func() error {
			err := second(root.UserAdd(t.ctx, user, key))
			if err == nil {
				t.passwords[user] = key
			}
			return err
		},
		func() error {
			err := second(root.UserChangePassword(t.ctx, user, key))
			if err == nil {
				t.passwords[user] = key
			}
			return err
		},
		func() error { delete(t.passwords, user); return second(root.UserDelete(t.ctx, user)) },
	}
	if t.isCurrent {
		requests = append(requests,
			// Earlier releases drop the reads when they replay a transaction, which then succeeds.
			func() error { return txn(root, put, clientv3.OpGet(other, clientv3.WithRev(t.random.Int64N(3000)))) },
			func() error { return txn(ana, clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut(other, "")}, nil)) },
			func() error { return txn(ana, clientv3.OpPut(key, "", clientv3.WithLease(lease))) })
	}
	return requests[t.random.IntN(len(requests))]()
}

// returnToEtcd writes more, and restores a backup of kvctl with etcd's own programs.
func (t *takeover) returnToEtcd(c *cluster.Cluster) (err error) {
	if t.client, err = t.login(c.Endpoints()[0], "root", t.passwords["root"]); err != nil {
		return err
	}
	defer t.client.Close()
	for range *operations / 10 {
		if err := t.step(); err != nil {
			return err
		}
	}
	file, data, peer := filepath.Join(c.Dir(), "kvctl.db"), c.DataDir(0)+".restored", "http://"+c.Host()+":2380"
	err = errors.Join(state.Save(t.ctx, t.client, file), process.Run(*bbolt, "check", file),
		process.Run(*etcdutl, "snapshot", "status", file),
		process.Run(*etcdutl, "snapshot", "restore", file, "--data-dir", data,
			"--initial-cluster", "default="+peer, "--initial-advertise-peer-urls", peer))
	if err != nil {
		return err
	}
	return t.compareWith(c, t.to, data)
}

// compareWith starts etcd on a data directory, and compares it with the member of c.
func (t *takeover) compareWith(c *cluster.Cluster, program, data string) error {
	endpoint := c.Host() + ":2379"
	server, err := process.StartLogged(exec.Command(program, "--data-dir", data, "--bcrypt-cost=4",
		"--listen-client-urls", "http://"+endpoint, "--advertise-client-urls", "http://"+endpoint,
		"--listen-peer-urls", "http://"+c.Host()+":2380"), data+".log")
	if err != nil {
		return err
	}
	defer server.Kill()
	want, err1 := t.describe(endpoint)
	got, err2 := t.describe(c.Endpoints()[0])
	if err := errors.Join(err1, err2, state.Equal(want, got)); err != nil {
		return err
	}
	t.total.keys += len(want)
	if err := t.compareAccess(endpoint, c.Endpoints()[0], t.total); err != nil {
		return err
	}
	// Deleting and compacting everything makes bbolt merge the pages that kvctl has written.
	root, err := t.login(endpoint, "root", t.passwords["root"])
	if err != nil {
		return err
	}
	defer root.Close()
	deleted, err := root.Delete(t.ctx, "", clientv3.WithPrefix())
	if err == nil && deleted.Deleted > 0 {
		_, err = root.Compact(t.ctx, deleted.Header.Revision, clientv3.WithCompactPhysical())
	}
	return err
}

// describe returns everything that root can read.
func (t *takeover) describe(endpoint string) ([]string, error) {
	client, err := t.login(endpoint, "root", t.passwords["root"])
	for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); {
		time.Sleep(100 * time.Millisecond)
		client, err = t.login(endpoint, "root", t.passwords["root"])
	}
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return state.Describe(t.ctx, client)
}
