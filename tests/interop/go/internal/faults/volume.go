package faults

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// ext4Shutdown is EXT4_IOC_SHUTDOWN.
	ext4Shutdown = 0x8004587d
	// noLogFlush discards both the cached data and the uncommitted part of the journal.
	noLogFlush = 2
)

// Disks gives each member an ext4 file system on a loop device. It needs root. Use it in a private
// mount namespace, so that a killed test leaves no mounts behind.
type Disks struct{ volumes []volume }

// volume is the path at which a file system is mounted.
type volume string

// Add implements cluster.Options.PrepareData.
func (d *Disks) Add(path string) error {
	v := volume(path)
	d.volumes = append(d.volumes, v)
	err := errors.Join(os.Mkdir(path, 0o700),
		run("mkfs.ext4", "-q", "-b4096", "-m0", "-Elazy_journal_init", v.image(), "400M"))
	if err != nil {
		return err
	}
	return v.mount()
}

// Close unmounts the file systems. Their images stay next to the mount points.
func (d *Disks) Close() {
	for _, v := range d.volumes {
		// After a failure, a volume may be unmounted already.
		_ = unix.Unmount(string(v), unix.MNT_DETACH)
	}
}

func (v volume) image() string { return string(v) + ".ext4" }

func (v volume) filler() string { return filepath.Join(string(v), "filler") }

func (v volume) mount() error { return run("mount", "-o", "loop", v.image(), string(v)) }

// cutPower loses everything that was not synced. The server must be dead, because a sync that is
// in flight during the shutdown can report success and still lose its data.
func (v volume) cutPower() error {
	root, err := os.Open(string(v))
	if err != nil {
		return err
	}
	defer root.Close()
	return unix.IoctlSetPointerInt(int(root.Fd()), ext4Shutdown, noLogFlush)
}

func (v volume) restorePower() error {
	err := waitFor("the unmount", func() bool { return unix.Unmount(string(v), 0) == nil })
	if err != nil {
		return err
	}
	return v.mount()
}

// fill allocates all free space.
func (v volume) fill() error {
	file, err := os.OpenFile(v.filler(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		defer file.Close()
		// ext4 keeps the blocks that it has allocated before it fails.
		err = unix.Fallocate(int(file.Fd()), 0, 0, 1<<30)
	}
	if !errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("filling %s did not end with ENOSPC: %v", v, err)
	}
	return nil
}

func run(program string, arguments ...string) error {
	if output, err := exec.Command(program, arguments...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, output)
	}
	return nil
}
