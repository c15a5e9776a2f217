// This file lists the calls for locks, elections and administration.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// turn takes and releases a lock or a leadership.
type turn func(context.Context, *store, *concurrency.Session) error

func recipeCalls() []call {
	contend := func(name, title string, contenders int, take turn) call {
		return call{
			name:  fmt.Sprint(name, ".", contenders),
			title: fmt.Sprintf("400 turns of %s, contenders: %d", title, contenders),
			times: contenders, callers: contenders,
			do: func(ctx context.Context, st *store, _ int) error {
				session, err := concurrency.NewSession(st.Client, concurrency.WithContext(ctx))
				if err != nil {
					return err
				}
				defer session.Close()
				return each(400/contenders, 1, func(int) error { return take(ctx, st, session) })
			}}
	}
	return []call{
		contend("mutex", "Go's mutex", 1, mutexTurn), contend("mutex", "Go's mutex", 10, mutexTurn),
		contend("mutex", "Go's mutex", 200, mutexTurn),
		contend("lock", "the lock service", 10, lockTurn),
		contend("election", "the election service", 10, electionTurn),
		{name: "stm", title: "2,000 transfers by Go's STM", times: 2000, callers: 16, do: transfer},
		{name: "connect", title: "1,000 clients connect, and get a key", times: 1000, callers: 16,
			do: func(ctx context.Context, st *store, _ int) error {
				client, err := st.connect(st.Endpoints()...)
				if err != nil {
					return err
				}
				defer client.Close()
				return errorOf(client.Get(ctx, "mark"))
			}},
	}
}

func mutexTurn(ctx context.Context, _ *store, session *concurrency.Session) error {
	mutex := concurrency.NewMutex(session, "/mutex")
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

func lockTurn(ctx context.Context, st *store, session *concurrency.Session) error {
	locks := lockpb.NewLockClient(st.ActiveConnection())
	held, err := locks.Lock(ctx,
		&lockpb.LockRequest{Name: []byte("/lock"), Lease: int64(session.Lease())})
	if err != nil {
		return err
	}
	return errorOf(locks.Unlock(ctx, &lockpb.UnlockRequest{Key: held.Key}))
}

// electionTurn makes each call of the service once.
func electionTurn(ctx context.Context, st *store, session *concurrency.Session) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	elections, name := electionpb.NewElectionClient(st.ActiveConnection()), []byte("/election")
	won, err := elections.Campaign(ctx,
		&electionpb.CampaignRequest{Name: name, Lease: int64(session.Lease())})
	if err != nil {
		return err
	}
	observer, err := elections.Observe(ctx, &electionpb.LeaderRequest{Name: name})
	if err != nil {
		return err
	}
	return errors.Join(errorOf(observer.Recv()),
		errorOf(elections.Proclaim(ctx,
			&electionpb.ProclaimRequest{Leader: won.Leader, Value: name})),
		errorOf(elections.Leader(ctx, &electionpb.LeaderRequest{Name: name})),
		errorOf(elections.Resign(ctx, &electionpb.ResignRequest{Leader: won.Leader})))
}

func transfer(ctx context.Context, st *store, i int) error {
	for {
		_, err := concurrency.NewSTM(st.Client, func(s concurrency.STM) error {
			from, to := fmt.Sprint("/accounts/", i%100), fmt.Sprint("/accounts/", i*31%100)
			a, b := s.Get(from), s.Get(to)
			s.Put(from, b)
			s.Put(to, a)
			return nil
		}, concurrency.WithAbortContext(ctx))
		// A follower of etcd that lags refuses the revision of the first read.
		if st.Name != etcd || !errors.Is(err, rpctypes.ErrFutureRev) {
			return err
		}
	}
}

func adminCalls(keys int) []call {
	times := passes(keys)
	of := func(name, title string, times int, do func(context.Context, *store) error) call {
		return call{name: "admin." + name, title: title, times: times,
			do: func(ctx context.Context, st *store, _ int) error { return do(ctx, st) }}
	}
	maintenance := func(st *store) pb.MaintenanceClient {
		return pb.NewMaintenanceClient(st.ActiveConnection())
	}
	calls := []call{
		of("status", "1,000 Status", 1000, func(ctx context.Context, st *store) error {
			return errorOf(maintenance(st).Status(ctx, &pb.StatusRequest{}))
		}),
		of("alarms", "500 lists of alarms", 500, func(ctx context.Context, st *store) error {
			return errorOf(st.AlarmList(ctx))
		}),
		of("members", "1,000 lists of members", 1000, func(ctx context.Context, st *store) error {
			return errorOf(st.MemberList(ctx))
		}),
		of("hash", repeated("Hash", times), times,
			func(ctx context.Context, st *store) error {
				return errorOf(maintenance(st).Hash(ctx, &pb.HashRequest{}))
			}),
		of("hashkv", repeated("HashKV", times), times,
			func(ctx context.Context, st *store) error {
				return errorOf(st.HashKV(ctx, st.Endpoints()[0], 0))
			}),
		of("snapshot", repeated("Snapshot", times), times,
			func(ctx context.Context, st *store) error {
				stream, err := st.SnapshotWithVersion(ctx)
				if err != nil {
					return err
				}
				defer stream.Snapshot.Close()
				return errorOf(io.Copy(io.Discard, stream.Snapshot))
			}),
		{name: "admin.learner", times: 10, do: cycleLearner,
			title: "a learner is added, denied its promotion, updated and removed, 10 times"},
	}
	if *callsMembers > 1 {
		calls = append(calls, of("leader", "move the leader, 10 times", 10, moveLeader))
	}
	return calls
}

