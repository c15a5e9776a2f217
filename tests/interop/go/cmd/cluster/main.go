// Command cluster starts a cluster of etcd or kvctl, runs a command, and stops the cluster.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

const usage = `Usage: cluster [flags] -- COMMAND [ARG...]

Starts a cluster, runs COMMAND, and exits with its exit code. If COMMAND fails, the logs of the
servers are kept. COMMAND receives these variables; lists are comma-separated, in member order:

  CLUSTER_SYSTEM            etcd or kvctl
  CLUSTER_ENDPOINTS         HOST:PORT of etcd's API
  CLUSTER_URLS              the same as http://HOST:PORT or https://HOST:PORT
  CLUSTER_NATIVE_ENDPOINTS  HOST:PORT of kvctl's binary protocol; empty for etcd
  CLUSTER_PIDS              process ids
  CLUSTER_LEADER            index of the leader at the start, from 0
  CLUSTER_HOST              a loopback address for the command's own servers
  CLUSTER_DIR               the temporary directory
  CLUSTER_CACERT            the CA's certificate; empty without -tls
  CLUSTER_CERT, CLUSTER_KEY a client certificate for the user root; empty without -tls
  CLUSTER_ROOT_PASSWORD     the password that -auth gives to the user root

Flags:
`

func main() {
	options := parseFlags()
	c, err := cluster.Start(options)
	code := 1
	if err == nil {
		code, err = run(c, flag.Args())
		c.Close(code != 0)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
	}
	os.Exit(code)
}

func parseFlags() cluster.Options {
	o := cluster.Options{KvctlConfig: map[string][]string{}}
	flag.StringVar((*string)(&o.System), "system", cmp.Or(os.Getenv("INTEROP_TARGET"), "kvctl"),
		"etcd or kvctl; the default is $INTEROP_TARGET")
	flag.IntVar(&o.Members, "members", 3, "number of servers")
	flag.BoolVar(&o.Localhost, "localhost", false, "use 127.0.0.1; needs a network namespace")
	flag.BoolVar(&o.NoFsync, "no-fsync", false, "turn off fsync")
	flag.DurationVar(&o.ProgressInterval, "progress", 0, "interval of watch progress notifications")
	flag.BoolVar(&o.ClientCompaction, "client-compaction", false, "leave compaction to clients")
	flag.StringVar((*string)(&o.TLS), "tls", "", "server or mutual, with generated certificates")
	flag.BoolVar(&o.Auth, "auth", false, "add the user root and enable authentication")
	flag.DurationVar(&o.TokenTTL, "token-ttl", 0, "lifetime of a login token")
	flag.Func("kvctl-config", "additional kvctl setting, as `TABLE.KEY=VALUE` in TOML (repeatable)",
		func(setting string) error {
			table, line, _ := strings.Cut(setting, ".")
			if !strings.Contains(line, "=") {
				return errors.New("expected TABLE.KEY=VALUE")
			}
			o.KvctlConfig[table] = append(o.KvctlConfig[table], line)
			return nil
		})
	flag.Func("etcd-flag", "additional etcd `argument` (repeatable)", func(argument string) error {
		o.EtcdFlags = append(o.EtcdFlags, argument)
		return nil
	})
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage)
		flag.PrintDefaults()
	}
	if flag.Parse(); flag.NArg() == 0 {
		flag.Usage()
		os.Exit(2)
	}
	return o
}

func run(c *cluster.Cluster, args []string) (code int, err error) {
	leader, err := c.Leader()
	if err != nil {
		return 1, err
	}
	var pids []string
	for i := range c.Size() {
		pids = append(pids, strconv.Itoa(c.Pid(i)))
	}
	command := exec.Command(args[0], args[1:]...)
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.Env = append(os.Environ(),
		"CLUSTER_SYSTEM="+string(c.System()),
		"CLUSTER_ENDPOINTS="+strings.Join(c.Endpoints(), ","),
		"CLUSTER_URLS="+strings.Join(c.URLs(), ","),
		"CLUSTER_NATIVE_ENDPOINTS="+strings.Join(c.NativeEndpoints(), ","),
		"CLUSTER_PIDS="+strings.Join(pids, ","),
		"CLUSTER_LEADER="+strconv.Itoa(leader),
		"CLUSTER_HOST="+c.Host(),
		"CLUSTER_DIR="+c.Dir(),
		"CLUSTER_CACERT="+c.Certificates().CA,
		"CLUSTER_CERT="+c.Certificates().Client.Cert,
		"CLUSTER_KEY="+c.Certificates().Client.Key,
		"CLUSTER_ROOT_PASSWORD="+cluster.RootPassword)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	child, err := process.Start(command)
	if err != nil {
		return 1, err
	}
	go func() {
		for received := range signals {
			_ = child.Signal(received) // The command may have exited already.
		}
	}()
	state := child.Wait()
	if !state.Exited() {
		return 1, fmt.Errorf("%s: %v", args[0], state)
	}
	return state.ExitCode(), nil
}
