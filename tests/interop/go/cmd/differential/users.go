// Scenarios for the Auth service.

package main

import (
	"encoding/base64"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

var roleNames = []string{"r1", "r2", "r3", "r4", "r/é"}

// hashes has a bcrypt hash of the lowest cost for each password, which keeps logins short.
var hashes = map[string]string{
	"one": "$2b$04$t7yry9tpff6OX4.KBwBb5ejNH8LKhnQAN85q3T63UAKntyWsLcALC",
	"two": "$2b$04$2Lf9wvlHmWTl0lKSHJwQcOETNM/eW9/nKqprjeCC7HBMwWatP2jvK",
}

func encodedHash(password string) string {
	return base64.StdEncoding.EncodeToString([]byte(hashes[password]))
}

// change sends a request that changes users or roles, and calls update if it succeeds.
func (r *runner) change(name string, request proto.Message, update func()) {
	r.closeWatchesAtRisk(name, request)
	if r.call(name, request) != nil && update != nil {
		update()
	}
	r.login("root")
	r.catchUpAll()
}

// administer is like change, as root.
func (r *runner) administer(name string, request proto.Message) {
	r.as(r.root(), func(r *runner) { r.change(name, request, nil) })
}

func (r *runner) addUser(request *pb.AuthUserAddRequest) {
	r.change("UserAdd", request, func() {
		r.accounts.passwords[request.Name] = request.Password
		if request.Options.GetNoPassword() {
			r.accounts.passwords[request.Name] = ""
		}
	})
}

func (r *runner) deleteUser(name string) {
	r.change("UserDelete", &pb.AuthUserDeleteRequest{Name: name}, func() {
		r.endLogin(name)
		delete(r.accounts.passwords, name)
	})
}

// changePassword sends the password itself, unless hashes has its hash.
func (r *runner) changePassword(name, password string) {
	request := &pb.AuthUserChangePasswordRequest{Name: name, HashedPassword: encodedHash(password)}
	if request.HashedPassword == "" {
		request.Password = password
	}
	r.change("UserChangePassword", request, func() {
		r.endLogin(name)
		// A user who was added without a password never gets one.
		if r.accounts.passwords[name] != "" {
			r.accounts.passwords[name] = password
		}
	})
}

func (r *runner) enableAuth() {
	r.change("AuthEnable", &pb.AuthEnableRequest{}, func() { r.accounts.enabled = true })
}

func (r *runner) disableAuth() {
	r.change("AuthDisable", &pb.AuthDisableRequest{}, func() {
		r.accounts.enabled = false
		for _, user := range slices.Sorted(maps.Keys(r.accounts.logins)) {
			r.endLogin(user)
		}
	})
}

func grantRole(user, role string) *pb.AuthUserGrantRoleRequest {
	return &pb.AuthUserGrantRoleRequest{User: user, Role: role}
}

func grant(role string, kind authpb.Permission_Type, key, end string,
) *pb.AuthRoleGrantPermissionRequest {
	return &pb.AuthRoleGrantPermissionRequest{
		Name: role, Perm: &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)},
	}
}

// setUpUsers enables authentication, after each attempt that must fail.
func (r *runner) setUpUsers() {
	r.accounts = accounts{passwords: map[string]string{}, logins: map[string]caller{}}
	r.enableAuth()
	r.addUser(&pb.AuthUserAddRequest{Name: "root", Options: &authpb.UserAddOptions{NoPassword: true}})
	r.deleteUser("root")
	for _, user := range append([]string{"root", worker}, userNames...) {
		r.addUser(&pb.AuthUserAddRequest{Name: user, Password: "initial"})
		r.changePassword(user, "one")
	}
	r.enableAuth()
	r.administer("UserGrantRole", grantRole("root", "root"))
	r.enableAuth()

	for _, role := range append([]string{worker}, roleNames...) {
		r.administer("RoleAdd", &pb.AuthRoleAddRequest{Name: role})
	}
	r.administer("UserGrantRole", grantRole(worker, worker))
	for _, request := range []proto.Message{
		grant(worker, authpb.Permission_READWRITE, "\x00", "\x00"),
		grant("r1", authpb.Permission_READWRITE, "a/", "a0"),
		grant("r2", authpb.Permission_READ, "\x00", "c/"),
		grant("r3", authpb.Permission_WRITE, "b/", "\x00"),
		grant("r4", authpb.Permission_READWRITE, "a0", "\x00"),
	} {
		r.administer("RoleGrantPermission", request)
	}
	for i, user := range userNames {
		r.administer("UserGrantRole", grantRole(user, roleNames[i]))
		r.administer("UserGrantRole", grantRole(user, roleNames[(i+1)%len(userNames)]))
	}
}

