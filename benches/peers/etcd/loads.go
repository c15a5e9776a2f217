// This file runs the load generators, checks their reports, and derives the figures.

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kvctl/interop/internal/process"
)

type client int

const (
	// ownClient sends to the leader: through kvstore::Client to kvctl, through the Go client to
	// etcd, and through its own minimal client to the baseline.
	ownClient client = iota
	// goClientToAll uses etcd's Go client with all three endpoints.
	goClientToAll
)

// A load is one run of a load generator. A rate of 0 selects a closed loop.
type load struct {
	client                         client
	operation                      string
	callers, connections, watchers int
	keys, valueBytes, rate         int
	seconds, warmUp                float64
}

// report is the output of a load generator; see ../src/load/report.rs.
type report struct {
	Ops, Answered, Failed, Seconds float64
	FirstError                     string  `json:"first_error"`
	CPUSeconds                     float64 `json:"load_cpu_seconds"`
	P50                            float64 `json:"p50_us"`
	P99                            float64 `json:"p99_us"`
	Puts                           *report
}

func (r report) check() error {
	if r.Failed > 0 {
		return fmt.Errorf("%.0f of %.0f failed: %s", r.Failed, r.Failed+r.Answered, r.FirstError)
	}
	if r.Answered == 0 {
		return errors.New("no request completed")
	}
	return nil
}

// usesGo reports whether the load goes through etcd's Go client.
func (l load) usesGo(s *servers) bool { return l.client == goClientToAll || s.Name == etcd }

func (l load) run(s *servers, leader int) (result report, err error) {
	var command []string
	switch {
	case s.Name == baseline && l.rate > 0:
		// The baseline's own client has only closed loops.
		command = drive(s.baselineAddress, "run")
	case s.Name == baseline:
		command = []string{s.binary, "ask", "--endpoint", s.baselineAddress}
	case l.usesGo(s):
		endpoints := s.cluster.Endpoints()
		if l.client == ownClient {
			endpoints = endpoints[leader : leader+1]
		}
		command = append(s.loginFlags(sibling("etcd-load")),
			"--endpoint", strings.Join(endpoints, ","))
	default:
		command = s.drive(leader, "run")
	}
	command = append(command, "--operation", l.operation, fmt.Sprint("--clients=", l.connections),
		fmt.Sprint("--keys=", l.keys), fmt.Sprint("--value-bytes=", l.valueBytes),
		fmt.Sprint("--seconds=", l.seconds), fmt.Sprint("--warm-up=", l.warmUp))
	if l.rate > 0 {
		command = append(command, fmt.Sprint("--rate=", l.rate))
	}
	if l.watchers > 0 {
		command = append(command,
			fmt.Sprint("--watchers=", l.watchers), fmt.Sprint("--pipeline=", l.callers))
	} else {
		command = append(command, fmt.Sprint("--pipeline=", l.callers/l.connections))
	}
	limit := 3*time.Minute + time.Duration(l.seconds*float64(time.Second))
	err = execute(command, limit, &result)
	return result, err
}

func (s *servers) drive(leader int, task string) []string {
	return drive(s.cluster.NativeEndpoints()[leader], task)
}

func drive(endpoint, task string) []string {
	return []string{sibling("drive"), "--system=kvctl", "--to=first", "--endpoints", endpoint, task}
}

// loginFlags returns a program with the flags that it needs for TLS and auth.
func (s *servers) loginFlags(program string) []string {
	if !s.setup.secure {
		return []string{program}
	}
	ca := s.cluster.Certificates().CA
	return []string{program, "--cacert", ca, "--user", user + ":" + password}
}

// fill writes every key once, unless the last fill was the same.
func (s *servers) fill(keys, valueBytes int) error {
	if s.filled == [2]int{keys, valueBytes} {
		return nil
	}
	at, err := s.position()
	if err != nil {
		return err
	}
	var command []string
	if s.Name == etcd || s.setup.secure {
		command = append(s.loginFlags(sibling("etcd-load")), "--operation=fill",
			"--endpoint", s.cluster.Endpoints()[at.leader],
			fmt.Sprint("--pipeline=", min(keys, 256)))
	} else {
		command = s.drive(at.leader, "prepare")
	}
	s.filled = [2]int{keys, valueBytes}
	command = append(command, fmt.Sprint("--keys=", keys), fmt.Sprint("--value-bytes=", valueBytes))
	defer s.settle()
	return execute(command, 15*time.Minute, &struct{}{})
}

// sample runs the load once. It returns figures together with an error if requests failed.
func (l load) sample(s *servers) (report, figures, error) {
	if l.operation == "get" || l.operation == "list" {
		if err := s.fill(l.keys, l.valueBytes); err != nil {
			return report{}, nil, err
		}
	}
	from, err := s.position()
	if err != nil {
		return report{}, nil, err
	}
	leader := s.pids()[from.leader]
	cpu, loop := s.cpuTime(), mainThreadTime(leader)
	result, err := l.run(s, from.leader)
	cpu, loop = s.cpuTime()-cpu, mainThreadTime(leader)-loop
	if err != nil || result.Answered == 0 {
		return result, nil, cmp.Or(err, result.check())
	}
	until, err := s.position()
	if err != nil {
		return result, nil, err
	}
	// The CPU times include the warm-up, and so does Answered.
	perRequest := 1e6 / result.Answered
	measured := figures{
		"ops_per_s": result.Ops / result.Seconds, "p50_ms": result.P50 / 1e3,
		"p99_ms": result.P99 / 1e3, "server_cpu_us": cpu.Seconds() * perRequest,
		"client_cpu_us": result.CPUSeconds * perRequest,
		"failed":        result.Failed, "elections": float64(until.term - from.term),
	}
	if l.rate > 0 {
		due := float64(l.rate*max(1, l.watchers)) * l.seconds
		measured["rate_percent"] = 100 * result.Ops / due
	}
	if s.Name != etcd && loop > 0 {
		measured["event_loop_cpu_us"] = loop.Seconds() * perRequest
	}
	return result, measured, errors.Join(result.check(), l.checkWrites(s, result, from, until))
}

