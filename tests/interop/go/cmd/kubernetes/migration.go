// This file follows docs/operating/MIGRATION.md under a running control plane.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"kvctl/interop/internal/prepare"
	"kvctl/interop/internal/summary"
)

// migration is the state that the checks of this scenario share.
type migration struct {
	*site
	before contents
	// watch was opened at the revision watchedFrom, before the store was replaced.
	watch       *watch
	watchedFrom string
}

func migrationChecks(s *site) []siteCheck {
	m := &migration{site: s}
	plan := m.planPreparations()
	checks := []siteCheck{
		{"etcd runs on the first node", s.initFirstNode},
		{"etcd grows to three members", s.grow},
		{"Kubernetes runs on etcd", m.startKubernetes},
		{"its objects are created", func() error {
			return errors.Join(plan.Reach(prepare.Early), m.populate())
		}},
		{"the check passes on every member", func() error {
			return errors.Join(m.check(), plan.Reach(prepare.Late))
		}},
		{"the rollout loses no acknowledged write, and disturbs no client", m.rollOut},
		{"watches from before continue", m.watchContinues},
		{"every key and object is unchanged", m.expectPreserved},
		{"the controllers continue", func() error { return m.controllersWork(5) }},
		{"a backup causes no election", m.measureBackup},
	}
	// The restores would double the disk space.
	if *ballast > 0 {
		return checks
	}
	return append(checks, []siteCheck{
		{"etcd starts from a backup", func() error { return m.restore("etcd") }},
		{"every key and object is unchanged", m.expectPreserved},
		{"the controllers continue", func() error { return m.controllersWork(7) }},
		{"kvctl starts on what etcdutl restores", func() error { return m.restore("kvctl") }},
		{"every key and object is unchanged", m.expectPreserved},
		{"members that kvctl has all restored serve no client, and log why", m.restoreEverywhere},
		{"they form one cluster after two of them are emptied", m.emptyOthers},
	}...)
}

var initialCluster = fmt.Sprintf("cp1=%s,cp2=%s,cp3=%s", cp1.peerURL(), cp2.peerURL(), cp3.peerURL())

// follow runs a command block of the manual on a node, with pairs of old and new text replaced.
func (m *migration) follow(n node, step string, replacements ...string) error {
	page, err := os.ReadFile(filepath.Join(os.Getenv("REPOSITORY"), "docs/operating/MIGRATION.md"))
	if err != nil {
		return err
	}
	block := regexp.MustCompile("(?s)<!-- step: " + step + " -->\n```sh\n(.*?)```").FindSubmatch(page)
	if block == nil {
		return fmt.Errorf("docs/operating/MIGRATION.md has no step %q", step)
	}
	return m.on(n, fmt.Sprintf("cd %s; data=/var/lib/etcd name=%s url=%s peers=%s\n%s",
		m.dir, n.name, n.peerURL(), initialCluster,
		strings.NewReplacer(replacements...).Replace(string(block[1]))))
}

func onAll(action func(node) error) error {
	for _, n := range nodes {
		if err := action(n); err != nil {
			return err
		}
	}
	return nil
}

func (m *migration) check() error {
	return onAll(func(n node) error { return m.follow(n, "check") })
}

func (m *migration) planPreparations() *prepare.Plan {
	var dataDirs []string
	for _, n := range nodes {
		dataDirs = append(dataDirs, m.path(n.name, "lib/etcd"))
	}
	return prepare.NewPlan(*seed, dataDirs, func(i int) error {
		return m.follow(nodes[i], "check", "--check", "--prepare")
	})
}

