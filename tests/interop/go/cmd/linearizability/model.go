package main

import (
	"fmt"
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

type kind int

const (
	get kind = iota
	put
	remove
	// swap is a transaction that puts a value if the key has the expected mod revision.
	swap
)

func (k kind) String() string { return [...]string{"get", "put", "delete", "swap"}[k] }

// register is the state of one key. It is zero if the key does not exist.
type register struct {
	value       string
	modRevision int64
}

// operation is a request and its response.
type operation struct {
	caller int
	kind   kind
	key    string
	// value is unique for each put and swap, and empty otherwise.
	value    string
	expected int64
	// call and returned are nanoseconds since the start of the run.
	call, returned int64

	// unknown means that the request failed, so that observed is not known.
	unknown bool
	wrote   bool
	// observed is the state of the key before the operation.
	observed register
	// revision is the revision in the response header.
	revision int64
}

func (op operation) String() string {
	text := fmt.Sprintf("%v %s %q", op.kind, op.key, op.value)
	if op.kind == swap {
		text += fmt.Sprint(" if ", op.expected)
	}
	if op.unknown {
		return fmt.Sprintf("%s: no response, revision %d", text, op.revision)
	}
	return fmt.Sprintf("%s: saw %v, wrote %t, revision %d",
		text, op.observed, op.wrote, op.revision)
}

// after returns the state of the key after the operation.
func (op operation) after() register {
	switch {
	case !op.wrote:
		return op.observed
	case op.kind == remove:
		return register{}
	default:
		return register{op.value, op.revision}
	}
}

// step reports whether op is possible when its key is in the given state.
func step(state register, op operation) bool {
	writes := op.kind == put ||
		op.kind == remove && state != register{} ||
		op.kind == swap && state.modRevision == op.expected
	return op.wrote == writes && (op.unknown || op.observed == state) &&
		(op.revision > state.modRevision || !writes && op.revision == state.modRevision)
}

// model treats each key as a separate register. checkRevisionOrder covers the order across keys.
var model = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, entry := range history {
			key := entry.Input.(operation).key
			byKey[key] = append(byKey[key], entry)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		return step(state.(register), op), op.after()
	},
	DescribeOperation: func(input, _ any) string { return input.(operation).String() },
}
