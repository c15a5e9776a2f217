// This file checks the life cycle of several kinds of object.

package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"time"
)

const (
	defaultNamespace = "/api/v1/namespaces/default"
	deployments      = "/apis/apps/v1/namespaces/default/deployments"
	definitions      = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	widgets          = "/apis/example.com/v1/namespaces/default/widgets"
)

func (s *suite) deployment() error {
	// Pods are rejected until the controller manager has created this service account.
	err := s.eventually(func() error {
		return s.get(defaultNamespace+"/serviceaccounts/default", nil)
	})
	if err != nil {
		return err
	}
	_, err = s.create(deployments, `{"metadata": {"name": "web"}, "spec": {
		"replicas": 3,
		"selector": {"matchLabels": {"app": "web"}},
		"template": {
			"metadata": {"labels": {"app": "web"}},
			"spec": {"containers": [{"name": "web", "image": "web"}]}}}}`)
	if err != nil {
		return err
	}
	return s.waitForPods(3)
}

// scale shows that the watches of the controllers still work. Deleting the Deployment involves
// the garbage collector.
func (s *suite) scale() error {
	if _, err := s.patch(deployments+"/web", `{"spec": {"replicas": 5}}`); err != nil {
		return err
	}
	if err := s.waitForPods(5); err != nil {
		return err
	}
	if err := s.delete(deployments + "/web"); err != nil {
		return err
	}
	return s.waitForPods(0)
}

func (s *suite) waitForPods(count int) error {
	return s.eventually(func() error {
		var pods object
		err := s.get(defaultNamespace+"/pods?labelSelector=app%3Dweb", &pods)
		if err == nil && len(pods.Items) != count {
			err = fmt.Errorf("%d Pods exist, expected %d", len(pods.Items), count)
		}
		return err
	})
}

// largeSecret uses the largest Secret that Kubernetes accepts. The store's event for the update
// contains both the old and the new value.
func (s *suite) largeSecret() error {
	const secrets = defaultNamespace + "/secrets"
	var values [2]string
	for i := range values {
		data := make([]byte, 1<<20)
		rand.Read(data)
		values[i] = base64.StdEncoding.EncodeToString(data)
	}
	created, err := s.create(secrets,
		fmt.Sprintf(`{"metadata": {"name": "large"}, "data": {"value": %q}}`, values[0]))
	if err != nil {
		return err
	}
	w, err := s.watch(secrets, "fieldSelector=metadata.name%3Dlarge",
		created.Metadata.ResourceVersion)
	if err != nil {
		return err
	}
	defer w.Close()
	var read object
	if err := s.get(secrets+"/large", &read); err != nil {
		return err
	}
	if read.Data["value"] != values[0] {
		return errors.New("the Secret that was read differs from the one that was written")
	}
	_, err = s.patch(secrets+"/large", fmt.Sprintf(`{"data": {"value": %q}}`, values[1]))
	if err = errors.Join(err, s.delete(secrets+"/large")); err != nil {
		return err
	}
	for _, eventType := range []string{"MODIFIED", "DELETED"} {
		watched, err := w.expect(eventType)
		if err != nil {
			return err
		}
		if watched.Data["value"] != values[1] {
			return fmt.Errorf("the %s event does not contain the updated Secret", eventType)
		}
	}
	return expectStatus(http.StatusNotFound, s.get(secrets+"/large", nil))
}

func (s *suite) defineWidgets() error {
	_, err := s.create(definitions, `{"metadata": {"name": "widgets.example.com"}, "spec": {
		"group": "example.com",
		"scope": "Namespaced",
		"names": {"plural": "widgets", "kind": "Widget"},
		"versions": [{"name": "v1", "served": true, "storage": true, "schema": {
			"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}
		}}]}}`)
	if err != nil {
		return err
	}
	return s.eventually(func() error { return s.get(widgets, nil) })
}

func (s *suite) customResource() error {
	if err := s.defineWidgets(); err != nil {
		return err
	}
	created, err := s.create(widgets, `{"apiVersion": "example.com/v1", "kind": "Widget",
		"metadata": {"name": "first"}, "data": {"value": "old"}}`)
	if err != nil {
		return err
	}
	update := fmt.Sprintf(`{"metadata": {"resourceVersion": %q}, "data": {"value": "new"}}`,
		created.Metadata.ResourceVersion)
	if _, err := s.patch(widgets+"/first", update); err != nil {
		return err
	}
	_, err = s.patch(widgets+"/first", update)
	if err := expectStatus(http.StatusConflict, err); err != nil {
		return fmt.Errorf("update with an outdated resource version: %w", err)
	}
	var list object
	if err := s.get(widgets, &list); err != nil {
		return err
	}
	if len(list.Items) != 1 || list.Items[0].Data["value"] != "new" {
		return fmt.Errorf("expected the updated object, listed %+v", list.Items)
	}
	// The definition disappears only after the API server has deleted its objects.
	const definition = definitions + "/widgets.example.com"
	if err := s.delete(definition); err != nil {
		return err
	}
	return s.eventually(func() error {
		return expectStatus(http.StatusNotFound, s.get(definition, nil))
	})
}

// eventExpiry relies on a lease in the store: Kubernetes never deletes an Event itself.
func (s *suite) eventExpiry() error {
	const events = defaultNamespace + "/events"
	start := time.Now()
	created, err := s.create(events, `{"metadata": {"name": "expiring"}, "reason": "Test",
		"involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"}}`)
	if err != nil {
		return err
	}
	w, err := s.watch(events, "fieldSelector=metadata.name%3Dexpiring",
		created.Metadata.ResourceVersion)
	if err != nil {
		return err
	}
	defer w.Close()
	if _, err := w.expect("DELETED"); err != nil {
		return err
	}
	if age := time.Since(start); age < eventTTL {
		return fmt.Errorf("the Event expired after %v, before its TTL of %v", age, eventTTL)
	}
	return expectStatus(http.StatusNotFound, s.get(events+"/expiring", nil))
}
