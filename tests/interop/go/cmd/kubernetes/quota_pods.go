package main

import (
	"fmt"
	"strings"
)

// deletePodsInFullPrefix takes the steps of a kubelet to delete Pods that have no status yet.
func (s *suite) deletePodsInFullPrefix() error {
	namespace, err := s.namespace("full")
	if err != nil {
		return err
	}
	// The Pods of a node that does not exist would be deleted by the controller manager.
	if _, err := s.create("/api/v1/nodes", `{"metadata": {"name": "full"}}`); err != nil {
		return err
	}
	pods, containerCounts := namespace+"/pods", []int{1, 10}
	for _, count := range append(containerCounts, 2) {
		const container = `{"name": "c%d", "image": "registry.example/app:1"}`
		body := fmt.Sprintf(`{"metadata": {"name": "p%d"}, "spec": {"nodeName": "full", "containers": [%s]}}`,
			count, numbered(container, count))
		// The service account of a new namespace appears a moment later.
		if err := s.eventually(func() error { _, err := s.create(pods, body); return err }); err != nil {
			return err
		}
	}
	if err := s.runKvctl("quota", "set", "/registry/pods/full/", "--bytes", "1"); err != nil {
		return err
	}
	if err := s.useUpGrace(pods + "/p2"); err != nil {
		return err
	}
	for _, count := range containerCounts {
		pod := fmt.Sprintf("%s/p%d", pods, count)
		if _, err := s.patch(pod+"/status", terminalStatus(count)); !isQuotaRefusal(err) {
			return fmt.Errorf("a Pod that is not being deleted grew in a full prefix: %v", err)
		}
		if err := s.delete(pod); err != nil {
			return err
		}
		if _, err := s.patch(pod+"/status", terminalStatus(count)); err != nil {
			return err
		}
		if err := s.delete(pod + "?gracePeriodSeconds=0"); err != nil {
			return err
		}
		if err := expectStatus(404, s.get(pod, nil)); err != nil {
			return err
		}
	}
	return nil
}

// useUpGrace makes an object larger in ever smaller steps, until no update fits.
func (s *suite) useUpGrace(path string) error {
	size := 0
	for step := 512; step > 0; {
		body := fmt.Sprintf(`{"metadata": {"annotations": {"a": %q}}}`, strings.Repeat("x", size+step))
		switch _, err := s.patch(path, body); {
		case err == nil:
			size += step
		case isQuotaRefusal(err):
			step /= 2
		default:
			return err
		}
	}
	return nil
}

func isQuotaRefusal(err error) bool {
	return err != nil && strings.Contains(err.Error(), "quota of the prefix")
}

// numbered joins count copies of a format, each with its number.
func numbered(format string, count int) string {
	items := make([]string, count)
	for number := range items {
		items[number] = fmt.Sprintf(format, number)
	}
	return strings.Join(items, ", ")
}

// terminalStatus is what a kubelet writes for a Pod whose containers it has never started.
func terminalStatus(containers int) string {
	const time = `"2027-01-01T00:00:00Z"`
	var conditions []string
	for _, kind := range []string{"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"} {
		conditions = append(conditions,
			fmt.Sprintf(`{"type": %q, "status": "False", "reason": "PodFailed", "lastTransitionTime": %s}`, kind, time))
	}
	const container = `{"name": "c%d", "image": "registry.example/app:1", "imageID": "", "ready": false,
		"started": false, "restartCount": 0, "state": {"terminated": {"exitCode": 137,
		"reason": "ContainerStatusUnknown",
		"message": "The container could not be located when the pod was terminated"}}}`
	return fmt.Sprintf(`{"status": {"phase": "Failed", "hostIP": "192.0.2.1", "hostIPs": [{"ip": "192.0.2.1"}],
		"startTime": %s, "conditions": [%s], "containerStatuses": [%s]}}`,
		time, strings.Join(conditions, ", "), numbered(container, containers))
}
