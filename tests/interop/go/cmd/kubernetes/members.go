// This file runs kubeadm's static Pod for etcd, and changes the membership as operators do.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

const etcdctlCommand = "etcdctl --cacert ca.crt --cert healthcheck-client.crt " +
	"--key healthcheck-client.key --endpoints "

func manifestChecks(s *site) []siteCheck {
	return []siteCheck{
		{"the manifest's command runs, and its probes succeed", s.initFirstNode},
		{"kube-apiserver uses it", s.startAPIServer},
		{"etcdctl adds and promotes two learners", s.grow},
		{"all members restart with their outdated flags", s.restartAll},
		{"etcdctl removes a member", s.removeWithEtcdctl},
		{"kubeadm join adds it again", s.joinWithKubeadm},
		{"kubeadm reset removes it", s.removeWithKubeadm},
	}
}

// etcdctlAt returns the command line of etcdctl for one member.
func etcdctlAt(n node, args string) string { return etcdctlCommand + n.clientURL() + " " + args }

func (s *site) manifest(n node) (string, error) {
	text, err := os.ReadFile(s.path(n.name, "kubernetes/manifests/etcd.yaml"))
	return string(text), err
}

func (s *site) container(n node) (container, error) {
	text, err := s.manifest(n)
	if err != nil {
		return container{}, err
	}
	return parseManifest(text)
}

