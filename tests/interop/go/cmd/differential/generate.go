// Random field values. The sets are small so that requests often meet the same keys and leases.

package main

import (
	"fmt"
	"math"
	"slices"
)

var keys = func() []string {
	result := []string{
		"\x00", "\x00\x00", "a", "a/", "a/1\x00", "a0", "c/é", "\xfb\xff\xfe", "\xff", "\xff\xff",
	}
	for _, prefix := range []string{"a/", "b/", "c/"} {
		for i := range 8 {
			result = append(result, fmt.Sprint(prefix, i))
		}
	}
	slices.Sort(result)
	return result
}()

// leaseIDs are the ids that random grants request.
var leaseIDs = []int64{1, 2, 0xabc, 1 << 32, 1<<53 + 1, math.MaxInt64, -1, -77, math.MinInt64}

// unknownLease is never granted.
const unknownLease = 0xdead

// longTTL outlasts any run, so that no lease expires.
const longTTL = 1_000_000

func (r *runner) percent(chance int) bool { return r.random.IntN(100) < chance }

func pick[T any](r *runner, choices ...T) T { return choices[r.random.IntN(len(choices))] }

// sometimes returns the value with a chance in percent, and otherwise the zero value.
func sometimes[T any](r *runner, chance int, value T) (zero T) {
	if r.percent(chance) {
		return value
	}
	return zero
}

// enum returns one of the first count values, and rarely a value that is not defined.
func (r *runner) enum(count int) int32 {
	if r.percent(1) {
		return pick(r, -1, int32(count), 1000, math.MaxInt32)
	}
	return int32(r.random.IntN(count))
}

func (r *runner) key() []byte {
	if r.random.IntN(200) == 0 {
		return nil
	}
	return []byte(pick(r, keys...))
}

func (r *runner) value() []byte {
	if r.percent(70) {
		return []byte(pick(r, "", "x", "y", "xy", "\x00", "\xff\xfe"))
	}
	value := make([]byte, r.random.IntN(40))
	for i := range value {
		value[i] = byte(r.random.Uint32())
	}
	return value
}

// span returns a key and a range end. The chance of a single key is given in percent.
func (r *runner) span(single int) (key, end []byte) {
	if r.percent(single) {
		return r.key(), nil
	}
	switch choice := r.random.IntN(20); {
	case choice < 6:
		prefix := pick(r, "a", "b", "c")
		return []byte(prefix + "/"), []byte(prefix + "0")
	case choice < 9:
		return []byte{0}, []byte{0}
	case choice < 12:
		return r.key(), []byte{0}
	case choice < 17:
		first := r.random.IntN(len(keys))
		last := min(first+r.random.IntN(8), len(keys)-1)
		return r.avoidEmptyRange([]byte(keys[first]), []byte(keys[last]))
	default:
		// Half of these are reversed.
		return r.avoidEmptyRange(r.key(), r.key())
	}
}

// pastRevision returns a revision that can be read.
func (r *runner) pastRevision() int64 {
	oldest := max(1, r.compacted, r.revision-300)
	return oldest + r.random.Int64N(r.revision-oldest+1)
}

// anyRevision also returns the revisions around each boundary.
func (r *runner) anyRevision() int64 {
	if r.percent(70) {
		return r.pastRevision()
	}
	return pick(r, 1, r.compacted-1, r.compacted, r.compacted+1, r.revision, r.revision,
		r.revision+1, r.revision+2, math.MaxInt64, -1, -2, math.MinInt64)
}

// recentRevision returns a revision near those of the current keys.
func (r *runner) recentRevision() int64 {
	if r.percent(10) {
		return pick[int64](r, -1, 1, math.MaxInt64, math.MinInt64)
	}
	return r.revision + 1 - r.random.Int64N(40)
}

// lease mostly returns a lease that exists.
func (r *runner) lease() int64 {
	if len(r.leases) > 0 && r.percent(90) {
		return pick(r, r.leases...)
	}
	return pick(r, 0, unknownLease, pick(r, leaseIDs...), pick(r, leaseIDs...))
}