// invalidUserChanges causes each error of the Auth service once. The caller is root.
func (r *runner) invalidUserChanges() {
	noPassword := &authpb.UserAddOptions{NoPassword: true}
	r.addUser(&pb.AuthUserAddRequest{Options: noPassword})
	r.addUser(&pb.AuthUserAddRequest{Name: worker, Options: noPassword})
	r.addUser(&pb.AuthUserAddRequest{Name: "long", Password: strings.Repeat("x", 73)})
	r.addUser(&pb.AuthUserAddRequest{
		Name: "nopassword", Password: "one", HashedPassword: encodedHash("one"), Options: noPassword,
	})
	r.changePassword("nopassword", "two")
	r.changePassword("unknown", "two")
	r.changePassword(worker, strings.Repeat("x", 73))
	r.change("UserChangePassword",
		&pb.AuthUserChangePasswordRequest{Name: worker, HashedPassword: "not base64"}, nil)
	for _, user := range []string{"nopassword", "unknown", worker} {
		r.authenticate(user, "two")
	}
	r.deleteUser("root")
	r.deleteUser("unknown")
	r.deleteUser("nopassword")
	r.enableAuth()
	for _, role := range []string{"", worker} {
		r.administer("RoleAdd", &pb.AuthRoleAddRequest{Name: role})
	}
	for _, role := range []string{"root", "unknown"} {
		r.administer("RoleDelete", &pb.AuthRoleDeleteRequest{Role: role})
		r.administer("UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "root", Role: role})
		r.administer("RoleGrantPermission", grant(role, authpb.Permission_READ, "a", ""))
		r.call("RoleGet", &pb.AuthRoleGetRequest{Role: role})
	}
	r.administer("RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{Name: worker})
	r.administer("RoleGrantPermission", grant(worker, authpb.Permission_READ, "b", "a"))
	r.administer("RoleRevokePermission",
		&pb.AuthRoleRevokePermissionRequest{Role: worker, Key: []byte("a"), RangeEnd: []byte("b")})
	r.call("UserGet", &pb.AuthUserGetRequest{Name: "root"})
}

func (r *runner) userName() string {
	if r.percent(5) {
		return pick(r, "", "unknown")
	}
	return pick(r, userNames...)
}

func (r *runner) roleName() string {
	if r.percent(6) {
		return pick(r, "", "unknown", "root")
	}
	return pick(r, roleNames...)
}

func (r *runner) readUsers() {
	switch r.random.IntN(7) {
	case 0:
		r.call("AuthStatus", &pb.AuthStatusRequest{})
	case 1:
		r.call("UserList", &pb.AuthUserListRequest{})
	case 2:
		r.call("RoleList", &pb.AuthRoleListRequest{})
	case 3, 4:
		r.call("UserGet", &pb.AuthUserGetRequest{Name: pick(r, r.userName(), r.caller.user)})
	default:
		r.call("RoleGet", &pb.AuthRoleGetRequest{Role: r.roleName()})
	}
}

// permissionsMax keeps the roles from covering all keys in a long run.
const permissionsMax = 4

func (r *runner) changePermission() {
	role := r.roleName()
	granted := listAt(r.callAs(r.root(), "RoleGet", &pb.AuthRoleGetRequest{Role: role}), "perm")
	key, end := r.span(20)
	if len(granted) > 0 && r.percent(45) || len(granted) >= permissionsMax {
		existing := pick(r, granted...)
		key, end = bytesAt(existing, "key"), bytesAt(existing, "range_end")
	}
	if r.percent(35) || len(granted) >= permissionsMax || grantsTwice(granted, key, end) {
		request := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: key, RangeEnd: end}
		r.change("RoleRevokePermission", request, nil)
		return
	}
	kind := authpb.Permission_Type(min(r.random.Int32N(4), 2))
	r.change("RoleGrantPermission", grant(role, kind, string(key), string(end)), nil)
}

func (r *runner) changeRole() {
	user, role := r.userName(), r.roleName()
	switch choice := r.random.IntN(20); {
	case choice < 8:
		r.change("UserGrantRole", grantRole(user, role), nil)
	case choice < 15:
		r.change("UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}, nil)
	case choice < 16:
		r.change("RoleDelete", &pb.AuthRoleDeleteRequest{Role: role}, nil)
	default:
		r.change("RoleAdd", &pb.AuthRoleAddRequest{Name: role}, nil)
	}
}

// replaceUser adds a deleted user again. Its earlier token must not become valid again.
func (r *runner) replaceUser() {
	user := r.userName()
	login := r.login(user)
	r.deleteUser(user)
	r.addUser(&pb.AuthUserAddRequest{Name: user, Password: pick(r, "one", "pass:wörd ")})
	r.checkLogin(login)
	if user != "" {
		r.administer("UserGrantRole", grantRole(user, pick(r, roleNames...)))
	}
}

func (r *runner) randomPasswordChange() {
	user := pick(r, r.userName(), r.userName(), r.caller.user)
	login, previous := r.login(user), r.accounts.passwords[user]
	r.changePassword(user, pick(r, "one", "two", "one", "two", strings.Repeat("x", 72)))
	r.checkLogin(login)
	r.authenticate(user, previous)
}

// checkLogin uses a login that may have ended.
func (r *runner) checkLogin(login caller) {
	login.user, login.label = "", "an earlier login of "+login.user
	r.callAs(login, "Status", &pb.StatusRequest{})
}

func (r *runner) randomLogin() {
	user := r.userName()
	password := r.accounts.passwords[user]
	r.authenticate(user, pick(r, password, password, "", password[:len(password)/2], "wrong"))
}

// toggleAuth tries to disable authentication. Every token is ignored until it is enabled again.
func (r *runner) toggleAuth() {
	r.disableAuth()
	for range 6 {
		scenario := pick(r, (*runner).randomPut, (*runner).randomRange, (*runner).readUsers,
			(*runner).changeRole, (*runner).changePermission, (*runner).randomLogin)
		r.as(r.randomCaller(), scenario)
	}
	r.administer("UserGrantRole", grantRole("root", "root"))
	r.enableAuth()
	r.as(r.invalidCaller(), (*runner).randomRange)
}
