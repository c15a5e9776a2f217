// This file follows docs/MIGRATION.md: first with a few keys, and then under Kubernetes.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"kvctl/interop/internal/summary"
)

// migration is the state that the checks of this scenario share.
type migration struct {
	*site
	// finished has the time at which each step of the manual last ended.
	finished map[string]time.Time
	before   contents
	// watch was opened at the revision watchedFrom, before the store was replaced.
	watch       *watch
	watchedFrom string
	writer      *probeWriter
}

func migrationChecks(s *site) []siteCheck {
	m := &migration{site: s, finished: map[string]time.Time{}}
	return []siteCheck{
		{"etcd runs on the first node", s.initFirstNode},
		{"etcd grows to three members", s.grow},
		{"members that were all restored serve no client, and log why", m.restoreEverywhere},
		{"they form one cluster after two of them are emptied", m.emptyOthers},
		{"the old directories bring etcd back", m.returnToOldDirectories},
		{"Kubernetes runs on etcd", m.startKubernetes},
		{"its objects are created", m.populate},
		{"the migration loses no acknowledged write", m.migrate},
		{"a watch from before gets 410, and continues after a list", m.watchExpires},
		{"every key and object is unchanged", m.expectPreserved},
		{"the controllers continue", func() error { return m.controllersWork(5) }},
		{"make-mirror brings etcd back", m.returnWithMirror},
		{"a watch from before gets 410, and continues after a list", m.watchExpires},
		{"every object has its content and a higher resourceVersion", m.expectCopied},
		{"the controllers continue", func() error { return m.controllersWork(7) }},
	}
}

var stepPattern = regexp.MustCompile("(?s)<!-- step: (\\S+) -->\n```sh\n(.*?)```")

// follow runs command blocks of the manual in one shell.
func (m *migration) follow(steps ...string) error {
	page, err := os.ReadFile(filepath.Join(os.Getenv("REPOSITORY"), "docs/MIGRATION.md"))
	if err != nil {
		return err
	}
	blocks := map[string]string{}
	for _, match := range stepPattern.FindAllStringSubmatch(string(page), -1) {
		blocks[match[1]] = match[2]
	}
	script := "exec 3>&1 >>manual.log 2>&1\n" + blocks["settings"] + blocks["kubeadm"]
	for _, step := range steps {
		if blocks[step] == "" {
			return fmt.Errorf("docs/MIGRATION.md has no step %q", step)
		}
		script += blocks[step] + "echo " + step + " ${EPOCHREALTIME/./} >&3\n"
	}
	output, err := m.output(script)
	if err != nil {
		log, _ := m.output("tail -n 20 manual.log")
		return fmt.Errorf("the steps %v failed: %w\n%s", steps, errors.Unwrap(err), log)
	}
	for line := range strings.Lines(output) {
		var step string
		var microseconds int64
		if _, err := fmt.Sscan(line, &step, &microseconds); err != nil {
			return err
		}
		m.finished[step] = time.UnixMicro(microseconds)
	}
	return nil
}

// restoreEverywhere follows etcd's procedure for a restore, which must not create three clusters.
func (m *migration) restoreEverywhere() error {
	if err := m.follow("check", "stop-followers", "snapshot", "switch", "restore"); err != nil {
		return err
	}
	peers := fmt.Sprintf("cp1=%s,cp2=%s,cp3=%s", cp1.peerURL(), cp2.peerURL(), cp3.peerURL())
	for _, n := range nodes[1:] {
		err := m.run(fmt.Sprintf("ssh %[1]s kvctl snapshot restore - --data-dir /var/lib/etcd "+
			"--name %[1]s --initial-cluster %s <etcd.db", n.name, peers))
		if err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := errors.Join(m.run(": >"+n.name+"/etcd.log"), m.resumePod(n, "etcd")); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := m.until("grep 'serves no clients until' " + n.name + "/etcd.log"); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		for _, request := range []string{"put /split brain", "get /first"} {
			if m.run(etcdctlAt(n, "--command-timeout 2s "+request)) == nil {
				return fmt.Errorf("%s served `%s`", n.name, request)
			}
		}
		if m.on(n, "curl -fsS http://127.0.0.1:2381/readyz") == nil {
			return fmt.Errorf("%s reports that it is ready", n.name)
		}
	}
	return nil
}

