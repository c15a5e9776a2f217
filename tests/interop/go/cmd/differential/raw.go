// Requests that an encoder would not produce: unusual or invalid JSON and protobuf, and unknown
// paths. None of them changes the store.

package main

import (
	"strings"
)

type rawRequest struct {
	// method gives the type of the response.
	method, verb, path, body string
}

func (r *runner) rawRequests() []rawRequest {
	if r.gateway {
		return gatewayRequests
	}
	return grpcRequests
}

func (r *runner) randomRawRequest() {
	r.sendRaw(pick(r, r.rawRequests()...))
}

func (r *runner) sendRaw(request rawRequest) {
	wire := wireRequest{
		method:   methods[request.method],
		verb:     request.verb,
		path:     request.path,
		messages: [][]byte{[]byte(request.body)},
	}
	r.execute(&operation{
		name: "raw", member: r.anyMember(), wire: [2]wireRequest{wire, wire}, malformed: true,
	})
}

var grpcRequests = []rawRequest{
	// The first bodies are valid and start with key "a": an unknown field, a repeated key,
	// an overlong enum, and a bool that is neither 0 nor 1.
	{"Range", "", "/etcdserverpb.KV/Range", "\x0a\x01a\xf8\x07\x01"},
	{"Range", "", "/etcdserverpb.KV/Range", "\x0a\x01a\x0a\x03a/1"},
	{"Range", "", "/etcdserverpb.KV/Range", "\x0a\x01a\x28\x81\x80\x80\x80\x10"},
	{"Range", "", "/etcdserverpb.KV/Range", "\x0a\x01a\x40\x07"},
	{"Range", "", "/etcdserverpb.KV/Range", "\x0a\x05a"},
	{"Range", "", "/etcdserverpb.KV/Range", "\x00"},
	{"Put", "", "/etcdserverpb.KV/Put", "\xff\xff\xff"},
	{"Txn", "", "/etcdserverpb.KV/Txn", "\x12\x03\x0a\x05a"},
	{"LeaseKeepAlive", "", "/etcdserverpb.Lease/LeaseKeepAlive", "\x08"},
	{"Authenticate", "", "/etcdserverpb.Auth/Authenticate", "\x0a\x01\xff"},
	{"Range", "", "/etcdserverpb.KV/Unknown", ""},
	{"Range", "", "/etcdserverpb.Unknown/Range", ""},
}

var gatewayRequests = func() []rawRequest {
	requests := []rawRequest{
		{"Range", "GET", "/v3/kv/range", ""},
		{"Range", "PUT", "/v3/kv/range", `{"key":"YQ=="}`},
		{"Range", "POST", "/v3/kv/unknown", "{}"},
		{"Range", "POST", "/v3/kv/range/", `{"key":"YQ=="}`},
		{"Range", "POST", "/v3/kv/range?limit=1", `{"key":"YQ==","range_end":"AA=="}`},
		{"Range", "POST", "/v3beta/unknown", "{}"},
		{"Status", "POST", "/v3/maintenance/status", ""},
		{"LeaseLeases", "POST", "/v3/kv/lease/leases", ""},
		{"LeaseTimeToLive", "POST", "/v3/lease/timetolive", `{"id":1}`},
		{"LeaseTimeToLive", "POST", "/v3/lease/timetolive", `{"ID":9007199254740993}`},
		{"LeaseKeepAlive", "POST", "/v3/lease/keepalive", ""},
		{"LeaseKeepAlive", "POST", "/v3/lease/keepalive", `{"ID":1}{"ID":2}`},
		{"LeaseKeepAlive", "POST", "/v3/lease/keepalive", `{"ID":`},
		{"Alarm", "POST", "/v3/maintenance/alarm", `{"memberID":-1}`},
		{"Alarm", "POST", "/v3/maintenance/alarm", `{"memberID":"18446744073709551615"}`},
	}
	for _, body := range rangeBodies {
		body = strings.Replace(body, "KEYS", `"key":"YQ==","range_end":"AA=="`, 1)
		requests = append(requests, rawRequest{"Range", "POST", "/v3/kv/range", body})
	}
	for _, body := range txnBodies {
		requests = append(requests, rawRequest{"Txn", "POST", "/v3/kv/txn", body})
	}
	return requests
}()

var rangeBodies = []string{
	``, ` `, `{`, `{}`, `[]`, `null`, `"text"`, `12`, `key=YQ==`, "\xff", `{"key":"YQ==",}`,
	`{'key':'YQ=='}`, `{KEYS} trailing`, `{KEYS}{"key":"Yg=="}`, `{"Key":"YQ=="}`,
	`{"k\u0065y":"Y\u0051=="}`, `{"key":"!!"}`, `{"key":"Y"}`, `{"key":"YQ="}`, `{"key":"YR=="}`,
	`{"key":"YQ==\n"}`, `{"key":"Y Q=="}`, `{"key":"+_8="}`, `{"key":97}`, `{"key":["YQ=="]}`,
	`{"key":"YQ==","key":"Yg=="}`, `{KEYS,"rangeEnd":"Yg=="}`,
	`{KEYS,"limit":2.0}`, `{KEYS,"limit":2e0}`, `{KEYS,"limit":"2e0"}`, `{KEYS,"limit":"2.0"}`,
	`{KEYS,"limit":1.5}`, `{KEYS,"limit":""}`, `{KEYS,"limit":" 2"}`, `{KEYS,"limit":"+2"}`,
	`{KEYS,"limit":"02"}`, `{KEYS,"limit":"0x2"}`, `{KEYS,"limit":true}`, `{KEYS,"limit":-0}`,
	`{KEYS,"limit":9223372036854775808}`, `{KEYS,"limit":"-9223372036854775809"}`,
	`{KEYS,"limit":1e400}`, `{KEYS,"keys_only":"true"}`, `{KEYS,"keys_only":1}`,
	`{KEYS,"sort_order":"descend"}`, `{KEYS,"sort_order":"UNKNOWN"}`, `{KEYS,"sort_order":"2"}`,
	`{KEYS,"sort_order":2.0}`, `{KEYS,"sort_order":4294967298}`, `{KEYS,"sort_order":{}}`,
}

var txnBodies = []string{
	``, `{"compare":null,"success":[]}`, `{"compare":{}}`, `{"compare":[null]}`, `{"success":[{}]}`,
	`{"success":[{"request_range":null}]}`, `{"success":[{"request_txn":{}}]}`,
	`{"success":[{"request_range":{"key":"YQ=="},"request_txn":{}}]}`,
	`{"compare":[{"key":"YQ==","version":1,"lease":1}]}`,
	`{"compare":[{"key":"YQ==","target":"UNKNOWN","result":"GREATER"}]}`,
	`{"unknown":` + strings.Repeat("[", 20000) + strings.Repeat("]", 20000) + `}`,
	strings.Repeat(`{"success":[{"request_txn":`, 10000) + `{}` + strings.Repeat(`}]}`, 10000),
}
