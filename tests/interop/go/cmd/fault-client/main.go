// Command fault-client is the Go client of the suite client-faults, which describes its protocol.
// The suite builds it with several releases of etcd's library.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func connect() (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Username: "root", Password: os.Args[1], Endpoints: os.Args[2:], DialTimeout: time.Minute,
	})
}

func main() {
	client, err := connect()
	if err != nil {
		log.Fatal(err)
	}
	go watch(client)
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		if err := work(client, keys.Text()); err != nil {
			log.Print(err)
			fmt.Println("failed")
		} else {
			fmt.Println("ok")
		}
	}
}

func watch(client *clientv3.Client) {
	var err error
	for response := range client.Watch(context.Background(), "watched", clientv3.WithRev(1)) {
		err = response.Err()
		for _, event := range response.Events {
			fmt.Println(event.Kv.Version)
		}
	}
	log.Fatal("the watch has ended: ", err)
}

func holdLease(key string) error {
	client, err := connect()
	if err != nil {
		return err
	}
	lease, err := client.Grant(context.Background(), 5)
	if err != nil {
		return err
	}
	if _, err := client.KeepAlive(context.Background(), lease.ID); err != nil {
		return err
	}
	_, err = client.Put(context.Background(), key, "", clientv3.WithLease(lease.ID))
	return err
}

func work(client *clientv3.Client, key string) error {
	if strings.HasPrefix(key, "lease/") {
		return holdLease(key)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	lease, err := client.Grant(ctx, 60)
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, key, "1", clientv3.WithLease(lease.ID)); err != nil {
		return err
	}
	if _, err := client.KeepAliveOnce(ctx, lease.ID); err != nil {
		return err
	}
	unchanged := clientv3.Compare(clientv3.Value(key), "=", "1")
	txn, err := client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, "2")).Commit()
	if err == nil && !txn.Succeeded {
		return errors.New("the comparison failed")
	}
	return err
}
