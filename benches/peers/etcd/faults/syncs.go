// This file delays the syncs of a server. strace can be attached only with an overhead on every
// system call, whereas a seccomp filter stops just the syncs.

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// superviseCommand is the first argument with which this program runs a server.
const superviseCommand = "supervise-syncs"

// slowness describes a disk: each sync takes `delay` longer, and none starts before `stalledUntil`.
type slowness struct {
	delay        time.Duration
	stalledUntil time.Time
}

func slownessFile(dataDir string) string { return dataDir + ".slowness" }

func (s slowness) apply(dataDir string) error {
	path, text := slownessFile(dataDir), fmt.Sprintln(int64(s.delay), s.stalledUntil.UnixMilli())
	return errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Rename(path+".new", path))
}

// delayOfSync is zero until the first fault has created the file.
func delayOfSync(dataDir string) time.Duration {
	var delay, until int64
	text, _ := os.ReadFile(slownessFile(dataDir))
	_, _ = fmt.Sscan(string(text), &delay, &until)
	return max(time.Duration(delay), time.Until(time.UnixMilli(until)))
}

// The layouts of the kernel's seccomp_notif and seccomp_notif_resp.
type (
	notification struct {
		id uint64
		_  [72]byte
	}
	verdict struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// supervise runs a server that has etcd's flags, and delays its syncs until it exits.
func supervise(words []string) error {
	at := slices.IndexFunc(words, func(word string) bool { return strings.HasPrefix(word, "--data-dir=") })
	if at < 0 {
		return errors.New("the server needs --data-dir")
	}
	dataDir := strings.TrimPrefix(words[at], "--data-dir=")
	// The filter and the signal belong to the thread that starts the server.
	runtime.LockOSThread()
	listener, err := interceptSyncs()
	if err != nil {
		return fmt.Errorf("cannot install a seccomp filter, which needs Linux 5.19: %w", err)
	}
	go func() {
		for {
			var call notification
			if ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) != 0 {
				continue
			}
			resume := func() {
				response := verdict{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
				ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response))
			}
			if delay := delayOfSync(dataDir); delay > 0 {
				time.AfterFunc(delay, resume)
			} else {
				resume()
			}
		}
	}()
	server := exec.Command(words[0], words[1:]...)
	server.Stdout, server.Stderr = os.Stdout, os.Stderr
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return server.Run()
}

// interceptSyncs returns a file that reports each sync of this thread and of its children.
func interceptSyncs() (listener uintptr, err error) {
	const jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without the second flag, each signal of Go's runtime would restart the delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(
		unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return listener, nil
}

func ioctl(file, request uintptr, argument unsafe.Pointer) syscall.Errno {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, file, request, uintptr(argument))
	return errno
}
