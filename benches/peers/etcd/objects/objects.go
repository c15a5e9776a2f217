// Package objects generates Pods and node leases as kube-apiserver stores them. Each value is a
// function of an index and a version, so a reader can verify it without a copy.
//
// The calibration used kube-apiserver 1.34 and 300 Pods from the six workloads of kube-prometheus.
// A script created and bound each Pod, patched its status four times, and read every version from
// etcd. The table shows the compression ratios of zstd at level 1. The dictionary has 64 KiB and
// was trained on every fifth value. The blocks have 32 KiB, with the versions of a Pod adjacent.
//
//	                             mean size   each value   blocks   dictionary
//	real, six templates          8.8 kB      3.5          8.4      24.5
//	real, without Grafana        6.2 kB      2.7          9.3      21.1
//	generated, all versions      8.0 kB      3.1          8.4       6.7
//	generated, the last version  9.0 kB      3.1          4.6       6.3
//
// The real Pods overstate the gain of a dictionary, because they have so few templates. A real
// lease has 540 bytes.
package objects

import (
	"strings"
	"sync"
)

const (
	// Templates is the number of different Deployments. Each has the same share of the Pods.
	Templates = 256
	// Stages is the number of versions of one Pod: its creation and five updates.
	Stages = 6
	// PodsMax is the number of different suffixes that Kubernetes gives to names.
	PodsMax = 27 * 27 * 27 * 27 * 27
	// PodPrefix starts the key of every Pod.
	PodPrefix = "/registry/pods/"

	podBytesMin, podBytesMax = 4000, 20_000
	// Nodes is the number of nodes on which the Pods run.
	Nodes = 5000
)

// A podTemplate has the versions of the Pods of one Deployment.
type podTemplate struct {
	keyPrefix string
	stages    [Stages]template
}

var podTemplates = sync.OnceValue(func() (all []podTemplate) {
	for seed := uint64(0); len(all) < Templates; seed++ {
		d := newDeployment(seed)
		t := podTemplate{keyPrefix: PodPrefix + d.namespace + "/" + d.replicaSet + "-"}
		fits := true
		for stage := range Stages {
			t.stages[stage] = newTemplate(d.pod(stage))
			size := len(t.stages[stage].text)
			fits = fits && podBytesMin <= size && size <= podBytesMax
		}
		if fits {
			all = append(all, t)
		}
	}
	return all
})

// templateOf scatters the templates, so that consecutive writes are not more similar than others.
func templateOf(index int) *podTemplate { return &podTemplates()[mix(uint64(index))%Templates] }

// PodKey returns the key of a Pod. The index must be less than PodsMax.
func PodKey(index int) []byte {
	key := []byte(templateOf(index).keyPrefix + "00000")
	putName(key[len(key)-suffixBytes:], suffixOf(index))
	return key
}

// PodIndex is the inverse of PodKey. Its result for any other key is arbitrary.
func PodIndex(key []byte) int {
	suffix := 0
	for _, letter := range key[max(0, len(key)-suffixBytes):] {
		suffix = suffix*len(nameLetters) + max(0, strings.IndexByte(nameLetters, letter))
	}
	return suffix * suffixInverse % PodsMax
}

// The factors are inverses modulo PodsMax. The order of the keys is thus unrelated to the indexes.
const suffixFactor, suffixInverse = 8_868_113, 7_925_777

func suffixOf(index int) uint64 { return uint64(index * suffixFactor % PodsMax) }

// AppendPod appends a version of a Pod. Versions 0 to 5 lead from its creation to its readiness.
// Version 6 creates another Pod with the same name, as in a StatefulSet, and so on.
func AppendPod(buffer []byte, index, version int) []byte {
	serial := uint64(version/Stages)*PodsMax + suffixOf(index)
	return templateOf(index).stages[version%Stages].append(buffer, identity{
		serial: serial, node: mix(serial) % Nodes,
		created: epoch + uint64(version/Stages)*86_400 + uint64(index/20),
	})
}

// MeanPodBytes returns the mean size of the Pods at a stage.
func MeanPodBytes(stage int) (total int) {
	for _, t := range podTemplates() {
		total += len(t.stages[stage].text)
	}
	return total / Templates
}

var leaseTemplate = sync.OnceValue(func() template {
	owner := keyed(`"uid":"`+uid(1)+`"`, message(13, "ownerReferences",
		text(1, "", "Node"), text(3, "", nodeName), text(4, "", uid(1)), text(5, "", "v1")))
	spec := message(2, "spec", text(1, "holderIdentity", nodeName),
		number(2, "leaseDurationSeconds", 40), timestamp(4, "renewTime", 0))
	metadata := message(1, "metadata", text(1, "", nodeName), text(3, "", "kube-node-lease"),
		text(5, "", uid(0)), message(8, "", number(1, "", epoch)), owner)
	const version = "coordination.k8s.io/v1"
	return newTemplate(envelope(version, "Lease",
		metadata.with(managedFields("kubelet", version, 0, metadata, spec)), spec))
})

// LeaseKey returns the key of the Lease object of a node.
func LeaseKey(node int) []byte {
	key := newTemplate([]byte("/registry/leases/kube-node-lease/" + nodeName))
	return key.append(nil, identity{node: uint64(node)})
}

// AppendLease appends the Lease object of a node after a number of renewals.
func AppendLease(buffer []byte, node, version int) []byte {
	return leaseTemplate().append(buffer, identity{
		serial: ^uint64(node), node: uint64(node), created: epoch + 10*uint64(version),
	})
}