// checkWrites fails if acknowledged writes were not applied, or did not wait for the slow disk.
func (l load) checkWrites(s *servers, result report, from, until position) error {
	if s.Name == baseline || l.operation != "put" && l.operation != "update" {
		return nil
	}
	if applied := float64(until.revision - from.revision); applied < result.Answered {
		return fmt.Errorf("%.0f writes were acknowledged, %.0f applied", result.Answered, applied)
	}
	if s.setup.slowDisk && result.P50 < float64(syncDelay.Microseconds()) {
		return fmt.Errorf("the median write took %.0f us, less than one delayed sync", result.P50)
	}
	return nil
}

// measure measures a closed loop.
func (l load) measure(s *servers) (measured figures, err error) {
	if l.usesGo(s) {
		l.connections = 1
	}
	if s.measured[l] == nil {
		// After a start or a saturated load, a server syncs on another thread for five seconds.
		if l.rate > 0 && l.watchers == 0 {
			if _, _, err := l.sample(s); err != nil {
				return nil, err
			}
		}
		_, s.measured[l], err = l.sample(s)
	}
	return s.measured[l], err
}

// measureDuring measures while another load, which must keep its rate, runs in the background.
func (l load) measureDuring(s *servers, background load) (figures, error) {
	if err := s.fill(l.keys, l.valueBytes); err != nil {
		return nil, err
	}
	background.seconds += 0.5 // It must outlast the start of the other generator.
	var other figures
	done := make(chan error)
	go func() {
		var err error
		_, other, err = background.sample(s)
		done <- err
	}()
	_, measured, err := l.sample(s)
	if err = errors.Join(err, <-done); measured != nil && other != nil {
		measured["puts_per_s"], measured["put_p99_ms"] = other["ops_per_s"], other["p99_ms"]
	}
	return measured, err
}

func (l load) measureWatchers(s *servers) (figures, error) {
	events, measured, err := l.sample(s)
	if measured == nil {
		return nil, err
	}
	measured["delivered_percent"] = 100 * events.Answered / (events.Answered + events.Failed)
	measured["puts_per_s"] = events.Puts.Ops / events.Puts.Seconds
	measured["put_p99_ms"] = events.Puts.P99 / 1e3
	return measured, errors.Join(err, events.Puts.check())
}

func (l load) measureList(s *servers) (figures, error) {
	result, measured, err := l.sample(s)
	if err != nil {
		return nil, err
	}
	return figures{
		"duration_s":    result.Seconds,
		"server_cpu_us": measured["server_cpu_us"], "client_cpu_us": measured["client_cpu_us"],
	}, nil
}

// measureCommand measures with kvctl bench, which supports TLS and auth.
func (l load) measureCommand(s *servers) (figures, error) {
	if err := s.fill(l.keys, l.valueBytes); err != nil {
		return nil, err
	}
	var result struct {
		PerSecond       float64               `json:"ops_per_sec"`
		Latency         struct{ P99 float64 } `json:"latency_us"`
		Errors, Unknown float64
	}
	command := append(s.loginFlags(s.binary), "--config", s.cluster.ConfigFile(),
		"--timeout=30s", "--output=json", "--quiet", "bench", l.operation,
		fmt.Sprint("--clients=", l.callers), fmt.Sprint("--keys=", l.keys),
		fmt.Sprint("--value-size=", l.valueBytes), fmt.Sprintf("--duration=%.0fms", l.seconds*1e3))
	err := execute(command, time.Minute+time.Duration(l.seconds*float64(time.Second)), &result)
	if err != nil {
		return nil, err
	}
	failed := result.Errors + result.Unknown
	if failed > 0 {
		err = fmt.Errorf("%.0f requests failed", failed)
	}
	return figures{
		"ops_per_s": result.PerSecond, "p99_ms": result.Latency.P99 / 1e3, "failed": failed,
	}, err
}

// execute runs a program and decodes its output as JSON.
func execute(words []string, limit time.Duration, result any) error {
	var stdout bytes.Buffer
	command := exec.Command(words[0], words[1:]...)
	command.Stdout = &stdout
	if err := runFor(command, limit); err != nil {
		return err
	}
	return json.Unmarshal(stdout.Bytes(), result)
}

// runFor runs a program, and kills it after the limit.
func runFor(command *exec.Cmd, limit time.Duration) error {
	var stderr bytes.Buffer
	command.Stderr = &stderr
	p, err := process.Start(command)
	if err != nil {
		return err
	}
	timeout := time.AfterFunc(limit, p.Kill)
	state, name := p.Wait(), filepath.Base(command.Path)
	if !timeout.Stop() {
		return fmt.Errorf("%s did not finish within %v", name, limit)
	}
	if !state.Success() {
		return fmt.Errorf("%s: %v: %s", name, state, bytes.TrimSpace(stderr.Bytes()))
	}
	return nil
}
