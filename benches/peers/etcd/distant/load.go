// This file runs the load generator on the leader's host.

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"kvctl/interop/internal/process"
)

// A report has the fields of the generator's report that this program needs.
type report struct {
	Ops, Failed, Seconds float64
	P99Micros            float64 `json:"p99_us"`
}

type load struct {
	*process.Process
	output, errors bytes.Buffer
}

// settings are the flags of the generator.
type settings map[string]any

func (c *cluster) startLoad(s settings) (*load, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	words := []string{
		filepath.Join(filepath.Dir(self), "etcd-load"), "--endpoint=" + clientAddress(c.leader),
		fmt.Sprint("--warm-up=", warmUp.Seconds()), fmt.Sprint("--seconds=", duration.Seconds()),
	}
	for name, value := range s {
		words = append(words, fmt.Sprintf("--%s=%v", name, value))
	}
	l, command := &load{}, c.network.Hosts[c.leader].Command(words...)
	command.Stdout, command.Stderr = &l.output, &l.errors
	l.Process, err = process.Start(command)
	return l, err
}

func (l *load) report() (r report, err error) {
	if state := l.Wait(); !state.Success() {
		return r, fmt.Errorf("the load generator: %v: %s", state, &l.errors)
	}
	err = json.Unmarshal(l.output.Bytes(), &r)
	return r, err
}

func (c *cluster) runLoad(s settings) (report, error) {
	l, err := c.startLoad(s)
	if err != nil {
		return report{}, err
	}
	return l.report()
}
