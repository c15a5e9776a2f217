package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// library has the contenders and observers that run in this process. Each attempt has its own
// session. A release leaves the lease alone, so that it is the release that frees the lock.
type library struct{ client *clientv3.Client }

func (l library) session(ctx context.Context) (*concurrency.Session, error) {
	return concurrency.NewSession(l.client, concurrency.WithContext(ctx))
}

func (l library) mutex(ctx context.Context, name, _ string) (func() error, error) {
	session, err := l.session(ctx)
	if err != nil {
		return nil, err
	}
	mutex := concurrency.NewMutex(session, name)
	return func() error {
		defer session.Orphan()
		return mutex.Unlock(ctx)
	}, mutex.Lock(ctx)
}

func (l library) lockService(ctx context.Context, name, _ string) (func() error, error) {
	session, err := l.session(ctx)
	if err != nil {
		return nil, err
	}
	service := v3lockpb.NewLockClient(l.client.ActiveConnection())
	request := &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())}
	held, err := service.Lock(ctx, request)
	return func() error {
		defer session.Orphan()
		_, err := service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		return err
	}, err
}

func (l library) campaign(ctx context.Context, name, value string) (func() error, error) {
	session, err := l.session(ctx)
	if err != nil {
		return nil, err
	}
	election := concurrency.NewElection(session, name)
	return func() error {
		defer session.Orphan()
		return election.Resign(ctx)
	}, election.Campaign(ctx, value)
}

func (l library) campaignService(ctx context.Context, name, value string) (func() error, error) {
	session, err := l.session(ctx)
	if err != nil {
		return nil, err
	}
	service := v3electionpb.NewElectionClient(l.client.ActiveConnection())
	won, err := service.Campaign(ctx, &v3electionpb.CampaignRequest{
		Name: []byte(name), Lease: int64(session.Lease()), Value: []byte(value),
	})
	return func() error {
		defer session.Orphan()
		_, err := service.Resign(ctx, &v3electionpb.ResignRequest{Leader: won.Leader})
		return err
	}, err
}

func (l library) observe(ctx context.Context, name string, report func(string)) error {
	session, err := l.session(ctx)
	if err != nil {
		return err
	}
	for response := range concurrency.NewElection(session, name).Observe(ctx) {
		report(string(response.Kvs[0].Value))
	}
	return errors.New("the channel was closed")
}

func (l library) observeService(ctx context.Context, name string, report func(string)) error {
	service := v3electionpb.NewElectionClient(l.client.ActiveConnection())
	stream, err := service.Observe(ctx, &v3electionpb.LeaderRequest{Name: []byte(name)})
	for err == nil {
		var response *v3electionpb.LeaderResponse
		if response, err = stream.Recv(); err == nil {
			report(string(response.GetKv().GetValue()))
		}
	}
	return err
}
