// This file runs three voters and a learner, each on a host of its own.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/network"
	"kvctl/interop/internal/process"
)

// The voters have the indexes below that of the learner.
const voters, learner = 3, 3

type cluster struct {
	program   []string
	dir       string
	network   *network.Network
	clients   []*clientv3.Client
	processes []*process.Process
	leader    int
}

func clientAddress(member int) string { return fmt.Sprint(network.Address(member), ":2379") }

func peerURL(member int) string { return fmt.Sprint("http://", network.Address(member), ":2380") }

func newCluster(program []string) (c *cluster, err error) {
	c = &cluster{program: program}
	options := network.Options{Congestion: *congestion, BufferBytes: *bufferMiB << 20}
	if c.network, err = network.New(voters+1, options); err != nil {
		return nil, err
	}
	for member, host := range c.network.Hosts {
		client, err := host.Connect(clientv3.Config{Endpoints: []string{clientAddress(member)}})
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
		c.clients = append(c.clients, client)
	}
	c.separate()
	c.dir, err = os.MkdirTemp("", "bench-distant-")
	return c, err
}

func (c *cluster) setLinks(link network.Link) {
	for from := range c.network.Hosts {
		for to := range c.network.Hosts {
			c.network.SetLink(from, to, link)
		}
	}
}

// separate gives the links the delay and the bandwidth of the measurements.
func (c *cluster) separate() { c.setLinks(network.Link{Delay: *roundTrip / 2, Mbits: *mbits}) }

func (c *cluster) path(member int, suffix string) string {
	return filepath.Join(c.dir, fmt.Sprint("m", member, suffix))
}

// close leaves only the logs.
func (c *cluster) close() (err error) {
	for _, client := range c.clients {
		client.Close()
	}
	for member, p := range c.processes {
		p.Kill()
		err = errors.Join(err, os.RemoveAll(c.path(member, ".data")))
	}
	return errors.Join(err, c.network.Close())
}

// start starts the next member, in a cluster of a given size.
func (c *cluster) start(size int, state string) error {
	member := len(c.processes)
	var peers []string
	for i := range size {
		peers = append(peers, fmt.Sprintf("m%d=%s", i, peerURL(i)))
	}
	url := "http://" + clientAddress(member)
	command := c.network.Hosts[member].Command(slices.Concat(c.program, []string{
		fmt.Sprint("--name=m", member), "--data-dir=" + c.path(member, ".data"),
		"--listen-client-urls=" + url, "--advertise-client-urls=" + url,
		"--listen-peer-urls=" + peerURL(member), "--initial-advertise-peer-urls=" + peerURL(member),
		"--initial-cluster=" + strings.Join(peers, ","), "--initial-cluster-state=" + state,
		fmt.Sprint("--quota-backend-bytes=", 8<<30),
	})...)
	p, err := process.StartLogged(command, c.path(member, ".log"))
	if err == nil {
		c.processes = append(c.processes, p)
	}
	return err
}

func (c *cluster) bootstrap() error {
	for range voters {
		if err := c.start(voters, "new"); err != nil {
			return err
		}
	}
	for _, client := range c.clients[:voters] {
		err := retry(time.Minute, func(ctx context.Context) error {
			_, err := client.Put(ctx, "ready", "")
			return err
		})
		if err != nil {
			return fmt.Errorf("the cluster does not serve: %w", err)
		}
	}
	return c.findLeader()
}

func (c *cluster) status(ctx context.Context, member int) (*clientv3.StatusResponse, error) {
	return c.clients[member].Status(ctx, clientAddress(member))
}

func (c *cluster) findLeader() error {
	return retry(time.Minute, func(ctx context.Context) error {
		for member := range voters {
			status, err := c.status(ctx, member)
			if err == nil && status.Leader == status.Header.MemberId {
				c.leader = member
				return nil
			}
		}
		return errors.New("no member is the leader")
	})
}

// retry repeats an attempt until it succeeds or the time is over.
func retry(limit time.Duration, attempt func(context.Context) error) error {
	for deadline := time.Now().Add(limit); ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err := attempt(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}