// cycleLearner uses addresses of the cluster's own network, on which nothing listens. They differ
// each time, because etcd derives the ID from the address and the second.
func cycleLearner(ctx context.Context, st *store, i int) error {
	leader, err := st.cluster.Leader()
	if err != nil {
		return err
	}
	url := func(port int) []string {
		return []string{fmt.Sprint("http://", st.cluster.Host(), ":", port+2*i)}
	}
	return st.cluster.AsRoot(leader, patience, func(_ context.Context, c *grpc.ClientConn) error {
		members := pb.NewClusterClient(c)
		added, err := members.MemberAdd(ctx,
			&pb.MemberAddRequest{PeerURLs: url(2400), IsLearner: true})
		if err != nil {
			return err
		}
		id := added.Member.ID
		_, err = members.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
		if !errors.Is(rpctypes.Error(err), rpctypes.ErrMemberLearnerNotReady) {
			return fmt.Errorf("the promotion of a learner that does not run: %w", err)
		}
		_, err = members.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: url(2401)})
		return errors.Join(err, errorOf(members.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})))
	})
}

func moveLeader(ctx context.Context, st *store) error {
	leader, err := st.cluster.Leader()
	if err != nil {
		return err
	}
	next, err := st.cluster.Status((leader + 1) % st.cluster.Size())
	if err != nil {
		return err
	}
	conn, err := st.cluster.Dial(leader)
	if err != nil {
		return err
	}
	defer conn.Close()
	request := &pb.MoveLeaderRequest{TargetID: next.Header.MemberId}
	return errorOf(pb.NewMaintenanceClient(conn).MoveLeader(ctx, request))
}

func authCalls() []call {
	var root pb.AuthClient
	login := &pb.AuthenticateRequest{Name: "root", Password: password}
	addRoot := func(ctx context.Context, st *store) error {
		if errorOf(st.UserGet(ctx, "root")) == nil {
			return nil
		}
		return errors.Join(errorOf(st.UserAdd(ctx, "root", password)),
			errorOf(st.RoleAdd(ctx, "root")), errorOf(st.UserGrantRole(ctx, "root", "root")))
	}
	return []call{
		{name: "auth.users", title: "20 users and roles are added, read, changed and deleted",
			times: 20, callers: 4, do: cycleUser},
		{name: "auth.switch", title: "auth is enabled and disabled, 10 times", times: 10,
			prepare: addRoot, do: switchAuth},
		{name: "auth.login", title: "50 logins of one user", times: 50, callers: 4,
			prepare: func(ctx context.Context, st *store) error {
				conn, err := st.cluster.Dial(0)
				if err != nil {
					return err
				}
				st.rowCleanUp = append(st.rowCleanUp, func() { conn.Close() })
				root = pb.NewAuthClient(conn)
				return errors.Join(addRoot(ctx, st),
					errorOf(root.AuthEnable(ctx, &pb.AuthEnableRequest{})))
			},
			do: func(ctx context.Context, _ *store, _ int) error {
				return errorOf(root.Authenticate(ctx, login))
			}},
	}
}

func cycleUser(ctx context.Context, st *store, i int) error {
	name, read := fmt.Sprint("user", i), clientv3.PermissionType(clientv3.PermRead)
	return errors.Join(
		errorOf(st.UserAdd(ctx, name, password)), errorOf(st.RoleAdd(ctx, name)),
		errorOf(st.RoleGrantPermission(ctx, name, "a", "b", read)),
		errorOf(st.UserGrantRole(ctx, name, name)),
		errorOf(st.UserChangePassword(ctx, name, "new")),
		errorOf(st.UserGet(ctx, name)), errorOf(st.RoleGet(ctx, name)), errorOf(st.UserList(ctx)),
		errorOf(st.RoleList(ctx)), errorOf(st.AuthStatus(ctx)),
		errorOf(st.UserRevokeRole(ctx, name, name)),
		errorOf(st.RoleRevokePermission(ctx, name, "a", "b")),
		errorOf(st.RoleDelete(ctx, name)), errorOf(st.UserDelete(ctx, name)))
}

func switchAuth(ctx context.Context, st *store, _ int) error {
	conn, err := st.cluster.Dial(0)
	if err != nil {
		return err
	}
	defer conn.Close()
	auth := pb.NewAuthClient(conn)
	if _, err := auth.AuthEnable(ctx, &pb.AuthEnableRequest{}); err != nil {
		return err
	}
	login, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: password})
	if err != nil {
		return err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "token", login.Token)
	return errorOf(auth.AuthDisable(ctx, &pb.AuthDisableRequest{}))
}
