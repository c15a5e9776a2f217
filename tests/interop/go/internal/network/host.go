// This file creates the namespace of a host, and runs commands and opens sockets in it.

package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"kvctl/interop/internal/suite"
)

const deviceName = "tun0"

// A Host is a network namespace.
type Host struct {
	namespace, device *os.File
	// services are the name servers and proxies that run on the host.
	services []io.Closer
	// mounts are the words that run a command with the host's files in /etc.
	mounts []string
}

// onOwnThread runs work on a thread that no other goroutine uses afterwards.
func onOwnThread(work func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- work()
	}()
	return <-done
}

func newHost(index int, options Options) (*Host, error) {
	h := &Host{}
	err := onOwnThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if h.namespace, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		if h.device, err = openDevice(); err != nil {
			return err
		}
		return configure(index, options)
	})
	if err != nil {
		h.namespace.Close()
		h.device.Close()
		return nil, fmt.Errorf("could not create a network namespace with a TUN device: %w", err)
	}
	return h, nil
}

func openDevice() (*os.File, error) {
	request, err := unix.NewIfreq(deviceName)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	err = errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request),
		unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4))
	return os.NewFile(uintptr(fd), deviceName), err
}

// configure sets up the namespace of the calling thread.
func configure(index int, options Options) error {
	ip := exec.Command("ip", "-batch", "-")
	// The long queue keeps the packets while a busy machine does not run the router.
	ip.Stdin = strings.NewReader(fmt.Sprintf(`link set lo up
		link set %[1]s up txqueuelen 10000
		address add %[2]s/32 dev %[1]s
		address add %[3]s/64 dev %[1]s nodad
		route add default dev %[1]s congctl %[4]s
	`, deviceName, Address(index), DeadAddress(index), cmp.Or(options.Congestion, "cubic")))
	if output, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("ip: %w\n%s", err, output)
	}
	if options.BufferBytes == 0 {
		return nil
	}
	limits := fmt.Append(nil, "4096 131072 ", options.BufferBytes)
	return errors.Join(os.WriteFile("/proc/sys/net/ipv4/tcp_rmem", limits, 0),
		os.WriteFile("/proc/sys/net/ipv4/tcp_wmem", limits, 0))
}

// inside opens a socket on a host.
func inside[T any](h *Host, open func() (T, error)) (socket T, err error) {
	err = onOwnThread(func() (err error) {
		if err = unix.Setns(int(h.namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			socket, err = open()
		}
		return err
	})
	return socket, err
}

// Dial opens a TCP connection from the host. The address must have an IP address, not a name.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	return inside(h, func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	})
}

// Connect returns an official client that runs on the host.
func (h *Host) Connect(config clientv3.Config) (*clientv3.Client, error) {
	config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(h.Dial))
	return suite.Connect(config)
}

// Command returns a command that runs on the host.
func (h *Host) Command(words ...string) *exec.Cmd {
	namespace := fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), h.namespace.Fd())
	return exec.Command("nsenter", slices.Concat([]string{namespace}, h.mounts, words)...)
}
