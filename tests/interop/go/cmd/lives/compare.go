// This file describes a cluster for the comparison of the two systems.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/state"
)

// A description is what a client can read from one member.
type description struct {
	// data has the keys, history, leases, users and permissions. A backup contains these.
	data []string
	// cluster has the cluster's ID, the members and the alarms.
	cluster []string
	// ids has the members' IDs.
	ids []uint64
}

// describeAll reads each voter, and requires that it agrees with want, or else with the first
// voter. If original is set, other IDs than its own are hidden, because they depend on the time.
func (s *site) describeAll(want, original *description) (*description, error) {
	for _, m := range s.voters() {
		got := &description{}
		if err := s.describeData(m, got); err != nil {
			return nil, err
		}
		if want != nil {
			if err := state.Equal(want.data, got.data); err != nil {
				return nil, fmt.Errorf("%s has other data\n%w", m.name, err)
			}
		}
		// A member publishes its name and client URLs in the background, so this is retried.
		compare := func(ctx context.Context, c *clientv3.Client) error {
			if err := s.describeCluster(ctx, c, got, original); err != nil || want == nil {
				return err
			}
			return state.Equal(want.cluster, got.cluster)
		}
		if err := s.call(m, "list the same members and alarms as etcd", compare); err != nil {
			return nil, err
		}
		if want == nil {
			want = got
		}
	}
	return want, nil
}

func (s *site) describeData(m *member, d *description) error {
	return s.call(m, "serve its data", func(ctx context.Context, root *clientv3.Client) (err error) {
		if d.data, err = state.Describe(ctx, root); err != nil || !s.life.has(auth) {
			return err
		}
		users, err := root.UserList(ctx)
		if err != nil {
			return err
		}
		for _, user := range users.Users {
			err = errors.Join(err, s.connect(ctx, s.clientURLs(m)[0], user, d.addAccess(user)))
		}
		return err
	})
}

func (d *description) addAccess(user string) requests {
	return func(ctx context.Context, client *clientv3.Client) error {
		for _, prefix := range []string{"/0/", "/1/", "/2/", "/3/"} {
			_, err := client.Get(ctx, prefix, clientv3.WithCountOnly())
			if ignore(err, rpctypes.ErrPermissionDenied) != nil {
				return err
			}
			d.data = append(d.data, fmt.Sprintf("%.20s may read %s: %t", user, prefix, err == nil))
		}
		return nil
	}
}

func (s *site) describeCluster(
	ctx context.Context, c *clientv3.Client, d, original *description,
) error {
	alarms, err1 := c.AlarmList(ctx)
	list, err2 := c.MemberList(ctx)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	d.cluster, d.ids = []string{fmt.Sprintf("the cluster ID %x", list.Header.ClusterId)}, nil
	var active []string
	for _, alarm := range alarms.Alarms {
		active = append(active, fmt.Sprintf("%v of %x", alarm.Alarm, alarm.MemberID))
	}
	slices.Sort(active)
	d.cluster = append(d.cluster, "the alarms ["+strings.Join(active, ", ")+"]")
	for _, m := range list.Members {
		id := fmt.Sprintf("%x", m.ID)
		if original != nil && !slices.Contains(original.ids, m.ID) {
			id = "new"
		}
		slices.Sort(m.ClientURLs)
		d.ids = append(d.ids, m.ID)
		d.cluster = append(d.cluster, fmt.Sprintf("the member %v (name %q, ID %s, clients %v, learner %t)",
			m.PeerURLs, m.Name, id, m.ClientURLs, m.IsLearner))
	}
	slices.Sort(d.cluster)
	if len(list.Members) != len(s.members) {
		return fmt.Errorf("expected %d members: %q", len(s.members), d.cluster)
	}
	return nil
}
