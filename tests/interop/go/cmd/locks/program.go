package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

// program is the command line of kvctl or etcdctl, up to the subcommand. Both programs print a
// line when they hold a lock or win an election, and release it on SIGTERM. A background
// job ignores SIGINT.
type program []string

func etcdctl(c *cluster.Cluster) program {
	return program{os.Getenv("ETCDCTL_BIN"), "--endpoints=" + strings.Join(c.Endpoints(), ","),
		"--dial-timeout=30s"}
}

func kvctl(c *cluster.Cluster) program {
	return program{os.Getenv("KVCTL_BIN"), "--config=" + c.ConfigFile(), "--quiet"}
}

func (p program) lock(ctx context.Context, name, _ string) (func() error, error) {
	return p.hold(ctx, "lock", name)
}

func (p program) elect(ctx context.Context, name, value string) (func() error, error) {
	return p.hold(ctx, "elect", name, value)
}

func (p program) hold(ctx context.Context, arguments ...string) (func() error, error) {
	child, output, err := p.start(ctx, arguments...)
	if err != nil {
		return nil, err
	}
	if !bufio.NewScanner(output).Scan() {
		output.Close()
		return nil, fmt.Errorf("%s printed nothing: %v", p[0], child.Wait())
	}
	return func() error {
		defer output.Close()
		if err := child.Signal(syscall.SIGTERM); err != nil {
			return err
		}
		if state := child.Wait(); !state.Success() {
			return fmt.Errorf("%s: %v", p[0], state)
		}
		return nil
	}, nil
}

// observer reports each line of `elect NAME FLAGS`. The value is the last line of each change.
func (p program) observer(flags ...string) observer {
	return func(ctx context.Context, name string, report func(string)) error {
		child, output, err := p.start(ctx, append([]string{"elect", name}, flags...)...)
		if err != nil {
			return err
		}
		defer output.Close()
		for lines := bufio.NewScanner(output); lines.Scan(); {
			report(lines.Text())
		}
		return fmt.Errorf("%s: %v", p[0], child.Wait())
	}
}

// start runs the program until the context ends, and returns its standard output.
func (p program) start(ctx context.Context, args ...string) (*process.Process, *os.File, error) {
	output, input, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer input.Close()
	command := exec.CommandContext(ctx, p[0], slices.Concat(p[1:], args)...)
	// Both programs read settings from the environment, and etcdctl warns about ETCDCTL_BIN.
	command.Env = []string{}
	command.Stdout, command.Stderr = input, os.Stderr
	child, err := process.Start(command)
	if err != nil {
		output.Close()
	}
	return child, output, err
}