// waitForStore waits until a node runs this program, and is ready.
func (m *migration) waitForStore(n node, name string) error {
	err := m.eventually(func() error {
		return m.on(n, "test /proc/$(pgrep -x etcd)/exe -ef "+m.path("bin", name))
	})
	return errors.Join(err, m.waitForProbes(n))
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

// continuity is what a disturbed control plane changes.
type continuity struct {
	members           []member
	controllerManager string
	// cacheLists counts how often each watch cache has listed its objects, which ends its watches.
	cacheLists []string
}

func (m *migration) readContinuity() (c continuity, err error) {
	if c.members, err = m.members(cp1); err != nil {
		return c, err
	}
	if c.controllerManager, err = m.output("ssh cp1 pgrep -x kube-controller || true"); err != nil {
		return c, err
	}
	response, err := m.open(context.Background(), "GET", "/metrics", "")
	if err != nil {
		return c, err
	}
	defer response.Close()
	metrics, err := io.ReadAll(response)
	pattern := regexp.MustCompile(`(?m)^apiserver_watch_cache_initializations_total.*`)
	if c.cacheLists = pattern.FindAllString(string(metrics), -1); len(c.cacheLists) == 0 {
		return c, errors.Join(err, errors.New("the API server reports no watch cache"))
	}
	return c, err
}

// rollOut starts with the API server's own member, which then relays.
func (m *migration) rollOut() error {
	if err := m.record(); err != nil {
		return err
	}
	before, err := m.readContinuity()
	if err != nil {
		return err
	}
	writer := startProbeWriter(&m.api)
	defer writer.stop()
	written := func() error { return m.eventually(writer.acknowledgedAfter(time.Now())) }
	if err := written(); err != nil {
		return err
	}
	var pauses []time.Duration
	err = onAll(func(n node) error {
		defer func() { pauses = append(pauses, writer.takePause()) }()
		if err := m.follow(n, "kubeadm"); err != nil {
			return err
		}
		return errors.Join(m.waitForStore(n, "kvctl"), written())
	})
	if err = errors.Join(err, m.expectVoters(nodes...)); err != nil {
		return err
	}
	writer.stop()
	after, err := m.readContinuity()
	if err = errors.Join(err, writer.verify()); err != nil {
		return err
	}
	return m.compareContinuity(before, after, pauses)
}

func (m *migration) compareContinuity(before, after continuity, pauses []time.Duration) error {
	hasRestarted := before.controllerManager != after.controllerManager
	summary.Printf("%d objects and %d MB, pause at each member %v, controller manager restarted: %t",
		len(m.before.objects), *ballast, pauses, hasRestarted)
	switch {
	case !reflect.DeepEqual(before.members, after.members):
		return fmt.Errorf("the members changed from %+v to %+v", before.members, after.members)
	case !slices.Equal(before.cacheLists, after.cacheLists):
		return fmt.Errorf("watch caches listed again: %v, then %v", before.cacheLists, after.cacheLists)
	// It gives up after 10 seconds without a renewal, which it attempts every 2 seconds.
	case hasRestarted && slices.Max(pauses) < 6*time.Second:
		return errors.New("the controller manager has restarted")
	}
	return nil
}

// backupScript prints the size of a backup, and by how much it raised the server's memory. The
// file is in RAM, because writing it to the members' only disk would delay their syncs.
var backupScript = fmt.Sprintf(`
	shm=$(mktemp -d -p /dev/shm); trap 'rm -r $shm' EXIT
	kilobytes() { ssh cp1 "grep $1 /proc/\$(pgrep -x etcd)/status" | tr -dc 0-9; }
	term() { %s | grep '"RaftTerm"'; }
	ssh cp1 'echo 5 >/proc/$(pgrep -x etcd)/clear_refs'
	before=$(kilobytes VmRSS) term=$(term)
	%s >&2
	test "$(term)" = "$term"
	etcdutl snapshot status $shm/back.db >&2
	raised=$((($(kilobytes VmHWM) - before) / 1000))
	echo "a backup of $(($(stat -c %%s $shm/back.db) / 1000000)) MB raised the memory by $raised MB"
	test $raised -lt 100`,
	etcdctlAt(cp1, "endpoint status -w fields"), etcdctlAt(cp1, "snapshot save $shm/back.db"))

func (m *migration) measureBackup() error {
	line, err := m.output(backupScript)
	summary.Printf("%s", line)
	return err
}

// stopAfterBackup stops the store and its client.
func (m *migration) stopAfterBackup() error {
	if err := m.record(); err != nil {
		return err
	}
	// An open watch would delay the API server's exit, at which it removes its own address.
	m.watch.Close()
	for _, name := range []string{"endpoints", "endpointslices"} {
		isOwnAddress := regexp.MustCompile(name + "[ /]default/kubernetes$").MatchString
		maps.DeleteFunc(m.before.objects, func(id string, _ document) bool { return isOwnAddress(id) })
		maps.DeleteFunc(m.before.keys, func(id string, _ *mvccpb.KeyValue) bool { return isOwnAddress(id) })
	}
	err := errors.Join(m.stopPod(cp1, "kube-apiserver"), m.run(etcdctlAt(cp1, "snapshot save back.db")))
	return errors.Join(err, onAll(func(n node) error { return m.stopPod(n, "etcd") }))
}

// restore follows etcd's procedure, and starts the program `store` on the result.
func (m *migration) restore(store string) error {
	if err := m.stopAfterBackup(); err != nil {
		return err
	}
	err := onAll(func(n node) error {
		// The manifests of the two programs change places.
		return errors.Join(m.follow(n, "restore"), m.on(n, `cd /etc/kubernetes
			mv etcd.yaml.original manifests/etcd.yaml; mv etcd.yaml etcd.yaml.original`))
	})
	if err == nil {
		err = onAll(func(n node) error { return m.waitForStore(n, store) })
	}
	if err = errors.Join(err, m.resumePod(cp1, "kube-apiserver")); err != nil {
		return err
	}
	return m.eventually(func() error { return m.get("/readyz", nil) })
}

// restoreEverywhere must not create three clusters.
func (m *migration) restoreEverywhere() error {
	if err := m.stopAfterBackup(); err != nil {
		return err
	}
	err := onAll(func(n node) error {
		return m.run(fmt.Sprintf(`rm -r %[1]s/lib/etcd/*; : >%[1]s/etcd.log
			ssh %[1]s kvctl snapshot restore - --data-dir /var/lib/etcd --name %[1]s \
				--initial-cluster %s <back.db`, n.name, initialCluster))
	})
	if err = errors.Join(err, onAll(func(n node) error { return m.resumePod(n, "etcd") })); err != nil {
		return err
	}
	err = onAll(func(n node) error {
		return m.until("grep 'serves no clients until' " + n.name + "/etcd.log")
	})
	if err != nil {
		return err
	}
	return onAll(func(n node) error {
		for _, request := range []string{"put /split brain", "get /first"} {
			if m.run(etcdctlAt(n, "--command-timeout 2s "+request)) == nil {
				return fmt.Errorf("%s served `%s`", n.name, request)
			}
		}
		if m.on(n, "curl -fsS http://127.0.0.1:2381/readyz") == nil {
			return fmt.Errorf("%s reports that it is ready", n.name)
		}
		return nil
	})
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
	return m.run(`test "$(kvctl -e 192.0.2.2:2379 --cacert ca.crt --cert healthcheck-client.crt \
		--key healthcheck-client.key --timeout 60s get --prefix /first --keys-only)" = /first`)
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
