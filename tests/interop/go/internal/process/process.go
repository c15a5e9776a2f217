// Package process runs child processes that cannot outlive their parent. It requires Linux.
package process

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Process is a child process that is running or has exited.
type Process struct {
	command *exec.Cmd
	done    chan struct{}
}

// Start starts command. The kernel kills it when this process exits.
func Start(command *exec.Cmd) (*Process, error) {
	p := &Process{command: command, done: make(chan struct{})}
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		// Pdeathsig fires when the thread that started the child exits, so keep that thread.
		runtime.LockOSThread()
		err := command.Start()
		started <- err
		if err == nil {
			_ = command.Wait() // The result is in ProcessState.
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// StartLogged starts command and appends its output to the file at path.
func StartLogged(command *exec.Cmd, path string) (*Process, error) {
	log, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	command.Stdout, command.Stderr = log, log
	return Start(command)
}

// Run runs a program to its end. If it fails, the error contains its output.
func Run(program string, arguments ...string) error {
	if output, err := exec.Command(program, arguments...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %v: %w\n%.2000s", program, arguments, err, output)
	}
	return nil
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.command.Process.Pid }

// Running reports whether the process has not exited yet.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Wait waits for the process to exit.
func (p *Process) Wait() *os.ProcessState {
	<-p.done
	return p.command.ProcessState
}

// Signal sends a signal to the process.
func (p *Process) Signal(signal os.Signal) error { return p.command.Process.Signal(signal) }

// Kill sends SIGKILL and waits for the process to exit. It does nothing if it has exited.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL)
	<-p.done
}

// Stop sends SIGTERM and waits for the process to exit. After the timeout it kills the process.
func (p *Process) Stop(timeout time.Duration) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-p.done:
		return nil
	case <-time.After(timeout):
		p.Kill()
		return fmt.Errorf("process %d did not exit within %v of SIGTERM", p.Pid(), timeout)
	}
}

// CPUTime returns the user and system time of the process, with a resolution of 10 ms.
func (p *Process) CPUTime() time.Duration {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid()))
	if err != nil || !p.Running() {
		state := p.Wait()
		return state.UserTime() + state.SystemTime()
	}
	// utime and stime are fields 14 and 15. Field 2 is in parentheses and can contain spaces.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	user, _ := strconv.Atoi(fields[11])
	system, _ := strconv.Atoi(fields[12])
	return time.Duration(user+system) * 10 * time.Millisecond
}