func (m *migration) emptyOthers() error {
	for _, n := range nodes[1:] {
		err := errors.Join(m.stopPod(n, "etcd"), m.on(n, "rm -r /var/lib/etcd/*"),
			m.resumePod(n, "etcd"))
		if err != nil {
			return err
		}
	}
	if err := m.expectVoters(nodes...); err != nil {
		return err
	}
	// The manual says that kvctl connects to a peer address.
	return m.run(`test "$(kvctl -e 192.0.2.2:2380 --cacert ca.crt --cert healthcheck-client.crt \
		--key healthcheck-client.key --timeout 60s get --prefix / --keys-only)" = /first`)
}

func (m *migration) returnToOldDirectories() error {
	if err := m.follow("stop-kvctl", "old-directories"); err != nil {
		return err
	}
	if err := errors.Join(m.expectStore("etcd"), m.expectVoters(nodes...)); err != nil {
		return err
	}
	return m.run("rm -r cp?/lib/etcd.kvctl")
}

// expectStore checks which program each node runs.
func (m *migration) expectStore(name string) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, m.on(n, "test /proc/$(pgrep -x etcd)/exe -ef "+m.path("bin", name)))
	}
	return err
}

func (m *migration) startKubernetes() error {
	if err := m.startAPIServer(); err != nil {
		return err
	}
	if err := m.initPhases(cp1, nil, "control-plane controller-manager"); err != nil {
		return err
	}
	return m.deployment()
}

// migrate leaves the API server and the controller manager running, as the manual does.
func (m *migration) migrate() (err error) {
	if err := m.follow("check"); err != nil {
		return err
	}
	if err := m.record(); err != nil {
		return err
	}
	m.writer = startProbeWriter(&m.api)
	defer m.writer.stop()
	if err := m.eventually(m.writer.acknowledgedAfter(time.Now())); err != nil {
		return err
	}
	if err := m.follow("stop-followers", "snapshot", "switch", "restore", "start"); err != nil {
		return err
	}
	if err := m.eventually(m.writer.acknowledgedAfter(m.finished["start"])); err != nil {
		return err
	}
	m.writer.stop()
	m.reportDowntime()
	return errors.Join(m.expectStore("kvctl"), m.expectVoters(nodes...), m.writer.verify())
}

// reportDowntime divides the time between the last write to etcd and the first write to kvctl.
func (m *migration) reportDowntime() {
	start, end := m.writer.gapAround(m.finished["restore"])
	summary.Printf("%d objects, downtime %.1f s", len(m.before.objects), end.Sub(start).Seconds())
	for _, part := range []struct {
		name string
		end  time.Time
	}{
		{"the last follower exits", m.finished["stop-followers"]},
		{"save and verify the snapshot", m.finished["snapshot"]},
		{"the leader exits; move the data and change the manifests", m.finished["switch"]},
		{"restore", m.finished["restore"]},
		{"start, until all three members are healthy", m.finished["start"]},
		{"the API server reconnects and writes", end},
	} {
		// The API server can write before the third member is healthy.
		if part.end.After(end) {
			part.end = end
		}
		fmt.Printf("     %5.1f s  %s\n", part.end.Sub(start).Seconds(), part.name)
		start = part.end
	}
}

func (m *migration) returnWithMirror() error {
	if err := m.record(); err != nil {
		return err
	}
	// An open watch would delay the API server's exit.
	m.watch.Close()
	if err := m.stopPod(cp1, "kube-apiserver"); err != nil {
		return err
	}
	if err := m.follow("revoke", "bump", "mirror", "stop-kvctl", "restore-etcd"); err != nil {
		return err
	}
	if err := errors.Join(m.expectStore("etcd"), m.resumePod(cp1, "kube-apiserver")); err != nil {
		return err
	}
	return m.eventually(func() error { return m.get("/readyz", nil) })
}

// controllersWork scales the Deployment, and waits for a renewal of the leader election.
func (m *migration) controllersWork(replicas int) error {
	const election = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/" +
		"kube-controller-manager"
	_, err := m.patch(deployments+"/web", fmt.Sprintf(`{"spec": {"replicas": %d}}`, replicas))
	if err != nil {
		return err
	}
	if err := m.waitForPods(replicas); err != nil {
		return err
	}
	start := time.Now()
	return m.eventually(func() error {
		var lease struct{ Spec struct{ RenewTime time.Time } }
		err := m.get(election, &lease)
		if err == nil && !lease.Spec.RenewTime.After(start) {
			err = fmt.Errorf("the leader election was last renewed at %v", lease.Spec.RenewTime)
		}
		return err
	})
}
