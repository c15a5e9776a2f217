package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

var (
	errWatch           = errors.New("a watch is wrong")
	errWrite           = errors.New("the writes do not match the watch events")
	errNotLinearizable = errors.New("the history is not linearizable")
	errRevisionOrder   = errors.New("the revision went backwards")
)

// history is everything that the clients recorded.
type history struct {
	operations []operation
	watches    []watched
}

type watched struct {
	name   string
	events []event
}

func (h history) counts() string {
	unknown := 0
	for _, op := range h.operations {
		if op.unknown {
			unknown++
		}
	}
	return fmt.Sprintf("%d operations acknowledged, %d failed or unknown, %d events",
		len(h.operations)-unknown, unknown, len(h.watches[0].events))
}

// check checks the history. If it is not linearizable and page is not empty, check writes
// Porcupine's visualization to that file.
func (h history) check(page string) error {
	if err := h.checkWatches(); err != nil {
		return err
	}
	operations, err := resolve(h.operations, h.watches[0].events)
	if err != nil {
		return err
	}
	return errors.Join(checkLinearizable(operations, page), checkRevisionOrder(operations))
}

// checkWatches relies on each revision having exactly one event.
func (h history) checkWatches() error {
	first := h.watches[0]
	for _, w := range h.watches {
		for i, e := range w.events {
			if expected := int64(firstRevision + i); e.revision != expected {
				return fmt.Errorf("%w: %s received revision %d, expected %d",
					errWatch, w.name, e.revision, expected)
			}
		}
		if !slices.Equal(w.events, first.events) {
			return fmt.Errorf("%w: %s and %s received different events",
				errWatch, w.name, first.name)
		}
	}
	return nil
}

// resolve matches writes and events one to one, and so decides the unknown outcomes. A failed write
// that has an event took effect at some time after its call. Other failed requests are dropped.
func resolve(operations []operation, events []event) (resolved []operation, err error) {
	unclaimed := map[event]bool{}
	for _, e := range events {
		unclaimed[e] = true
	}
	// Deletes of one key cannot be told apart. The earliest call is the safe choice for an event,
	// because it fits wherever a later one does.
	operations = slices.SortedFunc(slices.Values(operations), byCall)
	failed := map[event][]operation{}
	for _, op := range operations {
		written := event{op.revision, op.key, op.value}
		switch {
		case op.unknown && op.kind != get:
			failed[written] = append(failed[written], op)
		case op.wrote && !unclaimed[written]:
			return nil, fmt.Errorf("%w: an acknowledged write has no event: %v", errWrite, op)
		case op.wrote:
			delete(unclaimed, written)
		}
		if !op.unknown {
			resolved = append(resolved, op)
		}
	}
	for _, e := range events {
		if !unclaimed[e] {
			continue
		}
		request := event{key: e.key, value: e.value}
		if len(failed[request]) == 0 {
			return nil, fmt.Errorf("%w: %+v was applied twice or never requested", errWrite, e)
		}
		op := failed[request][0]
		failed[request] = failed[request][1:]
		op.wrote, op.revision, op.returned = true, e.revision, math.MaxInt64
		resolved = append(resolved, op)
	}
	return boundReturns(resolved), nil
}

// boundReturns ends each unknown write when a response first showed its revision or a later one.
// Without this bound, Porcupine's search is exponential in the number of unknown writes.
func boundReturns(operations []operation) []operation {
	for i := range operations {
		op := &operations[i]
		if !op.unknown {
			continue
		}
		for _, other := range operations {
			if !other.unknown && other.revision >= op.revision {
				op.returned = min(op.returned, max(op.call, other.returned))
			}
		}
	}
	return operations
}

func byCall(a, b operation) int { return cmp.Compare(a.call, b.call) }

func checkLinearizable(operations []operation, page string) error {
	var entries []porcupine.Operation
	for _, op := range operations {
		entries = append(entries,
			porcupine.Operation{ClientId: op.caller, Input: op, Call: op.call, Return: op.returned})
	}
	switch porcupine.CheckOperationsTimeout(model, entries, *checkTimeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("Porcupine reached no result in %v; raise -check-timeout", *checkTimeout)
	}
	if page == "" {
		return errNotLinearizable
	}
	_, info := porcupine.CheckOperationsVerbose(model, entries, *checkTimeout)
	return errors.Join(fmt.Errorf("%w; see %s", errNotLinearizable, page),
		porcupine.VisualizePath(model, info, page))
}

// checkRevisionOrder checks that no operation has a lower revision than one that returned before
// it was called, whatever their keys. A write must have a higher revision.
func checkRevisionOrder(operations []operation) error {
	returned := slices.SortedFunc(slices.Values(operations), func(a, b operation) int {
		return cmp.Compare(a.returned, b.returned)
	})
	var highest operation
	for _, op := range slices.SortedFunc(slices.Values(operations), byCall) {
		for ; len(returned) > 0 && returned[0].returned < op.call; returned = returned[1:] {
			if returned[0].revision > highest.revision {
				highest = returned[0]
			}
		}
		if op.revision < highest.revision || op.wrote && op.revision == highest.revision {
			return fmt.Errorf("%w: (%v) was called after (%v) returned",
				errRevisionOrder, op, highest)
		}
	}
	return nil
}
