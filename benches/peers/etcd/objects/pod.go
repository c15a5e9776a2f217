// This file describes the Pods of a Deployment. The field numbers are those of k8s.io/api/core/v1.

package objects

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// The stages at which a Pod changes after its creation.
const (
	scheduled = iota + 1
	initialized
	networked
	running
	ready
)

var tokenVolume = "kube-api-access-" + placeholder(tokenSuffixHole, 0)

type deployment struct {
	namespace, replicaSet string
	metadata, spec        field
	containers            []container
}

type container struct {
	name, image, imageID string
	spec                 field
	// status has the fields that the status copies from the spec.
	status []field
}

func newDeployment(seed uint64) deployment {
	w := words{rand.New(rand.NewPCG(seed, 1))}
	name, hash := w.word()+"-"+w.phrase(2, "-"), w.hex(10)
	d := deployment{namespace: w.phrase(2, "-"), replicaSet: name + "-" + hash}
	d.metadata = d.newMetadata(w, name, hash)
	d.spec = message(2, "spec", text(3, "restartPolicy", "Always"),
		number(4, "terminationGracePeriodSeconds", 30*w.between(1, 4)),
		text(6, "dnsPolicy", "ClusterFirst"),
		entry(7, "nodeSelector", "kubernetes.io/os", text(2, "", "linux")),
		text(8, "serviceAccountName", name), text(9, "serviceAccount", name),
		number(11, "", 0), number(12, "", 0), number(13, "", 0), message(14, "securityContext"),
		text(16, "", ""), text(17, "", ""), text(19, "schedulerName", "default-scheduler"),
		toleration("node.kubernetes.io/not-ready"), toleration("node.kubernetes.io/unreachable"),
		number(30, "enableServiceLinks", 1), text(31, "", "PreemptLowerPriority"), projectedToken())
	var volumes []string
	for range w.IntN(6) {
		volume := name + "-" + w.word()
		volumes, d.spec = append(volumes, volume), d.spec.with(newVolume(w, volume))
	}
	for range 1 + w.IntN(3) + w.IntN(4)/3*w.IntN(4) {
		c := newContainer(w, name, volumes)
		d.containers, d.spec = append(d.containers, c), d.spec.with(c.spec)
		name = w.phrase(2, "-")
	}
	return d
}

func (d deployment) newMetadata(w words, name, hash string) field {
	label := func(key, value string) field { return entry(11, "labels", key, text(2, "", value)) }
	owner := strings.Join([]string{w.hex(8), w.hex(4), w.hex(4), w.hex(4), w.hex(12)}, "-")
	metadata := message(1, "metadata", text(1, "", d.replicaSet+"-"+placeholder(nameSuffixHole, 0)),
		text(2, "generateName", d.replicaSet+"-"), text(3, "", d.namespace), text(4, "", ""),
		text(5, "", uid(0)), text(6, "", ""), number(7, "", 1), timestamp(8, "", 0),
		label("app.kubernetes.io/name", name), label("app.kubernetes.io/component", w.word()),
		label("app.kubernetes.io/version", w.version()), label("pod-template-hash", hash),
		keyed(`"uid":"`+owner+`"`, message(13, "ownerReferences", text(1, "", "ReplicaSet"),
			text(3, "", d.replicaSet), text(4, "", owner), text(5, "", "apps/v1"),
			number(6, "", 1), number(7, "", 1))))
	domain := w.word() + w.oneOf(".io/", ".example.com/")
	for range w.IntN(4) {
		metadata = metadata.with(label(domain+w.phrase(2, "-"), w.phrase(2, "-")))
	}
	for range w.IntN(5) {
		metadata = metadata.with(
			entry(12, "annotations", domain+w.phrase(3, "-"), text(2, "", w.setting())))
	}
	if w.IntN(3) == 0 {
		checksum := entry(12, "annotations", "checksum/config", text(2, "", w.hex(64)))
		metadata = metadata.with(checksum)
	}
	return metadata
}

func toleration(key string) field {
	return message(22, "", text(1, "", key), text(2, "", "Exists"), text(3, "", ""),
		text(4, "", "NoExecute"), number(5, "", 300))
}

