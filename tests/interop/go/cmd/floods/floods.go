// This file has the floods.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A flood has callers that each repeat one request.
type flood struct {
	name    string
	callers int
	// storedMB is the size of the keys under /list/ that the cluster gets first.
	storedMB int
	// caller returns the request of one caller.
	caller func(client *clientv3.Client, number int) func(context.Context) error
}

var floods = []flood{
	{name: "none"},
	{name: "small-puts", callers: 4000, caller: puts("/flood/", 100)},
	{name: "large-puts", callers: 256, caller: puts("/flood/", 200_000)},
	{name: "lists", callers: 4, storedMB: 100, caller: lists},
	{name: "watches", callers: 256, caller: watches},
}

// puts writes random values, which cannot be compressed, to ten keys for each caller.
func puts(prefix string, bytes int) func(*clientv3.Client, int) func(context.Context) error {
	return func(client *clientv3.Client, number int) func(context.Context) error {
		random, count := make([]byte, bytes), 0
		_, _ = rand.Read(random) // It never fails.
		value := string(random)
		return func(ctx context.Context) error {
			count++
			key := fmt.Sprintf("%s%d/%d", prefix, number, count%10)
			// Equal values could share their space.
			_, err := client.Put(ctx, key, fmt.Sprint(count)+value)
			return err
		}
	}
}

func lists(client *clientv3.Client, _ int) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := client.Get(ctx, "/list/", clientv3.WithPrefix())
		return err
	}
}

// watches creates a watch, and cancels it.
func watches(client *clientv3.Client, number int) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		key := fmt.Sprint("/watch/", number)
		if response := <-client.Watch(ctx, key, clientv3.WithCreatedNotify()); !response.Created {
			return errors.Join(errors.New("the watch was not created"), response.Err())
		}
		return nil
	}
}

// store writes this many MB under /list/, in values of 10 kB.
func store(client *clientv3.Client, megabytes int) error {
	value := make([]byte, 10_000)
	for batch := range megabytes {
		var operations []clientv3.Op
		for key := range 100 {
			_, _ = rand.Read(value) // It never fails.
			operations = append(operations, clientv3.OpPut(fmt.Sprintf("/list/%d/%d", batch, key), string(value)))
		}
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		_, err := client.Txn(ctx).Then(operations...).Commit()
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}
