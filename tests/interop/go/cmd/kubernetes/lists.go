// This file checks lists: in pages, at an earlier revision, and at a compacted revision.

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

const history = defaultNamespace + "/configmaps?fieldSelector=metadata.name%3Dhistory"

// expectHistory lists the ConfigMap "history" with additional query parameters.
func (s *suite) expectHistory(query, value string) error {
	var list object
	err := s.get(history+query, &list)
	if err == nil && (len(list.Items) != 1 || list.Items[0].Data["value"] != value) {
		err = fmt.Errorf("expected one object with the value %q, listed %+v", value, list.Items)
	}
	return err
}

func (s *suite) atOldRevision() string {
	return "&resourceVersionMatch=Exact&resourceVersion=" + s.oldRevision
}

func (s *suite) earlierRevision() error {
	created, err := s.create(defaultNamespace+"/configmaps", configMap("history", "old"))
	if err != nil {
		return err
	}
	s.oldRevision = created.Metadata.ResourceVersion
	_, err = s.patch(defaultNamespace+"/configmaps/history", configMap("history", "new"))
	if err != nil {
		return err
	}
	return s.expectHistory(s.atOldRevision(), "old")
}

func (s *suite) compaction() error {
	err := s.eventually(func() error {
		return expectStatus(http.StatusGone, s.get(history+s.atOldRevision(), nil))
	})
	if err != nil {
		return err
	}
	// The watch cache can return 410 by itself, so read from each server of the store too.
	for member := range s.store.Size() {
		err := s.eventually(func() error { return s.compacted(member) })
		if err != nil {
			return err
		}
	}
	return s.expectHistory("", "new")
}

func (s *suite) compacted(member int) error {
	revision, err := strconv.ParseInt(s.oldRevision, 10, 64)
	if err != nil {
		return err
	}
	err = s.store.AsRoot(member, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, Revision: revision})
		return err
	})
	if !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		return fmt.Errorf("member %d has not compacted revision %d: %v", member, revision, err)
	}
	return nil
}

func (s *suite) pagination() error {
	count := 10_000
	if *quick {
		count = 1_000
	}
	namespace, err := s.namespace("pages")
	if err != nil {
		return err
	}
	collection := namespace + "/configmaps"
	// The controller manager adds this object to each namespace. It sorts after the others.
	const rootCA = "kube-root-ca.crt"
	if err := s.eventually(func() error { return s.get(collection+"/"+rootCA, nil) }); err != nil {
		return err
	}
	var names []string
	for i := range count {
		names = append(names, fmt.Sprintf("item-%05d", i))
	}
	if err := s.createAll(collection, names); err != nil {
		return err
	}
	names = append(names, rootCA)
	var list object
	if err := s.get(collection, &list); err != nil {
		return err
	}
	if err := expectNames(list.Items, names); err != nil {
		return fmt.Errorf("list without a limit: %w", err)
	}
	return s.listInPages(collection, names, count/20)
}

func (s *suite) createAll(collection string, names []string) error {
	return inParallel(len(names), func(i int) error {
		_, err := s.create(collection, configMap(names[i], names[i]))
		return err
	})
}

// inParallel calls task with each number below count.
func inParallel(count int, task func(int) error) error {
	errs := make([]error, 16)
	var workers sync.WaitGroup
	for worker := range errs {
		workers.Go(func() {
			for i := worker; i < count && errs[worker] == nil; i += len(errs) {
				errs[worker] = task(i)
			}
		})
	}
	workers.Wait()
	return errors.Join(errs...)
}

// listInPages changes the collection after the first page. Later pages must not show that.
func (s *suite) listInPages(collection string, names []string, limit int) error {
	start := time.Now()
	var token, revision string
	for listed := 0; listed < len(names); listed += limit {
		var page object
		path := fmt.Sprintf("%s?limit=%d&continue=%s", collection, limit, url.QueryEscape(token))
		if err := s.get(path, &page); err != nil {
			return fmt.Errorf("%v after the first page: %w", time.Since(start), err)
		}
		end := min(listed+limit, len(names))
		if err := expectNames(page.Items, names[listed:end]); err != nil {
			return fmt.Errorf("page at offset %d: %w", listed, err)
		}
		if listed == 0 {
			revision = page.Metadata.ResourceVersion
			_, err := s.create(collection, configMap("item-new", ""))
			if err = errors.Join(err, s.delete(collection+"/"+names[len(names)/2])); err != nil {
				return err
			}
		}
		meta, remaining := page.Metadata, len(names)-end
		if meta.ResourceVersion != revision || meta.RemainingItemCount != remaining ||
			(meta.Continue == "") != (remaining == 0) {
			return fmt.Errorf("expected revision %s and %d remaining items, got %+v",
				revision, remaining, meta)
		}
		token = meta.Continue
	}
	fmt.Printf("     listed %d objects in pages of %d in %d ms\n",
		len(names), limit, time.Since(start).Milliseconds())
	return nil
}

func expectNames(items []object, names []string) error {
	same := func(item object, name string) bool { return item.Metadata.Name == name }
	if !slices.EqualFunc(items, names, same) {
		return fmt.Errorf("the %d listed objects are not the %d from %s to %s",
			len(items), len(names), names[0], names[len(names)-1])
	}
	return nil
}
