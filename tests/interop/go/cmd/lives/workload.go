// This file writes keys, leases and users, and the keys of the v2 API.

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/prepare"
)

// counterKey has a version that counts the writes which both systems get.
const counterKey = "counter"

// longName is the name of a user and a role that exceeds kvctl's limit.
var longName = strings.Repeat("long-name-", 30)

// send sends a list of requests to one voter. After an error, it continues with the failed one.
func (s *site) send(goal string, list []requests) error {
	running := s.filter(func(m *member) bool { return !m.isLearner && m.process != nil })
	return s.call(s.pick(running), goal, func(ctx context.Context, client *clientv3.Client) error {
		for ; len(list) > 0; list = list[1:] {
			if err := list[0](ctx, client); err != nil {
				return err
			}
		}
		return nil
	})
}

// write sends random requests. Some of them fail, such as a put with a lease that does not exist.
func (s *site) write(count int) error {
	var list []requests
	for range count {
		list = append(list, s.randomRequest())
	}
	return s.send("accept writes", list)
}

func (s *site) writeLargeValues() error {
	var list []requests
	for size := 0; size < 3_500_000; {
		value := prepare.Value(s.random)
		list, size = append(list, s.operation(clientv3.OpPut(s.key(), value))), size+len(value)
	}
	return s.send("accept writes", list)
}

func (s *site) key() string { return fmt.Sprintf("/%d/%02d", s.random.IntN(4), s.random.IntN(15)) }

func (s *site) randomRequest() requests {
	key, lease := s.key(), clientv3.LeaseID(1+s.random.IntN(4))
	value := strings.Repeat(fmt.Sprint(s.random.Uint32()), s.random.IntN(40))
	switch n := s.random.IntN(100); {
	case n < 30:
		return s.operation(clientv3.OpPut(key, value))
	case n < 45:
		return s.operation(clientv3.OpPut(key, prepare.Value(s.random)))
	case n < 60:
		return s.operation(clientv3.OpPut(key, value, clientv3.WithLease(lease)))
	case n < 70:
		return s.operation(clientv3.OpDelete(key))
	case n < 73:
		return s.operation(clientv3.OpDelete(key[:4], clientv3.WithPrefix()))
	case n < 83:
		return s.operation(clientv3.OpTxn(
			[]clientv3.Cmp{clientv3.Compare(clientv3.Version(key), "<", 2)},
			[]clientv3.Op{clientv3.OpPut(key, value), clientv3.OpPut(key+"/child", value)},
			[]clientv3.Op{clientv3.OpDelete(key)}))
	case n < 96:
		// No lease expires during a life, because the two systems run at different times.
		return grant(lease, 36_000+s.random.Int64N(1e6))
	default:
		return func(ctx context.Context, client *clientv3.Client) error {
			return ignore(second(client.Revoke(ctx, lease)), rpctypes.ErrLeaseNotFound)
		}
	}
}

func grant(lease clientv3.LeaseID, ttl int64) requests {
	return func(ctx context.Context, client *clientv3.Client) error {
		request := &pb.LeaseGrantRequest{ID: int64(lease), TTL: ttl}
		_, err := clientv3.RetryLeaseClient(client).LeaseGrant(ctx, request)
		return ignore(rpctypes.Error(err), rpctypes.ErrLeaseExist, rpctypes.ErrNoSpace)
	}
}

// operation returns a request that takes effect at most once if the systems are compared.
func (s *site) operation(op clientv3.Op) requests {
	isGuarded := !s.isCompared
	return func(ctx context.Context, client *clientv3.Client) error {
		if !isGuarded {
			counter, err := client.Get(ctx, counterKey)
			if err != nil {
				return err
			}
			var version int64
			if len(counter.Kvs) > 0 {
				version = counter.Kvs[0].Version
			}
			isNext := clientv3.Compare(clientv3.Version(counterKey), "=", version)
			then := []clientv3.Op{op, clientv3.OpPut(counterKey, "")}
			op = clientv3.OpTxn([]clientv3.Cmp{isNext}, then, nil)
			isGuarded = true
		}
		return ignore(second(client.Do(ctx, op)), rpctypes.ErrLeaseNotFound, rpctypes.ErrNoSpace)
	}
}

// addUser adds a user with a role of the same name, and a permission for a prefix.
func addUser(name, prefix string, kind clientv3.PermissionType) requests {
	return func(ctx context.Context, c *clientv3.Client) error {
		return errors.Join(
			ignore(second(c.UserAdd(ctx, name, password(name))), rpctypes.ErrUserAlreadyExist),
			ignore(second(c.RoleAdd(ctx, name)), rpctypes.ErrRoleAlreadyExist),
			second(c.RoleGrantPermission(ctx, name, prefix, clientv3.GetPrefixRangeEnd(prefix), kind)),
			second(c.UserGrantRole(ctx, name, name)))
	}
}

func (s *site) enableAuth() error {
	return s.send("enable auth", []requests{
		addUser("root", "/", clientv3.PermissionType(clientv3.PermReadWrite)),
		func(ctx context.Context, client *clientv3.Client) error { return second(client.AuthEnable(ctx)) },
	})
}

func (s *site) changeUsers() error {
	name, prefix := fmt.Sprint("user-", s.random.IntN(2)), s.key()[:3]
	if s.random.IntN(4) > 0 {
		kind := clientv3.PermissionType(s.random.IntN(3))
		if s.random.IntN(5) == 0 && !s.isCompared {
			name, s.hasLongName = longName, true
		}
		s.tell("give %.20s access to %s", name, prefix)
		return s.send("add a user", []requests{addUser(name, prefix, kind)})
	}
	s.tell("delete %s", name)
	return s.send("delete a user", []requests{func(ctx context.Context, client *clientv3.Client) error {
		return ignore(second(client.UserDelete(ctx, name)), rpctypes.ErrUserNotFound)
	}})
}

func (s *site) requestV2(method, path, form string) error {
	m := s.pick(s.voters())
	return s.retry(m, "serve the v2 API", func(ctx context.Context) error {
		status, body, err := s.fetch(ctx, method, s.clientURLs(m)[0]+"/v2/keys"+path, form)
		isGone := method == "DELETE" && status == http.StatusNotFound
		if err == nil && status >= 300 && !isGone {
			return errors.New(body)
		}
		return err
	})
}

func (s *site) writeV2() error {
	request := [][3]string{
		{"PUT", "/flag", ""}, {"PUT", "/network", "/subnets/first"}, {"POST", "/queue", ""},
	}[s.random.IntN(3)]
	method, top, path := request[0], request[1], request[1]+request[2]
	s.tell("%s the v2 key %s", method, path)
	s.v2Keys[top] = true
	if err := s.requestV2(method, path, "value=1"); err != nil || s.random.IntN(2) == 0 {
		return err
	}
	return s.deleteV2()
}

func (s *site) deleteV2() error {
	for _, key := range slices.Sorted(maps.Keys(s.v2Keys)) {
		s.tell("delete the v2 key %s", key)
		if err := s.requestV2("DELETE", key+"?recursive=true", ""); err != nil {
			return err
		}
		delete(s.v2Keys, key)
	}
	return nil
}
