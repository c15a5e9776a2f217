//! Every call of etcd's API, as every caller.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::permissions::calls::{CALLS, Client, Protocol, describe, outcome};
use crate::permissions::fixture::{Fixture, LEASE, base64, key, range, with};
use crate::permissions::rules::Need::{
    NoInvalidLogin, Nothing, Read, ReadWrite, ReaderItself, Root, User, Write,
};
use crate::permissions::rules::Span::{Narrow, Wide};
use crate::permissions::rules::{Rule, USERS, Who};

type Case = (&'static str, Value, Rule);

/// The requests that exist only within another request.
const INNER_REQUESTS: [&str; 3] =
    ["WatchCreateRequest", "WatchCancelRequest", "WatchProgressRequest"];

fn cases() -> Vec<Case> {
    [key_cases(), lease_cases(), queue_cases(), cluster_cases(), auth_cases()].concat()
}

fn key_cases() -> Vec<Case> {
    let (one, all, keys) = (|| key("k/a"), || range("k/", "k0"), Fixture::put_keys);
    let previous = |request| with(request, "prev_kv", true);
    let txn = |kind: &str, request| json!({ "success": [{ kind: request }] });
    let watch = |keys| json!({ "create_request": keys });
    vec![
        ("KV/Range", one(), Read(Narrow).into()),
        ("KV/Range", all(), Read(Wide).into()),
        ("KV/Range", with(all(), "serializable", true), Read(Wide).into()),
        ("KV/Range", with(all(), "count_only", true), Read(Wide).into()),
        ("KV/Range", range("k/a", "\0"), Root.into()),
        ("KV/RangeStream", all(), Read(Wide).into()),
        ("KV/Put", one(), Write(Narrow).into()),
        ("KV/Put", previous(one()), ReadWrite(Narrow).into()),
        ("KV/Put", with(one(), "lease", LEASE), Write(Wide).after(keys)),
        ("KV/DeleteRange", one(), Write(Narrow).after(keys)),
        ("KV/DeleteRange", all(), Write(Wide).after(keys)),
        ("KV/DeleteRange", previous(all()), ReadWrite(Wide).after(keys)),
        ("KV/Txn", json!({}), User.into()),
        ("KV/Txn", json!({ "compare": [all()] }), Read(Wide).into()),
        ("KV/Txn", txn("request_range", all()), Read(Wide).into()),
        ("KV/Txn", txn("request_put", one()), Write(Narrow).into()),
        ("KV/Txn", with(txn("request_put", one()), "compare", [one()]), ReadWrite(Narrow).into()),
        ("KV/Compact", json!({ "revision": -1 }), Root.failing("compacted")),
        ("KV/Compact", json!({ "revision": 1_u64 << 40 }), Root.failing("future revision")),
        ("Watch/Watch", watch(one()), Read(Narrow).into()),
        ("Watch/Watch", watch(all()), Read(Wide).into()),
        ("Watch/Watch", watch(range("x", "w")), Root.failing("range is empty")),
    ]
}

fn lease_cases() -> Vec<Case> {
    let (lease, keys) = (|| json!({ "ID": LEASE }), Fixture::put_keys);
    let revoked: fn(&Fixture) = |it| it.ensure("Lease/LeaseRevoke", json!({ "ID": 8 }));
    vec![
        ("Lease/LeaseGrant", json!({ "ID": 8, "TTL": 3600 }), User.after(revoked)),
        ("Lease/LeaseGrant", json!({ "TTL": 1_u64 << 40 }), User.failing("too large")),
        ("Lease/LeaseRevoke", lease(), Write(Wide).after(keys)),
        ("Lease/LeaseRevoke", json!({}), User.failing("not found")),
        ("Lease/LeaseKeepAlive", lease(), Write(Wide).after(keys)),
        ("Lease/LeaseKeepAlive", json!({}), User.into()),
        ("Lease/LeaseTimeToLive", lease(), User.into()),
        ("Lease/LeaseTimeToLive", with(lease(), "keys", true), Read(Wide).into()),
        ("Lease/LeaseLeases", json!({}), Read(Wide).into()),
    ]
}

fn queue_cases() -> Vec<Case> {
    let (name, keys) = (|| json!({ "name": base64("k/a") }), Fixture::put_keys);
    let empty: fn(&Fixture) = |it| {
        it.put_keys();
        it.ensure("Lease/LeaseGrant", json!({ "ID": 8, "TTL": 3600 }));
    };
    let elected: fn(&Fixture) = |it| drop(it.admin("KV/Put", key("k/a/1")));
    // A create revision of 0 matches while the key does not exist.
    let leader = || json!({ "leader": with(key("k/a/2"), "lease", 8) });
    vec![
        ("Lock/Lock", with(name(), "lease", 8), ReadWrite(Narrow).after(empty)),
        ("Lock/Unlock", key("k/a"), Write(Narrow).after(keys)),
        ("Election/Campaign", with(name(), "lease", 8), ReadWrite(Narrow).after(empty)),
        ("Election/Proclaim", leader(), ReadWrite(Narrow).after(empty)),
        ("Election/Resign", leader(), ReadWrite(Narrow).into()),
        ("Election/Leader", name(), Read(Narrow).after(elected)),
        ("Election/Observe", name(), Read(Narrow).after(elected)),
    ]
}

fn cluster_cases() -> Vec<Case> {
    let plain = |method, rule| (method, json!({}), rule);
    vec![
        plain("Cluster/MemberList", User.into()),
        ("Cluster/MemberList", json!({ "linearizable": true }), User.into()),
        plain("Cluster/MemberAdd", Root.failing("URLs are invalid")),
        plain("Cluster/MemberRemove", Root.failing("member not found")),
        plain("Cluster/MemberUpdate", Root.failing("URLs are invalid")),
        plain("Cluster/MemberPromote", Root.failing("member not found")),
        plain("Maintenance/Status", User.into()),
        plain("Maintenance/Alarm", User.into()),
        ("Maintenance/Alarm", json!({ "action": 1, "alarm": 9 }), Root.failing("alarm type")),
        ("Maintenance/Alarm", json!({ "action": 2, "alarm": 1 }), Root.into()),
        plain("Maintenance/Hash", Root.into()),
        plain("Maintenance/HashKV", Root.into()),
        plain("Maintenance/Defragment", Root.into()),
        plain("Maintenance/Downgrade", Root.failing("feature level")),
        plain("Maintenance/MoveLeader", Root.failing("leader")),
        plain("Maintenance/Snapshot", Root.into()),
        plain("Health/Check", Nothing.into()),
        plain("Health/List", Nothing.into()),
        plain("Health/Watch", Nothing.into()),
    ]
}

/// Adds the user and the role `target`, with a permission on `t`.
pub(crate) fn add_target(it: &Fixture) {
    it.ensure("Auth/UserAdd", json!({ "name": "target", "options": { "no_password": true } }));
    it.ensure("Auth/RoleAdd", json!({ "name": "target" }));
    it.admin("Auth/UserGrantRole", json!({ "user": "target", "role": "target" }));
    it.admin("Auth/RoleGrantPermission", json!({ "name": "target", "perm": key("t") }));
}

pub(crate) fn delete_target(it: &Fixture) {
    it.ensure("Auth/UserDelete", json!({ "name": "target" }));
    it.ensure("Auth/RoleDelete", json!({ "role": "target" }));
}

fn auth_cases() -> Vec<Case> {
    let (name, role) = (|| json!({ "name": "target" }), || json!({ "role": "target" }));
    let (present, absent) = (Root.after(add_target), Root.after(delete_target));
    vec![
        ("Auth/Authenticate", json!({ "name": "reader", "password": "reader" }), Nothing.into()),
        ("Auth/AuthStatus", json!({}), NoInvalidLogin.into()),
        ("Auth/UserGet", json!({ "name": "reader" }), ReaderItself.into()),
        ("Auth/UserGet", json!({ "name": "missing" }), Root.failing("not found")),
        ("Auth/RoleGet", json!({ "role": "reader" }), ReaderItself.into()),
        ("Auth/UserList", json!({}), Root.into()),
        ("Auth/RoleList", json!({}), Root.into()),
        ("Auth/UserAdd", with(name(), "options", json!({ "no_password": true })), absent),
        ("Auth/RoleAdd", name(), absent),
        ("Auth/UserChangePassword", with(name(), "password", "new"), present),
        ("Auth/UserChangePassword", name(), present),
        ("Auth/UserGrantRole", json!({ "user": "target", "role": "root" }), present),
        ("Auth/UserRevokeRole", with(name(), "role", "target"), present),
        ("Auth/RoleGrantPermission", with(name(), "perm", key("u")), present),
        ("Auth/RoleGrantPermission", name(), Root.failing("permission not given")),
        ("Auth/RoleRevokePermission", with(key("t"), "role", "target"), present),
        ("Auth/UserDelete", name(), present),
        ("Auth/RoleDelete", role(), present),
        ("Auth/AuthEnable", json!({}), Root.into()),
        // It ends all tokens, so it comes last.
        ("Auth/AuthDisable", json!({}), Root.into()),
    ]
}

pub(crate) fn every_call_and_request_type_has_a_case(_: &mut Fixture) {
    let covered: Vec<_> = cases().iter().map(|(method, ..)| describe(method)).collect();
    let methods: BTreeSet<_> = covered.iter().map(|call| call.method).collect();
    assert_eq!(methods, CALLS.iter().map(|call| call.method).collect());
    for message in CALLS[0].request.parent_pool().all_messages() {
        let name = message.name();
        let is_covered = covered.iter().any(|call| call.request == message);
        assert!(
            is_covered || !name.ends_with("Request") || INNER_REQUESTS.contains(&name),
            "{name}"
        );
    }
}

fn check_all(fixture: &Fixture, id: &str, callers: &[Who], protocols: fn(&str) -> Vec<Protocol>) {
    let clients: BTreeMap<Who, Client> =
        callers.iter().map(|who| (*who, Client::of(fixture, id, *who))).collect();
    let mut mismatches = Vec::new();
    for (method, request, rule) in cases() {
        for protocol in protocols(method) {
            let send = |who| outcome(clients[&who].call(fixture, protocol, method, &request));
            let found = rule.check(fixture, callers, send).into_iter();
            mismatches.extend(found.map(|it| format!("{protocol:?} {method} {request}: {it}")));
        }
    }
    fixture.enable_auth();
    assert!(mismatches.is_empty(), "on {id}:\n{}", mismatches.join("\n"));
}

pub(crate) fn grpc_allows_exactly_the_permitted_callers(fixture: &mut Fixture) {
    let callers = [[Who::Anonymous, Who::Invalid, Who::Stranger].as_slice(), &USERS].concat();
    check_all(fixture, fixture.leader_and_follower().1, &callers, |_| vec![Protocol::Grpc]);
}

/// The gateway has the same handlers, so it runs on the leader, and gRPC on a follower.
pub(crate) fn the_gateway_allows_exactly_the_permitted_callers(fixture: &mut Fixture) {
    let callers = [[Who::Anonymous, Who::Invalid].as_slice(), &USERS].concat();
    let paths =
        |method: &str| describe(method).paths.iter().map(|it| Protocol::Gateway(it)).collect();
    check_all(fixture, fixture.leader_and_follower().0, &callers, paths);
}

pub(crate) fn the_plain_paths_are_public_and_name_no_member(fixture: &mut Fixture) {
    for who in [[Who::Anonymous, Who::Invalid, Who::Stranger].as_slice(), &USERS].concat() {
        let client = Client::of(fixture, "s2", who);
        for path in ["/version", "/health", "/health?serializable=true", "/metrics"] {
            let (status, body) = client.get(fixture, path);
            assert!(status == 200 && !body.contains("127."), "{who:?} {path}: {status} {body}");
        }
        assert_eq!(client.get(fixture, "/debug/vars").0, 404);
    }
}