func (s *site) waitForProbes(members ...node) error {
	for _, n := range members {
		c, err := s.container(n)
		for _, p := range []probe{c.Startup, c.Liveness, c.Readiness} {
			if err == nil {
				err = s.until("ssh " + n.name + " curl -fsS --max-time 15 " + c.url(p))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type member struct {
	ID                   uint64
	Name                 string
	PeerURLs, ClientURLs []string
	IsLearner            bool
}

// members returns the member list of one server, sorted by peer URL.
func (s *site) members(n node) ([]member, error) {
	text, err := s.output(etcdctlAt(n, "member list -w json"))
	if err != nil {
		return nil, err
	}
	var list struct{ Members []member }
	err = json.Unmarshal([]byte(text), &list)
	slices.SortFunc(list.Members, func(a, b member) int {
		return slices.Compare(a.PeerURLs, b.PeerURLs)
	})
	return list.Members, err
}

// expectVoters waits until these nodes list each other as the only members, and serve the data.
func (s *site) expectVoters(voters ...node) error {
	isVoter := func(m member, n node) bool {
		return m.Name == n.name && !m.IsLearner && slices.Equal(m.PeerURLs, []string{n.peerURL()}) &&
			slices.Equal(m.ClientURLs, []string{n.clientURL()})
	}
	for _, n := range voters {
		err := s.eventually(func() error {
			members, err := s.members(n)
			if err == nil && !slices.EqualFunc(members, voters, isVoter) {
				err = fmt.Errorf("%s lists %+v, expected the voters %v", n.name, members, voters)
			}
			return errors.Join(err, s.run(etcdctlAt(n, "get /first | grep -x member")))
		})
		if err != nil {
			return err
		}
	}
	return s.waitForProbes(voters...)
}

func (s *site) grow() error {
	if err := s.run(etcdctlAt(cp1, "put /first member")); err != nil {
		return err
	}
	for size := 2; size <= len(nodes); size++ {
		if err := s.addLast(nodes[:size]); err != nil {
			return err
		}
	}
	return nil
}

// addLast adds the last of the nodes with etcdctl. joinWithKubeadm checks the flags that it uses.
func (s *site) addLast(voters []node) error {
	n := voters[len(voters)-1]
	err := s.run(fmt.Sprintf(`mkdir -p %[1]s/kubernetes/pki/etcd
		cp cp1/kubernetes/pki/etcd/ca.* %[1]s/kubernetes/pki/etcd/`, n.name))
	if err != nil {
		return err
	}
	// A cluster refuses the change until its members have been connected for some seconds.
	err = s.until(etcdctlAt(cp1, "member add "+n.name+" --learner --peer-urls "+n.peerURL()))
	if err != nil {
		return err
	}
	members, err := s.members(cp1)
	if err != nil {
		return err
	}
	added := members[len(members)-1]
	if len(members) != len(voters) || !added.IsLearner || added.Name != "" {
		return fmt.Errorf("expected a learner that has not started, listed %+v", members)
	}
	promote := etcdctlAt(cp1, fmt.Sprintf("member promote %x", added.ID))
	if err := s.run(promote); err == nil || !strings.Contains(err.Error(), "in sync with leader") {
		return fmt.Errorf("expected that the learner is not ready, got error %v", err)
	}
	var peers []string
	for _, voter := range voters {
		peers = append(peers, voter.name+"="+voter.peerURL())
	}
	flags := []string{"initial-cluster=" + strings.Join(peers, ","), "initial-cluster-state=existing"}
	err = s.initPhases(n, flags,
		"certs etcd-server", "certs etcd-peer", "certs etcd-healthcheck-client", "etcd local")
	if err != nil {
		return err
	}
	if err := s.until(promote); err != nil {
		return err
	}
	return s.expectVoters(voters...)
}

// stopPod moves a manifest out of the kubelet's directory, and waits for the process to exit.
func (s *site) stopPod(n node, pod string) error {
	return s.on(n, fmt.Sprintf(`mv %s%s.yaml /etc/kubernetes/
		while pgrep -x %.15[2]s; do sleep 0.1; done`, manifests, pod))
}

func (s *site) resumePod(n node, pod string) error {
	return s.on(n, "mv /etc/kubernetes/"+pod+".yaml "+manifests)
}

// restartAll shows that the first member ignores its flag, which lists only itself.
func (s *site) restartAll() error {
	before, err := s.members(cp1)
	for _, n := range nodes {
		err = errors.Join(err, s.stopPod(n, "etcd"))
	}
	for _, n := range nodes {
		err = errors.Join(err, s.resumePod(n, "etcd"))
	}
	if err != nil {
		return err
	}
	if err := s.expectVoters(nodes...); err != nil {
		return err
	}
	after, err := s.members(cp1)
	if err == nil && !slices.EqualFunc(before, after, func(a, b member) bool { return a.ID == b.ID }) {
		err = fmt.Errorf("the member IDs changed from %+v to %+v", before, after)
	}
	return err
}

func (s *site) removeWithEtcdctl() error {
	members, err := s.members(cp1)
	if err != nil {
		return err
	}
	if err := s.until(etcdctlAt(cp2, fmt.Sprintf("member remove %x", members[2].ID))); err != nil {
		return err
	}
	return s.expectVoters(cp1, cp2)
}

// createMirrorPod does what the kubelet does for a static Pod. kubeadm finds the members that way.
func (s *site) createMirrorPod(n node) error {
	text, err := s.manifest(n)
	var pod struct {
		Metadata struct {
			Name                string
			Labels, Annotations map[string]string
		}
		Spec map[string]any
	}
	if err = errors.Join(err, yaml.Unmarshal([]byte(text), &pod)); err != nil {
		return err
	}
	pod.Metadata.Annotations["kubernetes.io/config.mirror"] = "test"
	pod.Spec["nodeName"] = n.name
	body, err := json.Marshal(map[string]any{"spec": pod.Spec, "metadata": map[string]any{
		"name":        pod.Metadata.Name + "-" + n.name,
		"labels":      pod.Metadata.Labels,
		"annotations": pod.Metadata.Annotations,
	}})
	if err != nil {
		return err
	}
	return s.eventually(func() error {
		_, err := s.create("/api/v1/namespaces/kube-system/pods", string(body))
		return err
	})
}

const joinScript = `cat >cp3/kubernetes/join.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
nodeRegistration: {name: cp3, criSocket: "unix:///run/unused.sock"}
controlPlane: {localAPIEndpoint: {advertiseAddress: 192.0.2.3}}
discovery: {file: {kubeConfigPath: /etc/kubernetes/admin.conf}}
timeouts: {discovery: 30s}
END
cp cp1/kubernetes/super-admin.conf cp3/kubernetes/admin.conf
rm -r cp3/lib/etcd
ssh cp3 kubeadm join phase etcd-join --config /etc/kubernetes/join.yaml`

func (s *site) joinWithKubeadm() error {
	before, err := s.container(cp3)
	err = errors.Join(err, s.stopPod(cp3, "etcd"), s.createMirrorPod(cp1), s.createMirrorPod(cp2),
		s.initPhases(cp1, nil, "upload-config all", "bootstrap-token"))
	if err != nil {
		return err
	}
	if err := s.run(joinScript); err != nil {
		return err
	}
	after, err := s.container(cp3)
	if err != nil {
		return err
	}
	// The order of the members in --initial-cluster depends on their IDs.
	words := func(c container) []string {
		isSeparator := func(r rune) bool { return strings.ContainsRune(" ,=", r) }
		return slices.Sorted(slices.Values(
			strings.FieldsFunc(c.Image+" "+strings.Join(c.Command, " "), isSeparator)))
	}
	if !slices.Equal(words(before), words(after)) {
		return fmt.Errorf("kubeadm join runs %v, but the test ran %v", after, before)
	}
	return s.expectVoters(nodes...)
}

func (s *site) removeWithKubeadm() error {
	if err := s.createMirrorPod(cp3); err != nil {
		return err
	}
	// kubeadm reset reads the node's name from the kubelet's credentials, and then its Node.
	_, err := s.create("/api/v1/nodes", `{"metadata": {"name": "cp3",
		"annotations": {"kubeadm.alpha.kubernetes.io/cri-socket": "unix:///run/unused.sock"}}}`)
	if err != nil {
		return err
	}
	_, err = s.create("/api/v1/namespaces/kube-system/pods", `{
		"metadata": {
			"name": "kube-apiserver-cp3",
			"labels": {"component": "kube-apiserver", "tier": "control-plane"},
			"annotations": {
				"kubernetes.io/config.mirror": "test",
				"kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint": "192.0.2.3:6443"}},
		"spec": {"nodeName": "cp3", "containers": [{"name": "main", "image": "unused"}]}}`)
	if err = errors.Join(err, s.run("cp cp1/kubernetes/pki/ca.* cp3/kubernetes/pki/")); err != nil {
		return err
	}
	if err := s.initPhases(cp3, nil, "kubeconfig kubelet"); err != nil {
		return err
	}
	// It looks for the member only on a node that has this manifest. An empty one starts no Pod.
	if err := s.run("touch cp3/kubernetes/manifests/kube-apiserver.yaml"); err != nil {
		return err
	}
	// The command exits with code 0 even if it fails.
	output, err := s.output("ssh cp3 kubeadm reset phase remove-etcd-member 2>&1")
	if err == nil {
		err = s.expectVoters(cp1, cp2)
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, output)
	}
	return nil
}
