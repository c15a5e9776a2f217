package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each step uses only keys with the prefix that it gets.
var steps = []struct {
	name string
	run  func(ctx context.Context, client *clientv3.Client, prefix string) error
}{
	{"value", largeValue},
	{"concurrent values", concurrentValues},
	{"txn", largeTxn},
	{"keys", longKeys},
	{"gateway", gateway},
}

// random returns a value that nearly fills a request.
func random() []byte {
	value := make([]byte, requestBytes-1024)
	rand.Read(value)
	return value
}

func expectValue(ctx context.Context, client *clientv3.Client, key string, value []byte) error {
	got, err := client.Get(ctx, key)
	if err == nil && (len(got.Kvs) != 1 || !bytes.Equal(got.Kvs[0].Value, value)) {
		return errors.New("a key is missing or has another value")
	}
	return err
}

func largeValue(ctx context.Context, client *clientv3.Client, key string) error {
	first, second := random(), random()
	if _, err := client.Put(ctx, key, string(first)); err != nil {
		return err
	}
	put, err := client.Put(ctx, key, string(second), clientv3.WithPrevKV())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watched := <-client.Watch(ctx, key, clientv3.WithRev(put.Header.Revision), clientv3.WithPrevKV())
	if len(watched.Events) != 1 || !bytes.Equal(watched.Events[0].Kv.Value, second) ||
		!bytes.Equal(watched.Events[0].PrevKv.GetValue(), first) ||
		!bytes.Equal(put.PrevKv.GetValue(), first) {
		return errors.Join(errors.New("the event or the previous value is wrong"), watched.Err())
	}
	_, err = client.Put(ctx, key, strings.Repeat("x", requestBytes))
	if !errors.Is(err, rpctypes.ErrRequestTooLarge) {
		return fmt.Errorf("a request above the limit: %v", err)
	}
	return expectValue(ctx, client, key, second)
}

func concurrentValues(ctx context.Context, client *clientv3.Client, prefix string) (err error) {
	const writers = 3
	results := make(chan error)
	for i := range writers {
		go func() {
			key, value := fmt.Sprint(prefix, i), random()
			_, err := client.Put(ctx, key, string(value))
			results <- errors.Join(err, expectValue(ctx, client, key, value))
		}()
	}
	for range writers {
		err = errors.Join(err, <-results)
	}
	return err
}

func largeTxn(ctx context.Context, client *clientv3.Client, prefix string) error {
	var absent []clientv3.Cmp
	var puts, gets, deletes []clientv3.Op
	for i := range operations {
		key := fmt.Sprint(prefix, i)
		absent = append(absent, clientv3.Compare(clientv3.Version(key), "=", 0))
		puts = append(puts, clientv3.OpPut(key, key))
		gets = append(gets, clientv3.OpGet(key))
		deletes = append(deletes, clientv3.OpDelete(key, clientv3.WithPrevKV()))
	}
	_, err := client.Txn(ctx).Then(append(gets, gets[0])...).Commit()
	if !errors.Is(err, rpctypes.ErrTooManyOps) {
		return fmt.Errorf("one operation too many: %v", err)
	}
	written, err := client.Txn(ctx).If(absent...).Then(puts...).Else(gets...).Commit()
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	revision := written.Header.Revision
	unchanged := clientv3.Compare(clientv3.ModRevision(prefix), "=", revision).WithPrefix()
	read, err := client.Txn(ctx).If(unchanged).Then(gets...).Commit()
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	deleted, err := client.Txn(ctx).If(unchanged).Then(deletes...).Commit()
	if err != nil {
		return fmt.Errorf("delete: %w", err)
	}
	if len(read.Responses) != operations || len(deleted.Responses) != operations ||
		!written.Succeeded || deleted.Header.Revision != revision+1 {
		return errors.New("a transaction took the wrong branch, or more than one revision")
	}
	for i := range operations {
		got := read.Responses[i].GetResponseRange().Kvs
		got = append(got, deleted.Responses[i].GetResponseDeleteRange().PrevKvs...)
		if key := fmt.Sprint(prefix, i); len(got) != 2 ||
			string(got[0].Value) != key || string(got[1].Value) != key {
			return fmt.Errorf("the results for %s are %v", key, got)
		}
	}
	return nil
}

func longKeys(ctx context.Context, client *clientv3.Client, prefix string) error {
	lease, err := client.Grant(ctx, 3600)
	if err != nil {
		return err
	}
	lengths := []int{4097, 100_000, 1500 << 10}
	for _, length := range lengths {
		key := prefix + strings.Repeat("k", length-len(prefix))
		if _, err := client.Put(ctx, key, "v", clientv3.WithLease(lease.ID)); err != nil {
			return err
		}
		if err := expectValue(ctx, client, key, []byte("v")); err != nil {
			return err
		}
	}
	shown, err := client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	if err == nil && len(shown.Keys) != len(lengths) {
		return fmt.Errorf("the lease has %d keys", len(shown.Keys))
	}
	return err
}

func gateway(ctx context.Context, client *clientv3.Client, prefix string) error {
	type object = map[string]any
	post := func(path string, request object) error {
		body, err := json.Marshal(request)
		if err != nil {
			return err
		}
		url := "http://" + client.Endpoints()[0] + "/v3/kv/" + path
		response, err := http.Post(url, "application/json", bytes.NewReader(body))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if body, err = io.ReadAll(response.Body); err == nil && response.StatusCode != 200 {
			return fmt.Errorf("%s: %s", path, body)
		}
		return err
	}
	value := random()
	var puts []object
	for i := range operations {
		puts = append(puts, object{"request_put": object{"key": fmt.Append(nil, prefix, i)}})
	}
	return errors.Join(
		post("put", object{"key": []byte(prefix), "value": value}),
		post("range", object{"key": []byte(prefix)}),
		expectValue(ctx, client, prefix, value),
		post("txn", object{"success": puts}),
		expectValue(ctx, client, fmt.Sprint(prefix, operations-1), nil),
	)
}
