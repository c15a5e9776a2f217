// Responses of both transports are compared as JSON documents in the form of etcd's gateway.

package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// A doc is a JSON object.
type doc = map[string]any

// toDoc converts a message. Fields that the schema lacks appear as "unknown_fields".
func toDoc(message protoreflect.Message) doc {
	result := doc{}
	for field, value := range message.Range {
		if !field.IsList() {
			result[field.TextName()] = toValue(field, value)
			continue
		}
		items := make([]any, value.List().Len())
		for i := range items {
			items[i] = toValue(field, value.List().Get(i))
		}
		result[field.TextName()] = items
	}
	if unknown := message.GetUnknown(); len(unknown) > 0 {
		result["unknown_fields"] = encodeBytes(unknown)
	}
	return result
}

func toValue(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return toDoc(value.Message())
	case protoreflect.BytesKind:
		return encodeBytes(value.Bytes())
	case protoreflect.Int64Kind, protoreflect.Uint64Kind:
		return value.String()
	case protoreflect.Uint32Kind:
		return float64(value.Uint())
	case protoreflect.EnumKind:
		if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
			return string(known.Name())
		}
		return float64(value.Enum())
	default:
		return value.Interface()
	}
}

func encodeBytes(data []byte) string {
	return base64.StdEncoding.EncodeToString(data)
}

// at follows a path of field names and list indexes. It returns nil if a step is missing.
func at(value any, path ...any) any {
	for _, step := range path {
		switch step := step.(type) {
		case string:
			object, _ := value.(doc)
			value = object[step]
		case int:
			items, _ := value.([]any)
			if step >= len(items) {
				return nil
			}
			value = items[step]
		}
	}
	return value
}

func docAt(value any, path ...any) doc {
	object, _ := at(value, path...).(doc)
	return object
}

func listAt(value any, path ...any) []any {
	items, _ := at(value, path...).([]any)
	return items
}

func textAt(value any, path ...any) string {
	text, _ := at(value, path...).(string)
	return text
}

func intAt(value any, path ...any) int64 {
	number, _ := strconv.ParseInt(textAt(value, path...), 10, 64)
	return number
}

func bytesAt(value any, path ...any) []byte {
	data, _ := base64.StdEncoding.DecodeString(textAt(value, path...))
	return data
}

// walk calls visit for every object in value, parents first.
func walk(value any, visit func(doc)) {
	switch value := value.(type) {
	case doc:
		visit(value)
		for _, child := range value {
			walk(child, visit)
		}
	case []any:
		for _, child := range value {
			walk(child, visit)
		}
	}
}

// A difference is the first place at which two documents differ.
type difference struct {
	path   string
	values [2]any
}

// diff returns nil if the values are equal.
func diff(a, b any) *difference {
	switch a := a.(type) {
	case doc:
		if b, ok := b.(doc); ok {
			return diffObjects(a, b)
		}
	case []any:
		if b, ok := b.([]any); ok {
			for i := range max(len(a), len(b)) {
				if found := diff(at(a, i), at(b, i)); found != nil {
					found.path = fmt.Sprintf("[%d]%s", i, found.path)
					return found
				}
			}
			if len(a) == len(b) {
				return nil
			}
		}
	default:
		if a == b {
			return nil
		}
	}
	return &difference{values: [2]any{a, b}}
}

func diffObjects(a, b doc) *difference {
	differences := map[string]*difference{}
	for name, value := range a {
		other, present := b[name]
		if !present {
			differences[name] = &difference{values: [2]any{value, "(absent)"}}
		} else if found := diff(value, other); found != nil {
			differences[name] = found
		}
	}
	for name, value := range b {
		if _, present := a[name]; !present {
			differences[name] = &difference{values: [2]any{"(absent)", value}}
		}
	}
	if len(differences) == 0 {
		return nil
	}
	name := slices.Min(slices.Collect(maps.Keys(differences)))
	found := differences[name]
	found.path = "." + name + found.path
	return found
}

var longString = regexp.MustCompile(`[^"]{200,}`)

// show formats a value for a report, abbreviating large values.
func show(value any) string {
	data, err := json.Marshal(value)
	if err != nil {
		return err.Error()
	}
	return abbreviate(string(data))
}

func abbreviate(text string) string {
	text = longString.ReplaceAllStringFunc(text, func(long string) string {
		return fmt.Sprintf("%s...(%d bytes)", long[:24], len(long))
	})
	const lengthMax = 3000
	if len(text) > lengthMax {
		return text[:lengthMax] + "..."
	}
	return text
}
