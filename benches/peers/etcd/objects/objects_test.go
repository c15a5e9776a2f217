package objects

import (
	"bytes"
	"compress/flate"
	"fmt"
	"hash/crc32"
	"regexp"
	"testing"
)

// If this checksum changes, repeat the calibration in the package comment.
func TestValuesAreTheSameInEveryRun(t *testing.T) {
	var all []byte
	for index := range 1000 {
		all = AppendLease(AppendPod(all, index, index%20), index, index%20)
	}
	if sum := fmt.Sprintf("%08x", crc32.ChecksumIEEE(all)); sum != "cbf5ed7a" {
		t.Errorf("the checksum is %s", sum)
	}
}

func TestSizesAreThoseOfRealObjects(t *testing.T) {
	const count = 6000
	total := 0
	for index := range count {
		pod := AppendPod(nil, index, index%Stages)
		if total += len(pod); len(pod) < 4000 || len(pod) > 20_000 {
			t.Fatalf("Pod %d has %d bytes", index, len(pod))
		}
		if bytes.Contains(pod, []byte(marker)) {
			t.Fatalf("Pod %d has an empty hole", index)
		}
	}
	if mean := total / count; mean < 8000 || mean > 9200 {
		t.Errorf("the mean Pod has %d bytes", mean)
	}
	if size := len(AppendLease(nil, 1, 1)); size < 480 || size > 600 {
		t.Errorf("a lease has %d bytes", size)
	}
}

func TestKeysLeadBackToTheirIndex(t *testing.T) {
	for index := 0; index < PodsMax; index += 997 {
		if found := PodIndex(PodKey(index)); found != index {
			t.Fatalf("%s has the index %d, expected %d", PodKey(index), found, index)
		}
	}
}

func TestPodsComeFromManyTemplates(t *testing.T) {
	deployments := map[string]bool{}
	for index := range 5000 {
		key := PodKey(index)
		deployments[string(key[:len(key)-suffixBytes])] = true
	}
	if len(deployments) != Templates {
		t.Errorf("the Pods have %d templates", len(deployments))
	}
}

func TestEachPodHasItsOwnIdentifiers(t *testing.T) {
	for name, pattern := range map[string]string{
		"UID": `\*\$[0-9a-f-]{36}`, "address": `"ip\\":\\"[0-9.]+`, "ID": `containerd://\w{64}`,
	} {
		find, seen := regexp.MustCompile(pattern).FindString, map[string]bool{"": true}
		for n := range 2000 {
			found := find(string(AppendPod(nil, n/2, n%2*Stages+ready)))
			if seen[found] {
				t.Fatalf("the %s of Pod %d is missing or not unique: %q", name, n/2, found)
			}
			seen[found] = true
		}
	}
}

func TestEveryUpdateChangesTheValue(t *testing.T) {
	for version := range 2 * Stages {
		if bytes.Equal(AppendPod(nil, 7, version), AppendPod(nil, 7, version+1)) ||
			bytes.Equal(AppendLease(nil, 7, version), AppendLease(nil, 7, version+1)) {
			t.Errorf("version %d equals the next one", version)
		}
	}
}

// The standard library has no zstd, so this test uses deflate, whose ratio is similar.
func TestPodsCompressNoBetterThanRealOnes(t *testing.T) {
	var compressed bytes.Buffer
	writer, _ := flate.NewWriter(&compressed, flate.BestSpeed)
	total := 0
	for index := range 1200 {
		writer.Reset(&compressed)
		size, _ := writer.Write(AppendPod(nil, index, index%Stages))
		total += size
		writer.Close()
	}
	if ratio := float64(total) / float64(compressed.Len()); ratio < 2.8 || ratio > 3.6 {
		t.Errorf("the ratio is %.2f", ratio)
	}
}

func BenchmarkAppendPod(b *testing.B) {
	buffer := AppendPod(nil, 0, 0)
	b.SetBytes(int64(MeanPodBytes(ready)))
	for index := 0; b.Loop(); index++ {
		buffer = AppendPod(buffer[:0], index%PodsMax, ready)
	}
}
