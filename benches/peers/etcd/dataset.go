// This file defines the contents of a store, such that a reader can verify any value.

package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"kvctl/interop/peers/objects"
)

// A dataset maps indexes to keys and values. A version is etcd's, so it is 1 after the first put.
type dataset struct {
	title, prefix string
	key           func(index int) []byte
	index         func(key []byte) int
	appendValue   func(buffer []byte, index int, version int64) []byte
	// fillBytes and updateBytes are the mean sizes of the first and of the later versions.
	fillBytes, updateBytes int
	// burst is the number of consecutive updates of a key.
	burst int64
	// batch is the number of keys that one transaction of the fill creates.
	batch int
	// isUnverified saves the CPU time of computing the expected values.
	isUnverified bool
}

const (
	storeValueBytes = 4 << 10
	mebibyte        = 1 << 20
)

var (
	randomValues = randomDataset("random values", storeValueBytes, 1)
	smallValues  = randomDataset("small values", 100, 100)
	nodeLeases   = dataset{
		key: objects.LeaseKey,
		appendValue: func(buffer []byte, node int, version int64) []byte {
			return objects.AppendLease(buffer, node, int(version))
		},
	}
)

// pods starts with Pods that are ready. Each burst then replaces a Pod and updates it five times.
func pods() dataset {
	const ready = objects.Stages - 1
	total := 0
	for stage := range objects.Stages {
		total += objects.MeanPodBytes(stage)
	}
	return dataset{
		title: "Pods", prefix: objects.PodPrefix, key: objects.PodKey, index: objects.PodIndex,
		appendValue: func(buffer []byte, index int, version int64) []byte {
			return objects.AppendPod(buffer, index, ready+int(version)-1)
		},
		fillBytes: objects.MeanPodBytes(ready), updateBytes: total / objects.Stages,
		burst: objects.Stages, batch: 1,
	}
}

func randomDataset(title string, valueBytes, batch int) dataset {
	const prefix = "bench/"
	return dataset{
		title: title, prefix: prefix,
		key: func(index int) []byte { return fmt.Appendf(nil, "%s%010d", prefix, index) },
		index: func(key []byte) int {
			index, _ := strconv.ParseUint(string(bytes.TrimPrefix(key, []byte(prefix))), 10, 32)
			return int(index)
		},
		appendValue: func(buffer []byte, index int, version int64) []byte {
			random, end := rand.NewPCG(uint64(index), uint64(version)), len(buffer)+valueBytes
			for len(buffer) < end {
				buffer = binary.LittleEndian.AppendUint64(buffer, random.Uint64())
			}
			return buffer[:end]
		},
		fillBytes: valueBytes, updateBytes: valueBytes, burst: 1, batch: batch,
	}
}

var scratchBuffers = sync.Pool{New: func() any { return new([]byte) }}

// verify checks that a pair has the value of its key and version.
func (d dataset) verify(pair *mvccpb.KeyValue) error {
	if pair.GetVersion() < 1 {
		return fmt.Errorf("a key or its previous value is missing: %q", pair.GetKey())
	}
	if d.isUnverified {
		return nil
	}
	index, expected := d.index(pair.Key), scratchBuffers.Get().(*[]byte)
	defer scratchBuffers.Put(expected)
	*expected = d.appendValue((*expected)[:0], index, pair.Version)
	if !bytes.Equal(pair.Key, d.key(index)) || !bytes.Equal(pair.Value, *expected) {
		return fmt.Errorf("version %d of %q has a wrong value", pair.Version, pair.Key)
	}
	return nil
}
