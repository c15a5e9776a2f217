package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

// client is a running program that uses one library.
type client struct {
	*process.Process
	name  string
	input io.Writer
	pipe  *os.File
	lines *bufio.Scanner
	// version is the last version of the key that the watch has delivered.
	version int64
}

func startClient(dir, name, line string, urls []string) (*client, error) {
	args := append([]string{"-c", "exec " + line + ` "$@"`, name, cluster.RootPassword}, urls...)
	command := exec.Command("bash", args...)
	log, err := os.Create(filepath.Join(dir, name+".log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	command.Stdout, command.Stderr = writer, log
	c := &client{name: name, pipe: reader, lines: bufio.NewScanner(reader)}
	if c.input, err = command.StdinPipe(); err == nil {
		c.Process, err = process.Start(command)
	}
	return c, err
}

// check waits until the watch has reached a version, and the other operations have succeeded.
func (c *client) check(version int64, afterRestart bool) error {
	if err := c.pipe.SetReadDeadline(time.Now().Add(90 * time.Second)); err != nil {
		return err
	}
	fmt.Fprintln(c.input, c.name)
	for worked := false; !worked || c.version < version; {
		if !c.lines.Scan() {
			return fmt.Errorf("stopped after event %d of %d (%v)", c.version, version, c.lines.Err())
		}
		switch line := c.lines.Text(); {
		case line == fmt.Sprint(c.version+1):
			c.version++
		case line == "ok":
			worked = true
		case line == "reopened" && afterRestart:
		case line == "failed" && afterRestart:
			time.Sleep(time.Second)
			fmt.Fprintln(c.input, c.name)
		default:
			return fmt.Errorf("printed %q after event %d", line, c.version)
		}
	}
	return nil
}
