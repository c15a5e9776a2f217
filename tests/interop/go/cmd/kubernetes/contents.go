// This file creates the objects that are migrated, and compares them before and after.

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	shared "kvctl/interop/internal/suite"
)

const migrated = "/api/v1/namespaces/migrated"

// changingKeys are the prefixes that an idle control plane rewrites.
var changingKeys = []string{"/registry/leases/", "/registry/masterleases/"}

// document is an object with all of its fields.
type document = map[string]any

// contents is the state of the cluster, as the store and the API server return it.
type contents struct {
	revision int64
	keys     map[string]*mvccpb.KeyValue
	objects  map[string]document
}

func (m *migration) populate() error {
	count := shared.Pick(500, 10_000)
	if _, err := m.namespace("migrated"); err != nil {
		return err
	}
	err := m.eventually(func() error { return m.get(migrated+"/serviceaccounts/default", nil) })
	if err = errors.Join(err, m.defineWidgets()); err != nil {
		return err
	}
	for _, kind := range []struct {
		collection, fields string
		percent            int
	}{
		{migrated + "/configmaps", `"data": {"value": "` + strings.Repeat("text ", 200) + `"}`, 40},
		{migrated + "/secrets", `"data": {"value": "` + strings.Repeat("AP+A", 300) + `"}`, 20},
		{migrated + "/pods", `"spec": {"containers": [{"name": "main", "image": "main"}]}`, 10},
		{migrated + "/events", `"involvedObject": {"kind": "Pod", "namespace": "migrated"}`, 20},
		{widgets, `"apiVersion": "example.com/v1", "kind": "Widget", "data": {"value": "1"}`, 10},
	} {
		// Some objects are updated, so that their two revisions and their version differ.
		err := inParallel(count*kind.percent/100, func(i int) error {
			name := fmt.Sprint("item-", i)
			body := fmt.Sprintf(`{"metadata": {"name": %q}, %s}`, name, kind.fields)
			_, err := m.create(kind.collection, body)
			if err == nil && i%10 == 0 {
				_, err = m.patch(kind.collection+"/"+name, `{"metadata": {"labels": {"a": "b"}}}`)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	_, err = m.create(migrated+"/configmaps", configMap("watched", "0"))
	return errors.Join(err, m.addBallast())
}

// addBallast uses random values, because kvctl compresses what it stores.
func (m *migration) addBallast() error {
	return m.withStore(cp1, func(_ context.Context, client *clientv3.Client) error {
		return inParallel(*ballast*50, func(i int) error {
			value := make([]byte, 20_000)
			rand.Read(value)
			return m.eventually(func() error {
				_, err := client.Put(client.Ctx(), fmt.Sprint("ballast/", i), string(value))
				return err
			})
		})
	})
}

// collections returns the path of every stored kind of object, except leader elections.
func (m *migration) collections() (paths []string, err error) {
	var apis struct {
		Groups []struct{ PreferredVersion struct{ GroupVersion string } }
	}
	if err := m.get("/apis", &apis); err != nil {
		return nil, err
	}
	groups := []string{"/api/v1"}
	for _, group := range apis.Groups {
		// events.k8s.io serves the same objects as /api/v1/events.
		version := group.PreferredVersion.GroupVersion
		if version != "coordination.k8s.io/v1" && version != "events.k8s.io/v1" {
			groups = append(groups, "/apis/"+version)
		}
	}
	for _, group := range groups {
		var list struct {
			Resources []struct {
				Name  string
				Verbs []string
			}
		}
		if err := m.get(group, &list); err != nil {
			return nil, err
		}
		for _, resource := range list.Resources {
			if slices.Contains(resource.Verbs, "watch") {
				paths = append(paths, group+"/"+resource.Name)
			}
		}
	}
	return paths, nil
}

func (m *migration) withStore(n node, use func(context.Context, *clientv3.Client) error) error {
	config, err := m.clientTLS("ca.crt", "healthcheck-client")
	if err != nil {
		return err
	}
	client, err := shared.Connect(clientv3.Config{Endpoints: []string{n.clientURL()}, TLS: config})
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return use(ctx, client)
}

// readKeys reads Kubernetes' keys from one member, and checks that their leases exist.
func (m *migration) readKeys(n node) (c contents, err error) {
	c.keys = map[string]*mvccpb.KeyValue{}
	err = m.withStore(n, func(ctx context.Context, client *clientv3.Client) error {
		response, err := client.Get(ctx, "/", clientv3.WithPrefix())
		if err != nil {
			return err
		}
		c.revision = response.Header.Revision
		checked := map[int64]bool{0: true}
		for _, kv := range response.Kvs {
			isPrefix := func(prefix string) bool { return bytes.HasPrefix(kv.Key, []byte(prefix)) }
			if slices.ContainsFunc(changingKeys, isPrefix) {
				continue
			}
			c.keys[string(kv.Key)] = kv
			if !checked[kv.Lease] {
				checked[kv.Lease] = true
				lease, err := client.TimeToLive(ctx, clientv3.LeaseID(kv.Lease))
				if err != nil || lease.TTL <= 0 {
					return fmt.Errorf("%s has no live lease (error: %v)", kv.Key, err)
				}
			}
		}
		return nil
	})
	return c, err
}

func (m *migration) readObjects() (map[string]document, error) {
	collections, err := m.collections()
	if err != nil {
		return nil, err
	}
	objects := map[string]document{}
	for _, collection := range collections {
		var list struct{ Items []document }
		// The API server returns 429 while it fills a watch cache.
		if err := m.eventually(func() error { return m.get(collection, &list) }); err != nil {
			return nil, err
		}
		for _, item := range list.Items {
			meta := metadata(item)
			objects[fmt.Sprint(collection, " ", meta["namespace"], "/", meta["name"])] = item
		}
	}
	return objects, nil
}

func metadata(item document) map[string]any { return item["metadata"].(map[string]any) }

// record saves the contents of the cluster, and opens a watch.
func (m *migration) record() (err error) {
	if m.before, err = m.readKeys(cp1); err != nil {
		return err
	}
	if m.before.objects, err = m.readObjects(); err != nil {
		return err
	}
	// watchContinues changes this object.
	delete(m.before.keys, "/registry/configmaps/migrated/watched")
	delete(m.before.objects, "/api/v1/configmaps migrated/watched")
	return m.listAndWatch()
}

func (m *migration) listAndWatch() (err error) {
	var list object
	if err := m.get(migrated+"/configmaps?"+watchedOnly, &list); err != nil {
		return err
	}
	m.watchedFrom = list.Metadata.ResourceVersion
	m.watch, err = m.api.watch(migrated+"/configmaps", watchedOnly, m.watchedFrom)
	return err
}

const watchedOnly = "fieldSelector=metadata.name%3Dwatched"

// watchContinues expects a change on the watch that record has opened, and on a new watch of the
// store that starts after the revision of that time.
func (m *migration) watchContinues() error {
	defer m.watch.Close()
	_, err := m.patch(migrated+"/configmaps/watched", configMap("watched", m.watchedFrom))
	if err != nil {
		return err
	}
	if _, err := m.watch.expect("MODIFIED"); err != nil {
		return err
	}
	return m.withStore(cp3, func(ctx context.Context, client *clientv3.Client) error {
		response := <-client.Watch(ctx, "/registry/configmaps/migrated/watched",
			clientv3.WithRev(m.before.revision+1))
		if len(response.Events) != 1 {
			return fmt.Errorf("expected one event, got %+v", response)
		}
		return nil
	})
}

func (m *migration) expectPreserved() error {
	leased := 0
	for _, n := range nodes {
		after, err := m.readKeys(n)
		if err != nil {
			return err
		}
		leased = 0
		for key, kv := range m.before.keys {
			if !proto.Equal(kv, after.keys[key]) {
				return fmt.Errorf("%s: %v became %v", n.name, kv, after.keys[key])
			}
			if kv.Lease != 0 {
				leased++
			}
		}
	}
	if leased == 0 {
		return errors.New("no key has a lease")
	}
	fmt.Printf("     compared %d keys on each member, %d with a lease\n", len(m.before.keys), leased)
	return m.compareObjects()
}

// compareObjects requires that each recorded object is unchanged.
func (m *migration) compareObjects() error {
	objects, err := m.readObjects()
	if err != nil {
		return err
	}
	for name, before := range m.before.objects {
		after, exists := objects[name]
		if !exists {
			return fmt.Errorf("%s is missing", name)
		}
		if !reflect.DeepEqual(before, after) {
			both, _ := json.Marshal([]any{before, after})
			return fmt.Errorf("%s changed: %s", name, both)
		}
	}
	fmt.Printf("     compared %d objects\n", len(m.before.objects))
	return nil
}
