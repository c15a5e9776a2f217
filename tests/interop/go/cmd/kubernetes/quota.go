package main

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// quotaVariant needs kvctl.
var quotaVariant = variant{name: "prefix quota", watchCache: true, checks: []check{
	{"a flood of Secrets ends at their quota", (*suite).floodIntoQuota},
	{"Pods without a status can be deleted from a full prefix", (*suite).deletePodsInFullPrefix},
}}

const (
	floodCallers = 32
	// floodTime exceeds the time after which the controller manager exits without a renewal.
	floodTime    = 20 * time.Second
	managerLease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
)

// floodIntoQuota keeps creating Secrets while it checks that everything else works.
func (s *suite) floodIntoQuota() error {
	namespace, err := s.namespace("flood")
	if err != nil {
		return err
	}
	secrets := namespace + "/secrets"
	if _, err := s.create(secrets, `{"metadata": {"name": "held", "finalizers": ["test.example/hold"]}}`); err != nil {
		return err
	}
	if err := s.runKvctl("quota", "set", "/registry/secrets/", "--bytes", "20MiB"); err != nil {
		return err
	}
	var created, refused atomic.Int64
	var isOver atomic.Bool
	var callers sync.WaitGroup
	defer callers.Wait()
	defer isOver.Store(true)
	for number := range floodCallers {
		// The small Secrets fill what the large ones leave.
		value := strings.Repeat("x", 100_000*(number%2))
		body := fmt.Sprintf(`{"metadata": {"generateName": "s-"}, "stringData": {"value": %q}}`, value)
		callers.Go(func() {
			for !isOver.Load() {
				if _, err := s.create(secrets, body); err == nil {
					created.Add(1)
				} else if value == "" && strings.Contains(err.Error(), "quota of the prefix /registry/secrets/") {
					refused.Add(1)
				}
			}
		})
	}
	err = s.eventually(func() error {
		if refused.Load() < floodCallers {
			return errors.New("small Secrets are still accepted")
		}
		return nil
	})
	if err != nil {
		return err
	}
	end := time.Now().Add(floodTime)
	if err := errors.Join(s.deleteWithFinalizer(secrets+"/held"), s.deployment(), s.keepsItsLease(end)); err != nil {
		return err
	}
	fmt.Println(created.Load(), "Secrets were created, and", refused.Load(), "small ones were refused")
	return nil
}

// deleteWithFinalizer deletes an object that first grows by its deletion timestamp.
func (s *suite) deleteWithFinalizer(path string) error {
	if err := s.delete(path); err != nil {
		return err
	}
	if _, err := s.patch(path, `{"metadata": {"finalizers": null}}`); err != nil {
		return err
	}
	return expectStatus(404, s.get(path, nil))
}

// keepsItsLease waits for a renewal after end, by the first holder of the lease.
func (s *suite) keepsItsLease(end time.Time) error {
	var lease struct {
		Spec struct {
			RenewTime        time.Time
			LeaseTransitions int
		}
	}
	err := s.eventually(func() error {
		if err := s.get(managerLease, &lease); err != nil || lease.Spec.RenewTime.After(end) {
			return err
		}
		return fmt.Errorf("the controller manager last renewed its lease at %v", lease.Spec.RenewTime)
	})
	if err == nil && lease.Spec.LeaseTransitions > 0 {
		return errors.New("the controller manager has lost its lease")
	}
	return err
}
