// The report of one run: mismatches by kind, and how often each case occurred.

package main

import (
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

type report struct {
	// counts is indexed by category and then by case.
	counts     map[string]map[string]int
	fields     map[protoreflect.FieldDescriptor]int
	mismatches []*mismatch
	// stopped is the reason for which the run ended early.
	stopped string
}

type mismatch struct {
	kind string
	// example is the shortest occurrence.
	example string
	count   int
}

var digits = regexp.MustCompile(`\d+`)

func (r *report) count(category, name string) {
	if r.counts[category] == nil {
		r.counts[category] = map[string]int{}
	}
	if category == "error" {
		name = digits.ReplaceAllString(name, "N")
	}
	r.counts[category][name]++
}

// countFields counts the fields that are set, and registers the others with a count of zero.
func (r *report) countFields(message protoreflect.Message) {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !message.Has(field) {
			r.fields[field] += 0
			continue
		}
		r.fields[field]++
		switch value := message.Get(field); {
		case field.Message() == nil:
		case field.IsList():
			for j := range value.List().Len() {
				r.countFields(value.List().Get(j).Message())
			}
		default:
			r.countFields(value.Message())
		}
	}
}

var nesting = regexp.MustCompile(`(\.response_txn\.responses\[N\])+`)

func (r *report) addMismatch(kind, example string) {
	kind = nesting.ReplaceAllString(digits.ReplaceAllString(kind, "N"), "")
	for _, known := range r.mismatches {
		if known.kind == kind {
			known.count++
			if len(example) < len(known.example) {
				known.example = example
			}
			return
		}
	}
	r.mismatches = append(r.mismatches, &mismatch{kind: kind, example: example, count: 1})
}

// required returns the cases that a complete run must include.
func (r *runner) required() map[string][]string {
	cases := map[string][]string{}
	if r.operationCount > 0 {
		cases = requiredWithoutAuth(r.gateway)
		for field, count := range r.report.fields {
			if count == 0 {
				cases["field"] = append(cases["field"], string(field.FullName()))
			}
		}
	}
	if r.authOperationCount > 0 {
		for category, names := range requiredWithAuth() {
			cases[category] = append(cases[category], names...)
		}
	}
	return cases
}

func requiredWithAuth() map[string][]string {
	cases := map[string][]string{
		"error": {
			permissionDenied, userEmpty, invalidToken, loginFailed,
			"etcdserver: root user does not exist",
			"etcdserver: root user does not have root role",
			"etcdserver: user name already exists",
			"etcdserver: user name not found",
			"etcdserver: role name already exists",
			"etcdserver: role name not found",
			"etcdserver: role name is empty",
			"etcdserver: role is not granted to the user",
			"etcdserver: permission not given",
			"etcdserver: permission is not granted to the role",
			"etcdserver: invalid auth management",
		},
		"watch": {"created", "rpc error: code = PermissionDenied desc = " + permissionDenied},
	}
	for name, method := range methods {
		if strings.HasPrefix(method.grpcPath, "/etcdserverpb.Auth/") {
			cases["operation"] = append(cases["operation"], name)
		}
	}
	for _, name := range []string{"Range", "Put", "DeleteRange", "Txn"} {
		cases["access"] = append(cases["access"], name+" allowed", name+" denied")
	}
	return cases
}

func requiredWithoutAuth(gateway bool) map[string][]string {
	cases := map[string][]string{
		"operation": strings.Fields(`Range Put DeleteRange Txn Compact Watch LeaseGrant LeaseRevoke
			LeaseKeepAlive LeaseTimeToLive LeaseLeases Lock Unlock Campaign Proclaim Leader Observe
			Resign Status MemberList Alarm HashKV Defragment AuthStatus Authenticate raw`),
		"error": {
			"etcdserver: key is not provided",
			"etcdserver: key not found",
			"etcdserver: value is provided",
			"etcdserver: lease is provided",
			"etcdserver: invalid sort option",
			"etcdserver: too many operations in txn request",
			"etcdserver: duplicate key given in txn request",
			"etcdserver: mvcc: required revision has been compacted",
			"etcdserver: mvcc: required revision is a future revision",
			"etcdserver: requested lease not found",
			"etcdserver: lease already exists",
			"etcdserver: too large lease TTL",
			"etcdserver: request is too large",
			"etcdserver: authentication is not enabled",
			"grpc: received message larger than max (N vs. N)",
			"election: no leader",
			"election: not leader",
			"mutex: session is expired",
			`"leader" field must be provided`,
		},
		"txn": {"succeeded", "failed", "nested"},
		"watch": {
			"created", "canceled", "compacted", "progress", "fragment",
			"put", "put with prev_kv", "delete", "delete with prev_kv",
			"mvcc: watcher range is empty",
			"mvcc: duplicate watch ID provided on the WatchStream",
			"etcdserver: mvcc: required revision has been compacted",
		},
	}
	if gateway {
		cases["spelling"] = spellings
	} else {
		cases["operation"] = append(cases["operation"], "RangeStream", "Check")
		cases["error"] = append(cases["error"],
			"RangeStream does not support custom sort orders",
			"RangeStream does not support revision filters")
	}
	return cases
}

func (r *report) missing(required map[string][]string) (result []string) {
	for category, names := range required {
		for _, name := range names {
			if r.counts[category][name] == 0 {
				result = append(result, category+" "+name)
			}
		}
	}
	slices.Sort(result)
	return result
}

// print returns whether the run passed.
func (r *report) print(out io.Writer, required map[string][]string) bool {
	for _, category := range slices.Sorted(maps.Keys(r.counts)) {
		fmt.Fprintf(out, "%s:\n", category)
		for _, name := range slices.Sorted(maps.Keys(r.counts[category])) {
			fmt.Fprintf(out, "%9d  %s\n", r.counts[category][name], name)
		}
	}
	for _, found := range r.mismatches {
		fmt.Fprintf(out, "MISMATCH %s (count %d)\n  %s\n", found.kind, found.count, found.example)
	}
	if r.stopped != "" {
		fmt.Fprintf(out, "STOPPED: %s\n", r.stopped)
		return false
	}
	missing := r.missing(required)
	for _, name := range missing {
		fmt.Fprintf(out, "NEVER OCCURRED: %s\n", name)
	}
	return len(r.mismatches) == 0 && len(missing) == 0
}
