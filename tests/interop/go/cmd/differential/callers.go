// The callers of the operations with authentication, and their logins.

package main

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// A caller has a token for each system. The zero value is anonymous.
type caller struct {
	// user is empty unless the tokens were valid when the caller was chosen.
	user string
	// label describes the caller in reports.
	label  string
	tokens [2]string
	// header carries the token over gRPC. The gateway always uses Authorization.
	header string
}

// accounts describes the users and roles of the reference.
type accounts struct {
	enabled bool
	// passwords has every user. The password is empty if the user cannot log in.
	passwords map[string]string
	logins    map[string]caller
	// ended are logins from before a password change, a deletion or AuthDisable.
	ended []caller
}

// worker may read and write all keys, and is not root. Random operations do not change it.
const worker = "worker"

var userNames = []string{"alice", "bob", "carol", "dave/é"}

// as runs a scenario whose requests come from one caller.
func (r *runner) as(c caller, scenario func(*runner)) {
	previous := r.caller
	r.caller = c
	scenario(r)
	r.caller = previous
}

// root is anonymous while authentication is disabled.
func (r *runner) root() caller { return r.accounts.logins["root"] }

// callAs is like call, for another caller than the current one.
func (r *runner) callAs(c caller, name string, request proto.Message) (response doc) {
	r.as(c, func(r *runner) { response = r.call(name, request) })
	return response
}

// authenticate compares a login and remembers it if it succeeds.
func (r *runner) authenticate(user, password string) {
	requests := []proto.Message{&pb.AuthenticateRequest{Name: user, Password: password}}
	op := r.prepare("Authenticate", r.anyMember(), [2][]proto.Message{requests, requests})
	// A login is linearizable, and root may have no token yet with which to catch up.
	replies := r.sendNow(op)
	login := caller{user: user, label: user}
	for side := range replies {
		login.tokens[side] = textAt(replies[side], 0, "response", "token")
	}
	if r.compare(op, replies) != nil {
		r.accounts.logins[user] = login
		r.lagging = [memberCount]bool{true, true, true}
		r.catchUpAll()
	}
}

// catchUpAll follows each login and each change of a user, because etcd checks a token on the
// member that receives it, even for a write.
func (r *runner) catchUpAll() {
	for member := range memberCount {
		r.catchUp(member)
	}
}

// login returns a user's current login. It is anonymous if the user cannot log in.
func (r *runner) login(user string) caller {
	password := r.accounts.passwords[user]
	if _, known := r.accounts.logins[user]; !known && r.accounts.enabled && password != "" {
		r.authenticate(user, password)
	}
	return r.accounts.logins[user]
}

func (r *runner) endLogin(user string) {
	if login, known := r.accounts.logins[user]; known {
		login.user, login.label = "", "an old login of "+user
		r.accounts.ended = append(r.accounts.ended, login)
		delete(r.accounts.logins, user)
	}
}

// invalidCaller has a token that is old, altered or made up.
func (r *runner) invalidCaller() caller {
	if ended := r.accounts.ended; len(ended) > 0 && r.percent(60) {
		return pick(r, ended[max(0, len(ended)-8):]...)
	}
	if root := r.root(); root.user != "" && r.percent(50) {
		tokens := [2]string{root.tokens[reference][1:], root.tokens[candidate][1:]}
		return caller{label: "a shortened token of root", tokens: tokens}
	}
	token := pick(r, "invalid", "abcdefghijklmnop.1", "root", ".", "Bearer")
	return caller{label: fmt.Sprintf("the token %q", token), tokens: [2]string{token, token}}
}

func (r *runner) randomCaller() (c caller) {
	switch choice := r.random.IntN(100); {
	case choice < 5:
		return caller{}
	case choice < 12:
		c = r.invalidCaller()
	case choice < 20:
		c = r.root()
	case choice < 30:
		c = r.login(worker)
	default:
		c = r.login(pick(r, userNames...))
	}
	// Clients other than the official one send the token in these ways.
	if c.tokens[reference] != "" && r.percent(20) {
		prefix := pick(r, "", "Bearer ")
		c.header, c.label = "authorization", c.label+" with Authorization: "+prefix+"TOKEN"
		c.tokens = [2]string{prefix + c.tokens[reference], prefix + c.tokens[candidate]}
	}
	return c
}

// unprivilegedCaller certainly lacks the role root, which random users may have.
func (r *runner) unprivilegedCaller() caller {
	return pick(r, caller{}, r.invalidCaller(), r.login(worker))
}

// countAccess records whether a random user's request was allowed or denied.
func (r *runner) countAccess(op *operation, reply any) {
	if !slices.Contains(userNames, op.caller.user) {
		return
	}
	if at(reply, "response") != nil {
		r.report.count("access", op.name+" allowed")
	} else if errorMessage(reply) == permissionDenied {
		r.report.count("access", op.name+" denied")
	}
}
