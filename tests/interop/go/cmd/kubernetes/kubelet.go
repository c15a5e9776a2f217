// This file is a substitute for the kubelet. It runs the commands of static Pods as processes.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"kvctl/interop/internal/process"
)

const (
	manifests = "/etc/kubernetes/manifests/"
	// kvctlRepository is the repository of the image in docs/operating/MIGRATION.md.
	kvctlRepository = "registry.example.com/kvctl"
	gracePeriod     = 30 * time.Second
)

// container has the fields of a static Pod's only container that the tests use.
type container struct {
	Image   string
	Command []string
	Ports   []struct {
		Name   string
		Number int `yaml:"containerPort"`
	}
	Startup   probe `yaml:"startupProbe"`
	Liveness  probe `yaml:"livenessProbe"`
	Readiness probe `yaml:"readinessProbe"`
}

type probe struct {
	Request struct{ Scheme, Host, Port, Path string } `yaml:"httpGet"`
}

func parseManifest(text string) (container, error) {
	var pod struct {
		Spec struct{ Containers []container }
	}
	if err := yaml.Unmarshal([]byte(text), &pod); err != nil || len(pod.Spec.Containers) != 1 {
		return container{}, fmt.Errorf("not a Pod with one container (error: %v)", err)
	}
	return pod.Spec.Containers[0], nil
}

func (c container) url(p probe) string {
	port := p.Request.Port
	for _, named := range c.Ports {
		if named.Name == port {
			port = fmt.Sprint(named.Number)
		}
	}
	return strings.ToLower(p.Request.Scheme) + "://" + p.Request.Host + ":" + port + p.Request.Path
}

// runKubelet is the first process of the node with the directory dir. It never returns.
func runKubelet(dir string) {
	go supervise(dir, "kube-apiserver")
	go supervise(dir, "kube-controller-manager")
	supervise(dir, "etcd")
}

// supervise keeps a Pod running while its manifest exists, and restarts it if that changes.
func supervise(dir, pod string) {
	const interval = 50 * time.Millisecond
	read := func() string {
		text, _ := os.ReadFile(manifests + pod + ".yaml")
		return string(text)
	}
	for ; ; time.Sleep(interval) {
		manifest := read()
		if manifest == "" {
			continue
		}
		p, err := startPod(dir, pod, manifest)
		for err == nil && p.Running() && read() == manifest {
			time.Sleep(interval)
		}
		if err == nil && p.Running() {
			err = p.Stop(gracePeriod)
		} else if err == nil {
			err = fmt.Errorf("exited by itself: %v", p.Wait())
		}
		if err != nil {
			fmt.Println(pod, err)
			time.Sleep(time.Second)
		}
	}
}

// startPod treats an image as a directory of programs.
func startPod(dir, pod, manifest string) (*process.Process, error) {
	c, err := parseManifest(manifest)
	if err != nil {
		return nil, err
	}
	image := "bin"
	if strings.HasPrefix(c.Image, kvctlRepository+"/") {
		image = "kvctl-image"
	}
	program := filepath.Join(dir, "..", image, c.Command[0])
	command := &exec.Cmd{Path: program, Args: c.Command, Env: []string{}, Dir: "/"}
	return process.StartLogged(command, filepath.Join(dir, pod+".log"))
}
