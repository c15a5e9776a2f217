// This file decides when requests start, and counts the results.

package main

import (
	"context"
	"math/bits"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// patience is how long responses and events may take after the end of a measurement.
const patience = time.Minute

type report struct {
	// Ops leaves out the warm-up. Answered and LoadCPUSeconds include it.
	Ops            int64   `json:"ops"`
	Answered       int64   `json:"answered"`
	Failed         int64   `json:"failed"`
	FirstError     string  `json:"first_error,omitempty"`
	Seconds        float64 `json:"seconds"`
	LoadCPUSeconds float64 `json:"load_cpu_seconds"`
	P50            int64   `json:"p50_us"`
	P99            int64   `json:"p99_us"`
	P999           int64   `json:"p999_us"`
	// Puts is the report of the writer, if the other fields describe the events of watchers.
	Puts *report `json:"puts,omitempty"`
}

// A schedule has a warm-up from start to from, and a measurement from then to until.
type schedule struct{ start, from, until time.Time }

func newSchedule() schedule {
	start := time.Now()
	from := start.Add(time.Duration(*warmUp * float64(time.Second)))
	return schedule{start, from, from.Add(time.Duration(*seconds * float64(time.Second)))}
}

func (s schedule) measures(moment time.Time) bool {
	return !moment.Before(s.from) && moment.Before(s.until)
}

// total returns the number of requests in an open loop.
func (s schedule) total() int {
	return int(s.until.Sub(s.start).Seconds() * float64(*rate))
}

// due returns the time at which a request of an open loop is due.
func (s schedule) due(number int) time.Time {
	return s.start.Add(time.Duration(number) * time.Second / time.Duration(*rate))
}

// announce sends the number of each request when it is due. It returns the end of the measurement,
// which SIGUSR1 brings forward.
func (s schedule) announce(numbers chan<- int) time.Time {
	defer close(numbers)
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGUSR1)
	defer signal.Stop(stop)
	for number := range s.total() {
		if len(stop) > 0 {
			return s.due(number)
		}
		// Go's timers can be a millisecond late, which would count as latency.
		for due := s.due(number); time.Until(due) > 0; {
			pause := syscall.NsecToTimespec(int64(time.Until(due)))
			_ = syscall.Nanosleep(&pause, nil) // The loop resumes an interrupted sleep.
		}
		numbers <- number
	}
	return s.until
}

// A request gets the number of its caller and, in an open loop, its own number.
type request func(ctx context.Context, caller, number int) error

// measure runs the callers. In an open loop, latency counts from the time at which a request was
// due, so a server that stalls is charged for the requests that had to wait.
func measure(s schedule, send request) report {
	// A deadline would be sent with every request, and cost the server a timer.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer time.AfterFunc(time.Until(s.until)+patience, cancel).Stop()
	t := newTally(s)
	numbers := make(chan int, s.total())
	var running sync.WaitGroup
	for caller := range *callers {
		running.Go(func() {
			call := func(due time.Time, number int) {
				if err := send(ctx, caller, number); err != nil {
					t.fail(1, err)
				} else {
					t.record(due, time.Now())
				}
			}
			if *rate > 0 {
				for number := range numbers {
					call(s.due(number), number)
				}
				return
			}
			for now := time.Now(); now.Before(s.until); now = time.Now() {
				call(now, 0)
			}
		})
	}
	until := s.announce(numbers)
	running.Wait()
	t.until = until
	return t.report()
}

// A tally counts the results of concurrent requests.
type tally struct {
	schedule
	cpuBefore             float64
	ops, answered, failed atomic.Int64
	firstError            atomic.Pointer[error]
	latencies             histogram
}

func newTally(s schedule) *tally { return &tally{schedule: s, cpuBefore: cpuSeconds()} }

// record counts a response. Its latency counts even if it arrives after the measurement.
func (t *tally) record(due, now time.Time) {
	t.answered.Add(1)
	if t.measures(now) {
		t.ops.Add(1)
	}
	if t.measures(due) {
		t.latencies.add(now.Sub(due).Microseconds())
	}
}

func (t *tally) fail(count int, err error) {
	t.failed.Add(int64(count))
	t.firstError.CompareAndSwap(nil, &err)
}

func (t *tally) report() report {
	result := report{
		Ops: t.ops.Load(), Answered: t.answered.Load(), Failed: t.failed.Load(),
		Seconds: t.until.Sub(t.from).Seconds(), LoadCPUSeconds: cpuSeconds() - t.cpuBefore,
		P50: t.latencies.quantile(0.5), P99: t.latencies.quantile(0.99),
		P999: t.latencies.quantile(0.999),
	}
	if err := t.firstError.Load(); err != nil {
		result.FirstError = (*err).Error()
	}
	return result
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // It fails only for invalid arguments.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

// precisionBits is the number of leading bits of a value that a histogram keeps.
const precisionBits = 10

// A histogram counts values by their magnitude and their leading bits.
type histogram [64 << precisionBits]atomic.Int64

func (h *histogram) add(value int64) {
	shift := max(0, bits.Len64(uint64(value))-precisionBits)
	h[shift<<precisionBits+int(value>>shift)].Add(1)
}

// quantile rounds down, by at most 0.2 %.
func (h *histogram) quantile(share float64) int64 {
	var total, seen int64
	for i := range h {
		total += h[i].Load()
	}
	for i := range h {
		if seen += h[i].Load(); float64(seen) >= share*float64(total) {
			return int64(i%(1<<precisionBits)) << (i >> precisionBits)
		}
	}
	return 0
}
