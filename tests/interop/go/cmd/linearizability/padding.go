// This file enlarges some values with -prepare, because a preparation omits small values. The
// history has the values without their padding.

package main

import (
	"hash/crc32"
	"strings"

	"kvctl/interop/internal/prepare"
)

// pad appends data that follows from the value to a quarter of the values.
func pad(value string) string {
	hash := crc32.ChecksumIEEE([]byte(value))
	if !*prepare.Enabled || value == "" || hash%4 != 0 {
		return value
	}
	return value + "|" + prepare.Value(prepare.Random(uint64(hash), 0))
}

// unpad reverses pad. For a wrong padding, it returns a value that no client has written.
func unpad(stored []byte) string {
	value, _, _ := strings.Cut(string(stored), "|")
	if pad(value) != string(stored) {
		return value + " with a corrupt padding"
	}
	return value
}