func projectedToken() field {
	source := func(tag protowire.Number, fields ...field) field {
		return message(1, "", message(tag, "", fields...))
	}
	return message(1, "", text(1, "", tokenVolume), message(2, "", message(26, "",
		source(4, text(1, "", ""), number(2, "", 3607), text(3, "", "token")),
		source(3, message(1, "", text(1, "", "kube-root-ca.crt")),
			message(2, "", text(1, "", "ca.crt"), text(2, "", "ca.crt"))),
		source(2, message(1, "", text(1, "", "namespace"),
			message(2, "", text(1, "", "v1"), text(2, "", "metadata.namespace")))),
		number(2, "", 420))))
}

// named returns an element of a list in which the name is the key.
func named(tag protowire.Number, list, name string, fields ...field) field {
	return keyed(`"name":"`+name+`"`, message(tag, list, text(1, "name", name)).with(fields...))
}

func newVolume(w words, name string) field {
	source := []field{
		message(2, "emptyDir", text(1, "", "")),
		message(6, "secret", text(1, "secretName", name), number(3, "defaultMode", 420)),
		message(10, "persistentVolumeClaim", text(1, "claimName", name)),
		message(19, "configMap", message(1, "name", text(1, "", name)),
			number(3, "defaultMode", 420)),
	}[w.IntN(4)]
	return named(1, "volumes", name, message(2, source.name, source))
}

func newContainer(w words, name string, volumes []string) container {
	repository := w.oneOf("quay.io/", "ghcr.io/", "docker.io/", "registry.example.com/") +
		w.word() + "/" + name
	c := container{
		name: name, image: repository + ":" + w.version(),
		imageID: repository + "@sha256:" + w.hex(64),
	}
	quantities := func(tag protowire.Number, list string) []field {
		cpu, memory := fmt.Sprint(10*w.between(1, 90), "m"), fmt.Sprint(32*w.between(1, 30), "Mi")
		return []field{
			entry(tag, list, "cpu", message(2, "", text(1, "", cpu))),
			entry(tag, list, "memory", message(2, "", text(1, "", memory))),
		}
	}
	resources := append(quantities(1, "limits"), quantities(2, "requests")...)
	c.status = []field{message(11, "", resources...)}
	port := w.between(1024, 9999)
	c.spec = named(2, "containers", name, text(2, "image", c.image), text(5, "", ""),
		keyed(fmt.Sprintf(`"containerPort":%d,"protocol":"TCP"`, port), message(6, "ports",
			text(1, "name", w.oneOf("http", "https", "grpc", "metrics")), number(2, "", 0),
			number(3, "containerPort", port), text(4, "protocol", "TCP"), text(5, "", ""))),
		message(8, "resources", resources...),
		text(13, "terminationMessagePath", "/dev/termination-log"),
		text(14, "imagePullPolicy", w.oneOf("IfNotPresent", "Always")),
		number(16, "", 0), number(17, "", 0), number(18, "", 0),
		text(20, "terminationMessagePolicy", "File"))
	for range w.IntN(4) {
		c.spec = c.spec.with(text(4, "args", "--"+w.phrase(3, "-")+"="+w.setting()))
	}
	for range w.IntN(1 + w.IntN(10)) {
		c.spec = c.spec.with(newVariable(w))
	}
	c.spec = c.spec.with(newOptions(w, port)...)
	for _, volume := range volumes {
		if w.IntN(3) > 0 {
			c.spec = c.spec.with(c.mount(volume, "/etc/"+volume))
		}
	}
	token := c.mount(tokenVolume, "/var/run/secrets/kubernetes.io/serviceaccount")
	c.spec = c.spec.with(unmanaged(token))
	return c
}

// mount adds a mount to the status, and returns it for the spec.
func (c *container) mount(volume, path string) field {
	c.status = append(c.status, message(12, "", text(1, "", volume), text(2, "", path),
		number(3, "", 1), text(4, "", "Disabled")))
	return keyed(`"mountPath":"`+path+`"`, message(9, "volumeMounts", text(1, "name", volume),
		number(2, "readOnly", 1), text(3, "mountPath", path), text(4, "", ""), text(6, "", "")))
}

