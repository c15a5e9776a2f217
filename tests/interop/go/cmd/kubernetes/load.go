// This file measures the store below a large cluster, whose nodes are simulated by kwok.

package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/procfs"
	shared "kvctl/interop/internal/suite"
	"kvctl/interop/internal/summary"
)

const (
	podsPerDeployment = 50
	// churnInterval is the time in which all Pods of one Deployment are replaced.
	churnInterval = 5 * time.Second
	mebibyte      = 1 << 20
)

var (
	loadNodes       = shared.Pick(10, 500)
	loadDeployments = shared.Pick(4, 200)
	idleTime        = shared.Pick(5*time.Second, time.Minute)
	churnTime       = shared.Pick(15*time.Second, 10*time.Minute)
)

var loadVariant = variant{
	store: cluster.Options{TLS: cluster.MutualTLS}, watchCache: true,
	prepare: (*suite).configureForLoad,
	checks: []check{
		{"an idle control plane", func(s *suite) error { return s.measureIdle("idle, no nodes") }},
		{"the nodes and Pods become ready", (*suite).populate},
		{"an idle cluster", func(s *suite) error { return s.measureIdle("idle") }},
		{"Pods are replaced", func(s *suite) error { return s.measure("churn", s.churn) }},
	},
}

const fakeNode = `{"metadata": {"name": "node-%[1]d", "labels": {"kubernetes.io/hostname": "node-%[1]d"}},
	"status": {
		"capacity": {"cpu": "32", "memory": "256Gi", "pods": "110"},
		"allocatable": {"cpu": "32", "memory": "256Gi", "pods": "110"}}}`

const webDeployment = `{"metadata": {"name": "web-%[1]d"}, "spec": {
	"replicas": %[2]d,
	"selector": {"matchLabels": {"app": "web-%[1]d"}},
	"template": {
		"metadata": {"labels": {"app": "web-%[1]d"}},
		"spec": {"containers": [{
			"name": "web", "image": "registry.example/web:1.%[1]d",
			"ports": [{"name": "http", "containerPort": 8080}],
			"env": [{"name": "SHARD", "value": "%[1]d"}, {"name": "LOG_LEVEL", "value": "info"}],
			"resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
			"readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}}}]}}}}`

// configureForLoad restores the API server's defaults, and raises the rate limits of its clients.
// Without leader election, they do not exit when the machine is overloaded.
func (s *suite) configureForLoad() error {
	client := []string{"--kube-api-qps=200", "--kube-api-burst=200", "--leader-elect=false"}
	s.flags = map[string][]string{
		"kube-apiserver":          {"--etcd-compaction-interval=5m", "--event-ttl=1h"},
		"kube-controller-manager": client,
		"kube-scheduler":          client,
	}
	return nil
}

func (s *suite) startKwok() error {
	stages, err := filepath.Glob(filepath.Join(*kwokDir, "*.yaml"))
	if err != nil {
		return err
	}
	args := []string{"--kubeconfig=kubeconfig", "--manage-all-nodes", "--cidr=10.64.0.1/16",
		"--node-lease-duration-seconds=40"}
	for _, stage := range stages {
		args = append(args, "--config="+stage)
	}
	return s.spawnFrom(*kwokDir, "kwok", args...)
}

func (s *suite) populate() error {
	err := errors.Join(s.startKwok(),
		s.spawn("kube-scheduler", "--kubeconfig=kubeconfig", "--secure-port=0"))
	for i := 0; err == nil && i < loadNodes; i++ {
		_, err = s.create("/api/v1/nodes", fmt.Sprintf(fakeNode, i))
	}
	if err != nil {
		return err
	}
	return s.measure("creation", func() error {
		// A few Deployments start at a time, so that no wait comes near its limit.
		const ahead = 4
		for i := range loadDeployments + ahead {
			if i < loadDeployments {
				_, err = s.create(deployments, fmt.Sprintf(webDeployment, i, podsPerDeployment))
			}
			if err == nil && i >= ahead {
				err = s.waitUntilReady(i - ahead)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (s *suite) waitUntilReady(number int) error {
	return s.eventually(func() error {
		var found struct {
			Metadata struct{ Generation int }
			Status   struct{ ObservedGeneration, Replicas, UpdatedReplicas, ReadyReplicas int }
		}
		err := s.get(fmt.Sprint(deployments, "/web-", number), &found)
		status := found.Status
		if err == nil && (status.ObservedGeneration < found.Metadata.Generation ||
			status.Replicas != podsPerDeployment || status.UpdatedReplicas != podsPerDeployment ||
			status.ReadyReplicas != podsPerDeployment) {
			err = fmt.Errorf("the Deployment web-%d is not ready: %+v", number, status)
		}
		return err
	})
}

// churn starts rolling updates at a fixed rate, and waits until all of them are complete.
func (s *suite) churn() error {
	updates, start := int(churnTime/churnInterval), time.Now()
	for i := range updates {
		_, err := s.patch(fmt.Sprint(deployments, "/web-", i),
			`{"spec": {"template": {"metadata": {"annotations": {"release": "2"}}}}}`)
		if err != nil {
			return err
		}
		time.Sleep(time.Until(start.Add(time.Duration(i+1) * churnInterval)))
	}
	for i := range updates {
		if err := s.waitUntilReady(i); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) measureIdle(name string) error {
	// The controllers first finish their work.
	time.Sleep(idleTime / 4)
	return s.measure(name, func() error {
		time.Sleep(idleTime)
		return nil
	})
}

// counters has the totals of the store since its start.
type counters struct {
	cpu          time.Duration
	revision     int64
	bytesWritten float64
}

func (s *suite) counters() (counters, error) {
	status, err := s.store.Status(0)
	written, writtenErr := procfs.DeviceBytesWritten(s.store.Dir())
	return counters{s.store.CPUTime(), status.GetHeader().GetRevision(), written},
		errors.Join(err, writtenErr)
}

// sampleMemory records the peaks of the largest server until stop is called.
func (s *suite) sampleMemory() (stop func() (resident, anonymous float64)) {
	done := make(chan struct{})
	var peakResident, peakAnonymous float64
	go func() {
		for {
			for i := range s.store.Size() {
				resident, anonymous := procfs.Memory(s.store.Pid(i))
				peakResident, peakAnonymous = max(peakResident, resident), max(peakAnonymous, anonymous)
			}
			select {
			case <-done:
				return
			case <-time.After(time.Second):
			}
		}
	}()
	return func() (float64, float64) {
		done <- struct{}{}
		return peakResident, peakAnonymous
	}
}

// measure prints what the three servers use during work.
func (s *suite) measure(name string, work func() error) error {
	before, err := s.counters()
	if err != nil {
		return err
	}
	start, stopSampling := time.Now(), s.sampleMemory()
	workErr := work()
	resident, anonymous := stopSampling()
	after, err := s.counters()
	if err := errors.Join(workErr, err); err != nil {
		return err
	}
	summary.Printf("%s, %s: %.0f s, %d writes, CPU %.2f s, resident %.0f MiB, anonymous %.0f MiB, "+
		"written %.1f MiB", s.store.System(), name, time.Since(start).Seconds(),
		after.revision-before.revision, (after.cpu - before.cpu).Seconds(), resident/mebibyte,
		anonymous/mebibyte, (after.bytesWritten-before.bytesWritten)/mebibyte)
	return nil
}
