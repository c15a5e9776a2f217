// This file is copied into package testserver of k8s.io/apiserver, where startProcess replaces
// embed.StartEtcd. The tests then use a server process instead of an embedded etcd.

package testserver

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"go.etcd.io/etcd/server/v3/embed"
)

// serverProcess replaces embed.Etcd, and has the members that RunEtcd uses.
type serverProcess struct {
	Server    *serverProcess
	endpoints []string
	stdin     io.Closer
	exited    chan error
	closed    chan struct{}
}

// startProcess runs the program CLUSTER_BIN (go/cmd/cluster), which stops the server when the
// pipe to its standard input closes.
func startProcess(cfg *embed.Config) (*serverProcess, error) {
	command := exec.Command(os.Getenv("CLUSTER_BIN"),
		"-members=1",
		"-client-compaction",
		fmt.Sprint("-no-fsync=", cfg.UnsafeNoFsync),
		fmt.Sprint("-progress=", cfg.WatchProgressNotifyInterval),
		"--", "sh", "-c", `echo "$CLUSTER_URLS"; exec cat`)
	command.Stderr = os.Stderr
	stdin, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("the server did not start: %v", command.Wait())
	}
	p := &serverProcess{
		endpoints: strings.Split(strings.TrimSpace(line), ","),
		stdin:     stdin,
		exited:    make(chan error, 1),
		closed:    make(chan struct{}),
	}
	p.Server = p
	go func() {
		p.exited <- command.Wait()
		close(p.closed)
	}()
	return p, nil
}

func (p *serverProcess) Close() {
	p.stdin.Close()
	<-p.closed
}

func (p *serverProcess) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (p *serverProcess) Stop()                   { p.Close() }
func (p *serverProcess) Err() <-chan error       { return p.exited }
func (p *serverProcess) Cluster() *serverProcess { return p }
func (p *serverProcess) ClientURLs() []string    { return p.endpoints }
