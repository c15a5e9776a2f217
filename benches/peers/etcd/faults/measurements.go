// This file injects the faults.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/suite"
)

const (
	// The calls of a fault are counted after this time, in which a member can notice it.
	noticeTime = 3 * time.Second

	partitionTime    = 12 * time.Second
	partitionTimeout = time.Second
	diskTimeout      = 10 * time.Second

	holderCount = 90
	leaseTTL    = 5
)

func (t trial) partition(member int) ([]figure, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	var notified atomic.Int64
	for holder := range holderCount {
		client, err := suite.NewClient(t.Endpoints()...)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		if err := hold(ctx, client, holder, &notified); err != nil {
			return nil, err
		}
		// The renewals are spread over their interval of 2 s.
		time.Sleep(2 * time.Second / holderCount)
	}
	healthy, err := suite.NewClient(t.Endpoints()[(member+1)%t.Size()])
	if err != nil {
		return nil, err
	}
	defer healthy.Close()
	l, err := t.startLoad(partitionTimeout)
	if err != nil {
		return nil, err
	}
	counted := time.Now().Add(noticeTime)
	t.links.Isolate(member)
	time.Sleep(partitionTime / 2)
	_, putErr := healthy.Put(ctx, "watched", "")
	time.Sleep(partitionTime / 2)
	puts, silent := l.finish(), holderCount-notified.Load()
	left, err := healthy.Get(ctx, "holder/", clientv3.WithPrefix())
	t.links.Heal()
	if err := errors.Join(putErr, err, t.WaitHealthy(), l.close()); err != nil {
		return nil, err
	}
	return []figure{
		{"failed puts", puts.startedAfter(counted).failures()},
		{"failed puts, including the first 3 s", fmt.Sprint(puts.failed())},
		{"p90 of puts, ms", puts.startedAfter(counted).p90()},
		{fmt.Sprint("expired leases, of ", holderCount), fmt.Sprint(holderCount - left.Count)},
		{fmt.Sprint("silent watches, of ", holderCount), fmt.Sprint(silent)},
	}, nil
}

// hold keeps a lease alive and watches a key, until ctx ends.
func hold(ctx context.Context, client *clientv3.Client, holder int, notified *atomic.Int64) error {
	lease, err := client.Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, fmt.Sprint("holder/", holder), "", clientv3.WithLease(lease.ID)); err != nil {
		return err
	}
	if _, err := client.KeepAlive(ctx, lease.ID); err != nil {
		return err
	}
	responses := client.Watch(ctx, "watched")
	go func() {
		for response := range responses {
			notified.Add(int64(len(response.Events)))
		}
	}()
	return nil
}

func (t trial) setSlowness(s slowness, members ...int) (err error) {
	for _, member := range members {
		err = errors.Join(err, s.apply(t.DataDir(member)))
	}
	return err
}

func (t trial) slowDisks(delay, measured time.Duration, members ...int) ([]figure, error) {
	l, err := t.startLoad(diskTimeout)
	if err != nil {
		return nil, err
	}
	counted := time.Now().Add(noticeTime)
	err = t.setSlowness(slowness{delay: delay}, members...)
	time.Sleep(noticeTime + measured)
	puts, reads := l.finish().startedAfter(counted), l.reads.startedAfter(counted)
	return []figure{
		{"failed puts", puts.failures()},
		{"p90 of puts, ms", puts.p90()},
		{"failed reads", reads.failures()},
	}, errors.Join(err, t.setSlowness(slowness{}, members...), l.close())
}

func (t trial) stall() ([]figure, error) {
	l, err := t.startLoad(diskTimeout)
	if err != nil {
		return nil, err
	}
	err = t.setSlowness(slowness{stalledUntil: time.Now().Add(1500 * time.Millisecond)}, 0, 1, 2)
	time.Sleep(6 * time.Second)
	puts := l.finish()
	return []figure{{"gap in writes, s", puts.gap()}, {"failed puts", puts.failures()}},
		errors.Join(err, l.close())
}
