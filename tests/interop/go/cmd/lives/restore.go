// This file saves backups, and restores them with etcd's own programs.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/process"
	"kvctl/interop/internal/state"
)

const backupFile = "backup.db"

func (s *site) saveBackup() error {
	return s.call(s.pick(s.voters()), "save a backup", func(ctx context.Context, c *clientv3.Client) error {
		// The read makes the member apply all acknowledged writes.
		if _, err := c.Get(ctx, "health"); err != nil {
			return err
		}
		return state.Save(ctx, c, s.path(backupFile))
	})
}

// restoreAny saves a backup, and restores it in one of three ways. The members stay stopped.
func (s *site) restoreAny() error {
	way := s.random.IntN(3)
	// After the restore, the revisions of these writes get other values.
	s.tell("save a backup, and write 8 times")
	if err := inOrder(s.saveBackup, func() error { return s.write(8) }, s.prepareDue); err != nil {
		return err
	}
	kill(s.members...)
	switch way {
	case 0:
		m := s.pick(s.voters())
		s.tell("restore %s alone, without the peer flags", m.name)
		m.hasDefaultURL = true
		return errors.Join(s.keepOnly(m), s.restoreMember(m))
	case 1:
		s.tell("restore all voters at new addresses")
		for _, m := range s.members {
			m.host = s.newHost()
		}
	default:
		s.tell("restore all voters")
	}
	return s.restoreVoters()
}

func (s *site) restoreAndStart() error {
	return inOrder(s.restoreAny, func() error { return s.startAll() }, s.regrow)
}

func (s *site) restoreVoters() error {
	err := s.keepOnly(s.voters()...)
	token := fmt.Sprint("--initial-cluster-token=restored-", s.random.IntN(2))
	for _, m := range s.members {
		m.hasDefaultURL = false
		err = errors.Join(err, s.restoreMember(m, "--name="+m.name, s.initialCluster(), token,
			"--initial-advertise-peer-urls="+s.peerURL(m)))
	}
	return err
}

// restoreMember keeps etcd's prepared files, so that they belong to another history.
func (s *site) restoreMember(m *member, peerFlags ...string) error {
	prepared, aside := prepare.Dir(s.dataDir(m)), s.path("prepared")
	isPrepared := !s.isCompared && os.Rename(prepared, aside) == nil
	arguments := []string{"snapshot", "restore", s.path(backupFile), "--data-dir=" + s.dataDir(m)}
	if s.life.has(walDir) {
		arguments = append(arguments, "--wal-dir="+s.walDir(m))
	}
	m.initialFlags = []string{s.initialCluster()}
	clear(s.v2Keys)
	err := errors.Join(s.erase(m), process.Run(s.release().etcdutl, append(arguments, peerFlags...)...))
	if err == nil && isPrepared {
		return os.Rename(aside, prepared)
	}
	return err
}
