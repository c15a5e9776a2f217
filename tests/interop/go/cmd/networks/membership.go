// This file changes the members of a running cluster, and finds its leader.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A change gets the ID of the member with a peer URL, or 0 if there is none. It must do nothing if
// an earlier attempt has taken effect.
type change func(ctx context.Context, c *clientv3.Client, id uint64) error

// reconfigure returns once all members that serve have applied a change, because a member that
// joins exits if it gets an outdated list.
func (s *site) reconfigure(ctx context.Context, verb, url string, apply change) error {
	if len(s.serving()) == 0 {
		return errors.New("no other member serves")
	}
	for _, m := range s.serving() {
		err := m.retry(ctx, attemptTime, func(ctx context.Context) error {
			list, err := m.client.MemberList(ctx)
			if err != nil {
				return err
			}
			for _, listed := range list.Members {
				if slices.Contains(listed.PeerURLs, url) {
					return apply(ctx, m.client, listed.ID)
				}
			}
			return apply(ctx, m.client, 0)
		})
		if err != nil {
			return fmt.Errorf("%s does not %s %s: %w%s", m.name, verb, url, err, s.lastOutput(m))
		}
	}
	return nil
}

func (s *site) addMember(ctx context.Context, url string) error {
	add := func(ctx context.Context, c *clientv3.Client, id uint64) (err error) {
		if id == 0 {
			_, err = c.MemberAdd(ctx, []string{url})
		}
		return err
	}
	return s.reconfigure(ctx, "add", url, add)
}

func (s *site) removeMember(ctx context.Context, url string) error {
	remove := func(ctx context.Context, c *clientv3.Client, id uint64) (err error) {
		if id != 0 {
			_, err = c.MemberRemove(ctx, id)
		}
		return err
	}
	return s.reconfigure(ctx, "remove", url, remove)
}

func (s *site) updateMember(ctx context.Context, oldURL, newURL string) error {
	update := func(ctx context.Context, c *clientv3.Client, id uint64) (err error) {
		if id != 0 {
			_, err = c.MemberUpdate(ctx, id, []string{newURL})
		}
		return err
	}
	return s.reconfigure(ctx, "update", oldURL, update)
}

func (s *site) leader(ctx context.Context) (leader *member, term uint64, err error) {
	for _, m := range s.serving() {
		status, err := m.client.Status(ctx, s.clientURL(m))
		if err == nil && status.Leader == status.Header.MemberId {
			return m, status.RaftTerm, nil
		}
	}
	return nil, 0, errors.New("no member is the leader")
}
