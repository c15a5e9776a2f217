// This file recognizes the refusals that are permitted, and runs the remedies that they print.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	v2Refusal = regexp.MustCompile("keys of the v2 API[^:\n]*: (/[^;\n]*)")
	v2Key     = regexp.MustCompile(`/[^, ]+`)
	// keyCommand matches a command that is to be run for each key.
	keyCommand = regexp.MustCompile("`([^`]*etcdctl [^`]*KEY[^`]*)`")
	// restartFlag matches the remedy for keys that are already deleted.
	restartFlag = regexp.MustCompile(`restart etcd once with .?(--[a-z-]+=\w+)`)
	// nameRefusal matches a refusal that identifies longName.
	nameRefusal = regexp.MustCompile(`names that .*` + longName[:20])
	// nameCommand matches a command that is to be run for each name.
	nameCommand = regexp.MustCompile("`(etcdctl [^`]*NAME)`")
)

// permittedCause returns why kvctl may refuse this cluster with this output, or "" if it may not.
func (s *site) permittedCause(output string) string {
	switch {
	case nameRefusal.MatchString(output) && s.hasLongName:
		return "a name beyond the limit"
	case !v2Refusal.MatchString(output) || !s.life.usesV2():
		return ""
	case len(s.v2Keys) == 0:
		return "deleted v2 keys"
	default:
		return "v2 keys"
	}
}

// runRemedy puts etcd back on the directories that kvctl has refused, and does what it has printed.
func (s *site) runRemedy(output string) error {
	kill(s.members...)
	s.successor = nil
	if err := s.startAll(); err != nil {
		return fmt.Errorf("etcd does not start after the refusal: %w", err)
	}
	if nameRefusal.MatchString(output) {
		return s.deleteLongName(output)
	}
	return s.deleteRefusedV2Keys(output)
}

func (s *site) deleteLongName(output string) error {
	templates := nameCommand.FindAllStringSubmatch(output, -1)
	if templates == nil {
		return errors.New("the refusal has no command\n" + output)
	}
	s.hasLongName = false
	var login []string
	if s.life.has(auth) {
		login = append(login, "ETCDCTL_USER=root:"+password("root"))
	}
	for _, template := range templates {
		s.tell("run the remedy `%s`", template[1])
		if err := s.runCommand(strings.ReplaceAll(template[1], "NAME", longName), login...); err != nil {
			return err
		}
	}
	return s.await(s.started()...)
}

func (s *site) deleteRefusedV2Keys(output string) error {
	template, flag := keyCommand.FindStringSubmatch(output), restartFlag.FindStringSubmatch(output)
	if template == nil {
		return errors.New("the refusal has no command\n" + output)
	}
	hasDeleted := false
	for _, key := range v2Key.FindAllString(v2Refusal.FindStringSubmatch(output)[1], -1) {
		command := strings.ReplaceAll(template[1], "KEY", key)
		s.tell("run the remedy `%s`", command)
		if err := s.runCommand(command); err != nil {
			return err
		}
		hasDeleted = hasDeleted || s.v2Keys[key]
		delete(s.v2Keys, key)
	}
	if !hasDeleted && flag != nil {
		s.tell("run the remedy: restart etcd with %s", flag[1])
		stop(s.members...)
		if err := s.startAll(flag[1]); err != nil {
			return err
		}
	}
	return s.await(s.started()...)
}

// runCommand runs a command with the etcdctl of etcd 3.4, which has both APIs. The command may have
// had its effect in an earlier attempt.
func (s *site) runCommand(script string, variables ...string) error {
	m := s.voters()[0]
	return s.retry(m, "accept the remedy", func(ctx context.Context) error {
		command := exec.CommandContext(ctx, "sh", "-c", script)
		command.Env = append([]string{
			"PATH=" + filepath.Dir(releases[0].etcdutl) + ":" + os.Getenv("PATH"),
			"ETCDCTL_ENDPOINTS=" + s.clientURLs(m)[0],
			"ETCDCTL_CA_FILE=" + s.certificates.CA,
			"ETCDCTL_CERT_FILE=" + s.certificates.Client.Cert,
			"ETCDCTL_KEY_FILE=" + s.certificates.Client.Key,
			"ETCDCTL_CACERT=" + s.certificates.CA,
			"ETCDCTL_CERT=" + s.certificates.Client.Cert,
			"ETCDCTL_KEY=" + s.certificates.Client.Key,
		}, variables...)
		output, err := command.CombinedOutput()
		if err != nil && !strings.Contains(string(output), "not found") {
			return fmt.Errorf("%w: %s", err, output)
		}
		return nil
	})
}
