package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"time"

	"kvctl/interop/internal/process"
)

// backupVariant needs kvctl. The API server compacts the history meanwhile.
var backupVariant = variant{name: "continuous backup", watchCache: true, checks: []check{
	{"a Deployment gets its Pods", (*suite).deployment},
	{"a deleted namespace is restored to the moment before", (*suite).restoreNamespace},
	{"a deleted namespace is found in the archive, and reverted", (*suite).revertNamespace},
	{"the Deployment scales afterwards", (*suite).scale},
}}

const shop = "/api/v1/namespaces/shop"

func (s *suite) kvctl(args ...string) *exec.Cmd {
	command := exec.Command(os.Getenv("KVCTL_BIN"), args...)
	command.Dir, command.Env = s.store.Dir(), append(os.Environ(), "KVCTL_CONFIG="+s.store.ConfigFile())
	return command
}

func (s *suite) runKvctl(args ...string) error {
	if output, err := s.kvctl(args...).CombinedOutput(); err != nil {
		return fmt.Errorf("kvctl %v: %w: %s", args, err, output)
	}
	return nil
}

func (s *suite) restoreNamespace() error {
	log := filepath.Join(s.store.Dir(), "backup.log")
	backup, err := process.StartLogged(s.kvctl("backup", "run", "archive"), log)
	if err != nil {
		return err
	}
	defer backup.Kill()
	if err := s.eventually(func() error { return s.runKvctl("backup", "verify", "archive") }); err != nil {
		return err
	}
	before, err := s.fillShop()
	if err != nil {
		return err
	}
	// Times in an archive have a resolution of 10 ms.
	time.Sleep(50 * time.Millisecond)
	moment := time.Now().Format(time.RFC3339Nano)
	time.Sleep(50 * time.Millisecond)
	if err := s.delete(shop); err != nil {
		return err
	}
	if err := s.eventually(func() error { return expectStatus(404, s.get(shop, nil)) }); err != nil {
		return err
	}
	if err := backup.Stop(timeout); err != nil {
		return err
	}
	if err := s.restoreTo(moment); err != nil {
		return err
	}
	after, err := s.readShop()
	if err == nil && !reflect.DeepEqual(before, after) {
		return fmt.Errorf("the objects differ:\nbefore: %v\nafter: %v", before, after)
	}
	return err
}

// revertNamespace follows the procedure of the manual, while the API server runs.
func (s *suite) revertNamespace() error {
	log := filepath.Join(s.store.Dir(), "second-backup.log")
	backup, err := process.StartLogged(s.kvctl("backup", "run", "second"), log)
	if err != nil {
		return err
	}
	defer backup.Kill()
	if err := s.eventually(func() error { return s.runKvctl("backup", "verify", "second") }); err != nil {
		return err
	}
	before, err := s.readShop()
	if err = errors.Join(err, s.delete(shop)); err != nil {
		return err
	}
	if err := s.eventually(func() error { return expectStatus(404, s.get(shop, nil)) }); err != nil {
		return err
	}
	// This later change must survive.
	if _, err := s.create("/api/v1/namespaces", `{"metadata": {"name": "later"}}`); err != nil {
		return err
	}
	if err := backup.Stop(timeout); err != nil {
		return err
	}
	output, err := s.kvctl("history", "--prefix", "/registry/", "--only", "delete", "--from", "second").CombinedOutput()
	_, command, isFound := strings.Cut(string(output), "\n  kvctl ")
	if err != nil || !isFound {
		return fmt.Errorf("kvctl history printed no command: %v: %s", err, output)
	}
	s.processes["kube-controller-manager"].Kill()
	if err := errors.Join(s.runKvctl(append(strings.Fields(command), "--yes")...), s.startControllers()); err != nil {
		return err
	}
	return s.eventually(func() error {
		after, err := s.readShop()
		if err == nil && !reflect.DeepEqual(withoutVersions(before), withoutVersions(after)) {
			return fmt.Errorf("the objects differ:\nbefore: %v\nafter: %v", before, after)
		}
		return errors.Join(err, s.get("/api/v1/namespaces/later", nil))
	})
}

func withoutVersions(objects []document) []document {
	for _, object := range objects {
		metadata, _ := object["metadata"].(map[string]any)
		delete(metadata, "resourceVersion")
	}
	return objects
}

func (s *suite) fillShop() (objects []document, err error) {
	if _, err := s.create("/api/v1/namespaces", `{"metadata": {"name": "shop"}}`); err != nil {
		return nil, err
	}
	for i := range 20 {
		name := fmt.Sprint("item-", i)
		_, mapErr := s.create(shop+"/configmaps", configMap(name, name))
		_, secretErr := s.create(shop+"/secrets",
			fmt.Sprintf(`{"metadata": {"name": %q}, "stringData": {"key": %[1]q}}`, name))
		if err := errors.Join(mapErr, secretErr); err != nil {
			return nil, err
		}
	}
	return s.readShop()
}

// readShop returns every field of the objects, including their UIDs and resource versions.
func (s *suite) readShop() (objects []document, err error) {
	paths := []string{shop}
	for i := range 20 {
		paths = append(paths, fmt.Sprint(shop, "/configmaps/item-", i), fmt.Sprint(shop, "/secrets/item-", i))
	}
	for _, path := range paths {
		var item document
		if err := s.get(path, &item); err != nil {
			return nil, err
		}
		objects = append(objects, item)
	}
	return objects, nil
}

// restoreTo follows the procedure of the manual, and restarts Kubernetes.
func (s *suite) restoreTo(moment string) error {
	if err := s.runKvctl("backup", "extract", "archive", "before.snapshot", "--time", moment); err != nil {
		return err
	}
	s.stop()
	for i := range s.store.Size() {
		s.store.Kill(i)
		if err := os.RemoveAll(s.store.DataDir(i)); err != nil {
			return err
		}
	}
	if err := s.runKvctl("snapshot", "restore", "before.snapshot", "--id", "s1"); err != nil {
		return err
	}
	for i, address := range s.store.NativeEndpoints() {
		err := s.store.Restart(i)
		if err == nil && i == 0 {
			err = s.store.WaitHealthy(0)
		} else if err == nil {
			err = s.runKvctl("member", "add", fmt.Sprint("s", i+1), address, "--timeout", "1m")
		}
		if err != nil {
			return err
		}
	}
	return s.start(true)
}
