// This file extracts from a server's output what a report of a failure needs.

package main

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
)

// routine matches the lines that do not explain a failure: warnings about flags and plaintext,
// Go's stack traces, and the informational lines of etcd 3.4.
var routine = regexp.MustCompile(`have no effect in kvctl|is insecure|has an http URL|^$|` +
	`^(\t|goroutine |created by |raft20|\[WARNING\])|^\S+\(.*\)$|^\S+ \S+ [INW] \|`)

// lastOutput returns the last messages of a member's latest process.
func (s *site) lastOutput(m *member) string {
	log, err := os.ReadFile(s.logFile(m))
	if err != nil {
		return err.Error()
	}
	var messages, plain []string
	for line := range strings.SplitSeq(string(log[m.logOffset:]), "\n") {
		var record struct{ Msg, Error string }
		switch {
		case routine.MatchString(line):
		case json.Unmarshal([]byte(line), &record) != nil:
			plain = append(plain, line)
		default:
			messages = append(messages, strings.TrimSpace(record.Msg+" "+record.Error))
		}
	}
	// A refusal and a panic are not log records.
	if len(plain) > 0 {
		return strings.Join(plain[max(len(plain)-40, 0):], "\n")
	}
	messages = slices.Compact(messages)
	return strings.Join(messages[max(len(messages)-3, 0):], "\n")
}
