// This file encodes a tree of fields twice, as Kubernetes does: as protobuf, and as the JSON of
// managedFields, which names every field that a client has set.

package objects

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

type field struct {
	tag protowire.Number
	// name is empty if managedFields omits the field.
	name string
	// key identifies an element of a list or a map in managedFields.
	key      string
	wireType protowire.Type
	payload  []byte
	children []field
}

func text(tag protowire.Number, name, value string) field {
	return field{tag: tag, name: name, wireType: protowire.BytesType, payload: []byte(value)}
}

func number(tag protowire.Number, name string, value int) field {
	return field{tag: tag, name: name, payload: protowire.AppendVarint(nil, uint64(value))}
}

func message(tag protowire.Number, name string, children ...field) field {
	return field{tag: tag, name: name, wireType: protowire.BytesType, children: children}
}

// timestamp returns the time at which an object reached a stage.
func timestamp(tag protowire.Number, name string, stage int) field {
	seconds := field{tag: 1, payload: []byte(placeholder(timeHole, stage))}
	return message(tag, name, seconds, number(2, "", 0))
}

// keyed marks f as the element of a list that the JSON members in key identify.
func keyed(key string, f field) field {
	f.key = "k:{" + strings.ReplaceAll(key, `"`, `\"`) + "}"
	return f
}

// entry returns an element of a map.
func entry(tag protowire.Number, name, key string, value field) field {
	f := message(tag, name, text(1, "", key), value)
	f.key = "f:" + key
	return f
}

// unmanaged marks a field that the API server has added.
func unmanaged(f field) field {
	f.name = ""
	return f
}

func (f field) with(children ...field) field {
	f.children = slices.Concat(f.children, children)
	return f
}

func encode(fields ...field) (out []byte) {
	byTag := func(a, b field) int { return int(a.tag - b.tag) }
	for _, f := range slices.SortedStableFunc(slices.Values(fields), byTag) {
		out = protowire.AppendTag(out, f.tag, f.wireType)
		if f.wireType == protowire.VarintType {
			out = append(out, f.payload...)
		} else {
			out = protowire.AppendBytes(out, slices.Concat(f.payload, encode(f.children...)))
		}
	}
	return out
}

// envelope returns the stored form of an object.
func envelope(version, kind string, fields ...field) []byte {
	return append([]byte("k8s\x00"), encode(message(1, "", text(1, "", version), text(2, "", kind)),
		message(2, "", fields...), text(3, "", ""), text(4, "", ""))...)
}

func managedFields(manager, version string, stage int, fields ...field) field {
	return message(17, "", text(1, "", manager), text(2, "", "Update"), text(3, "", version),
		timestamp(4, "", stage), text(6, "", "FieldsV1"),
		message(7, "", text(1, "", fieldSet{}.add(fields).json(0))))
}

type fieldSet map[string]fieldSet

func (s fieldSet) add(fields []field) fieldSet {
	for _, f := range fields {
		if f.name == "" {
			continue
		}
		set := s.child("f:" + f.name)
		if f.key != "" {
			set = set.child(f.key)
		}
		set.add(f.children)
	}
	return s
}

func (s fieldSet) child(name string) fieldSet {
	if s[name] == nil {
		s[name] = fieldSet{}
	}
	return s[name]
}

func (s fieldSet) json(depth int) string {
	var members []string
	if len(s) > 0 && depth > 1 {
		members = append(members, `".":{}`)
	}
	for _, name := range slices.Sorted(maps.Keys(s)) {
		members = append(members, `"`+name+`":`+s[name].json(depth+1))
	}
	return "{" + strings.Join(members, ",") + "}"
}