func newVariable(w words) field {
	name := strings.ToUpper(w.word() + "_" + w.phrase(2, "_"))
	if w.IntN(5) > 0 {
		return named(7, "env", name, text(2, "value", w.setting()))
	}
	return named(7, "env", name, message(3, "valueFrom", message(4, "secretKeyRef",
		message(1, "", text(1, "", w.phrase(3, "-"))), text(2, "", w.word()))))
}

// newOptions returns the probes and the security context, which only some containers have.
func newOptions(w words, port int) (fields []field) {
	for i, name := range []string{"livenessProbe", "readinessProbe"} {
		if w.IntN(2) == 0 {
			continue
		}
		get := message(2, "", text(1, "path", "/"+w.phrase(2, "/")),
			message(2, "port", number(2, "", port)), text(4, "scheme", "HTTP"))
		fields = append(fields, message(protowire.Number(10+i), name, message(1, "httpGet", get),
			number(3, "timeoutSeconds", w.between(1, 5)), number(4, "periodSeconds", 10),
			number(5, "successThreshold", 1), number(6, "failureThreshold", w.between(3, 6))))
	}
	if w.IntN(3) > 0 {
		fields = append(fields, message(15, "securityContext",
			message(1, "capabilities", text(2, "drop", "ALL")),
			number(4, "runAsUser", w.between(1000, 16_000)), number(5, "runAsNonRoot", 1),
			number(6, "readOnlyRootFilesystem", 1), number(7, "allowPrivilegeEscalation", 0)))
	}
	return fields
}

// pod returns the encoded Pod at a stage, with placeholders.
func (d deployment) pod(stage int) []byte {
	creator := managedFields("kube-controller-manager", "v1", 0, d.metadata, d.spec)
	metadata := d.metadata.with(creator)
	spec, status := d.spec, d.status(stage)
	if stage >= scheduled {
		spec = spec.with(text(10, "", nodeName))
	}
	if stage >= initialized {
		kubelet := managedFields("kubelet", "v1", stage, status).with(text(8, "", "status"))
		metadata = metadata.with(kubelet)
	}
	return envelope("v1", "Pod", metadata, spec, status)
}

func (d deployment) status(stage int) field {
	phase := "Pending"
	if stage >= running {
		phase = "Running"
	}
	status := message(3, "status", text(1, "phase", phase), text(9, "", "Burstable"))
	if stage >= scheduled {
		status = status.with(unmanaged(d.condition("PodScheduled", scheduled, stage)))
	}
	if stage < initialized {
		return status
	}
	status = status.with(d.condition("PodReadyToStartContainers", networked, stage),
		d.condition("Initialized", initialized, stage), d.condition("Ready", ready, stage),
		d.condition("ContainersReady", ready, stage), text(5, "hostIP", hostIP),
		message(16, "hostIPs", text(1, "", hostIP)), timestamp(7, "startTime", initialized))
	if stage >= networked {
		status = status.with(text(6, "podIP", podIP),
			keyed(`"ip":"`+podIP+`"`, message(12, "podIPs", text(1, "ip", podIP))))
	}
	for i, c := range d.containers {
		entry := message(8, "containerStatuses", text(1, "", c.name), number(4, "", stage/ready),
			number(5, "", 0), text(6, "", c.image)).with(c.status...)
		if stage < running {
			entry = entry.with(message(2, "", message(1, "", text(1, "", "ContainerCreating"))))
		} else {
			entry = entry.with(message(2, "", message(2, "", timestamp(1, "", running))),
				text(7, "", c.imageID),
				text(8, "", "containerd://"+placeholder(containerIDHole, i)), number(9, "", 1))
		}
		status = status.with(entry)
	}
	return status
}

// condition returns a condition that holds from the stage since.
func (d deployment) condition(name string, since, stage int) field {
	f := keyed(`"type":"`+name+`"`,
		message(2, "conditions", text(1, "type", name), message(3, "lastProbeTime")))
	if stage >= since {
		return f.with(text(2, "status", "True"), timestamp(4, "lastTransitionTime", since))
	}
	f = f.with(text(2, "status", "False"), timestamp(4, "lastTransitionTime", initialized))
	if since < ready {
		return f
	}
	var names []string
	for _, c := range d.containers {
		names = append(names, c.name)
	}
	return f.with(text(5, "reason", "ContainersNotReady"),
		text(6, "message", fmt.Sprint("containers with unready status: ", names)))
}
