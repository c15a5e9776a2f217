// The gateway accepts many spellings of one request. This file chooses among them at random.

package main

import (
	"encoding/base64"
	"encoding/json"
	"math/rand/v2"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

var spellings = []string{
	"camel case", "64-bit numbers as numbers", "enums by number", "unknown fields",
	"explicit defaults", "null for defaults", "URL-safe base64", "base64 without padding",
	"indented", "/v3beta", "path alias", "no content type", "form content type",
}

// A spelling is a subset of spellings.
type spelling map[string]bool

func randomSpelling(random *rand.Rand) spelling {
	result := spelling{}
	for _, name := range spellings {
		if random.IntN(5) == 0 {
			result[name] = true
		}
	}
	return result
}

func (s spelling) request(method *method, messages []proto.Message) wireRequest {
	request := wireRequest{method: method, verb: "POST", path: method.httpPaths[0]}
	if s["path alias"] {
		request.path = method.httpPaths[len(method.httpPaths)-1]
	}
	if s["/v3beta"] {
		request.path = strings.Replace(request.path, "/v3/", "/v3beta/", 1)
	}
	switch {
	case s["form content type"]:
		request.contentType = "application/x-www-form-urlencoded"
	case !s["no content type"]:
		request.contentType = "application/json"
	}
	for _, message := range messages {
		object := s.object(message.ProtoReflect())
		data, err := json.Marshal(object)
		if s["indented"] {
			data, err = json.MarshalIndent(object, "", "\t")
		}
		if err != nil {
			panic(err)
		}
		request.messages = append(request.messages, data)
	}
	return request
}

func (s spelling) object(message protoreflect.Message) doc {
	result := doc{}
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		name := field.TextName()
		if s["camel case"] {
			name = field.JSONName()
		}
		switch {
		case message.Has(field), s["explicit defaults"] && !field.HasPresence():
			result[name] = s.field(field, message.Get(field))
		case s["null for defaults"]:
			result[name] = nil
		}
	}
	if s["unknown fields"] {
		result["not_in_the_schema"] = []any{1.5, doc{"key": true}}
	}
	return result
}

func (s spelling) field(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	if !field.IsList() {
		return s.value(field, value)
	}
	items := make([]any, value.List().Len())
	for i := range items {
		items[i] = s.value(field, value.List().Get(i))
	}
	return items
}

func (s spelling) value(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	switch kind := field.Kind(); {
	case kind == protoreflect.MessageKind:
		return s.object(value.Message())
	case kind == protoreflect.BytesKind:
		encoding := base64.StdEncoding
		if s["URL-safe base64"] {
			encoding = base64.URLEncoding
		}
		if s["base64 without padding"] {
			encoding = encoding.WithPadding(base64.NoPadding)
		}
		return encoding.EncodeToString(value.Bytes())
	case kind == protoreflect.EnumKind && s["enums by number"]:
		return json.Number(strconv.Itoa(int(value.Enum())))
	case kind == protoreflect.Int64Kind || kind == protoreflect.Uint64Kind:
		if s["64-bit numbers as numbers"] {
			return json.Number(value.String())
		}
	}
	return toValue(field, value)
}
