package main

import (
	"errors"
	"fmt"
	"slices"
)

// checkTampered shows that the checks can fail: it changes copies of a correct history, and
// requires the matching error for each.
func (h history) checkTampered() error {
	read, write := h.findReadAfterWrite()
	if read < 0 {
		return errors.New("too few operations succeeded: no read follows a write")
	}
	middle := len(h.watches[0].events) / 2
	for _, change := range []struct {
		name     string
		expected error
		apply    func(operations []operation, events *[]event)
	}{
		{"a stale read", errNotLinearizable, func(operations []operation, _ *[]event) {
			operations[read].observed = operations[write].observed
		}},
		{"a stale header", errRevisionOrder, func(operations []operation, _ *[]event) {
			operations[read].revision = operations[write].revision - 1
		}},
		{"a lost write", errWrite, func(operations []operation, _ *[]event) {
			operations[write].value = "lost"
		}},
		{"a write that no client sent", errWrite, func(operations []operation, _ *[]event) {
			operations[write].kind, operations[write].wrote = get, false
		}},
		{"a missing event", errWatch, func(_ []operation, events *[]event) {
			*events = slices.Delete(*events, middle, middle+1)
		}},
		{"a duplicate event", errWatch, func(_ []operation, events *[]event) {
			*events = slices.Insert(*events, middle, (*events)[middle])
		}},
		{"reordered events", errWatch, func(_ []operation, events *[]event) {
			slices.Reverse((*events)[middle-1 : middle+1])
		}},
	} {
		operations, events := slices.Clone(h.operations), slices.Clone(h.watches[0].events)
		change.apply(operations, &events)
		err := history{operations, []watched{{"a copy", events}}}.check("")
		if !errors.Is(err, change.expected) {
			return fmt.Errorf("the checks did not detect %s: %v", change.name, err)
		}
		fmt.Println("detected in a tampered history:", change.name)
	}
	return nil
}

// findReadAfterWrite returns the indexes of a put that replaced a value and of a later get that
// saw it, or -1.
func (h history) findReadAfterWrite() (read, write int) {
	writes := map[register]int{}
	for i, op := range h.operations {
		if op.kind == put && op.wrote && op.observed != (register{}) {
			writes[op.after()] = i
		}
		write, found := writes[op.observed]
		if op.kind == get && found && h.operations[write].returned < op.call {
			return i, write
		}
	}
	return -1, -1
}
