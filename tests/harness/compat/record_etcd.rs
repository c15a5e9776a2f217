//! The fixtures of feature level 3: auth, the commands of etcd's API, and its backups. Each
//! function writes one directory and returns the steps that check it.
//!
//! As in [`record_features`](super::record_features), most write before a snapshot and after it.
//! No fixture depends on the date: none has a certificate, and the tokens are those of a release
//! without a default `token_ttl`.

use std::fs;
use std::net::SocketAddrV4;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::record_features::{force_snapshot, ok};
use super::replay::{join, look, post};
use crate::cluster::{Cluster, clean_command, run};
use crate::http::{Gateway, LIMIT, base64};

pub(super) const SIDES: [&str; 2] = ["before", "after"];
pub(super) const ROOT: &str = "root:toor";

pub(super) fn start_with_http(cluster: &mut Cluster) {
    cluster.add_http_address("s1");
    cluster.start("s1");
}

fn ok_all(cluster: &Cluster, lines: &str) {
    lines.lines().for_each(|line| drop(ok(cluster, line)));
}

/// Makes a call that must succeed.
fn call(cluster: &Cluster, name: &str, request: &Value) -> Value {
    let (status, body) = post(cluster, "-", name, &request.to_string());
    assert_eq!(status, 200, "{name}: {body}");
    serde_json::from_str(&body).expect("the response is JSON")
}

fn log_in(cluster: &Cluster, name: &str, password: &str) -> String {
    let login = call(cluster, "auth/authenticate", &json!({ "name": name, "password": password }));
    login["token"].as_str().expect("a login returns a token").to_owned()
}

/// The step that reads a key with a token.
fn read_with(token: &str, key: &str) -> String {
    format!("post {token} kv/range {}\n", json!({ "key": base64(key) }))
}

pub(super) fn enable_auth(cluster: &mut Cluster) {
    ok_all(cluster, &format!("user add {ROOT}\nuser grant-role root root\nauth enable"));
    cluster.set_variable("KVCTL_USER", ROOT);
}

/// Every change of users and roles, valid and invalidated tokens, and sessions that have an owner.
pub(super) fn users(_: &str, cluster: &mut Cluster) -> String {
    start_with_http(cluster);
    enable_auth(cluster);
    let mut checks = String::new();
    for (side, session) in SIDES.into_iter().zip(1..) {
        if side == "after" {
            force_snapshot(cluster);
            ok_all(cluster, "user passwd before-other:new");
        }
        let changes = "role add $\nrole grant-permission $ readwrite --prefix $/\n\
                       role grant-permission $ read --range a b\nrole grant-permission $ write w\n\
                       role grant-permission $ read gone\nrole revoke-permission $ gone\n\
                       user add $:old\nuser grant-role $ $\nuser add $-other:old\n\
                       user add $-certificate --no-password\nuser grant-role $-other $\n\
                       user grant-role $ root\nuser revoke-role $ root\n\
                       role add gone\nuser grant-role $ gone\nrole delete gone\n\
                       user add gone --no-password\nuser delete gone";
        ok_all(cluster, &changes.replace('$', side));
        let invalidated = log_in(cluster, side, "old");
        ok(cluster, &format!("user passwd {side}:new"));
        let (valid, other) = (log_in(cluster, side, "new"), format!("{side}-other"));
        let key = format!("{side}/key");
        let write = format!("set {key} 1 --request 0000000000000007{session}:1");
        ok(cluster, &format!("{write} --user {side}:new"));
        for token in [&valid, &invalidated, &log_in(cluster, &other, "old")] {
            checks += &read_with(token, &key);
        }
        checks += &read_with(&valid, "w");
        checks += &format!(
            "run user get {side} -o json\nrun role get {side} -o json\n\
             run get {key} --user {side}:old\nrun {write} --user {side}:new -o json\n\
             run {write} -o json\n"
        );
    }
    cluster.server_mut("s1").kill();
    format!(
        "{}http s1\nuser {ROOT}\nstart s1\nrun auth status -o json\nrun user list -o json\n\
         run role list -o json\n{}{checks}",
        look("s1"),
        read_with("-", "before/key")
    )
}

/// A transaction with every kind of comparison and step, in blocks of depth 3. Its innermost block
/// takes the `else` branch.
fn nested_txn(side: &str, lease: &Value) -> Value {
    let key = |name: &str| base64(format!("{side}/{name}"));
    let put = |name, value| json!({ "request_put": { "key": key(name), "value": base64(value) } });
    let (first, end) = (key(""), key("~"));
    let innermost = json!({
        "compare": [{ "key": key("a"), "target": "LEASE", "result": "NOT_EQUAL", "lease": lease }],
        "success": [put("wrong", "1")],
        "failure": [{ "request_put": { "key": key("b"), "lease": lease, "ignore_value": true } }],
    });
    let inner = json!({
        "compare": [
            { "key": key("a"), "target": "VERSION", "result": "GREATER", "version": 0 },
            {
                "key": first, "range_end": end,
                "target": "MOD", "result": "LESS", "mod_revision": 99,
            },
            { "key": key("wrong"), "target": "CREATE", "create_revision": 0 },
        ],
        "success": [
            { "request_txn": innermost },
            { "request_put": { "key": key("a"), "value": base64("2"), "ignore_lease": true } },
            { "request_delete_range": { "key": key("c"), "range_end": key("d"), "prev_kv": true } },
        ],
    });
    json!({
        "compare": [{ "key": key("b"), "target": "VALUE", "value": base64("1") }],
        "success": [
            { "request_txn": inner },
            put("d", "1"),
            { "request_range": { "key": first, "range_end": end } },
        ],
    })
}

/// Nested transactions and strict compactions.
pub(super) fn nested(_: &str, cluster: &mut Cluster) -> String {
    start_with_http(cluster);
    let mut retries = String::new();
    // The first compaction removes nothing, so the snapshot needs a record for it.
    for (side, revision) in SIDES.into_iter().zip([1, 3]) {
        if side == "after" {
            force_snapshot(cluster);
        }
        let lease = call(cluster, "lease/grant", &json!({ "TTL": 360_000 }))["ID"].take();
        let put =
            json!({ "key": base64(format!("{side}/a")), "value": base64("1"), "lease": lease });
        call(cluster, "kv/put", &put);
        ok_all(cluster, &format!("set {side}/b 1\nset {side}/c 1"));
        let txn = nested_txn(side, &lease);
        assert_eq!(
            call(cluster, "kv/txn", &txn)["responses"][0]["response_txn"]["succeeded"],
            true
        );
        retries += &format!("post - kv/txn {txn}\n");
        call(cluster, "kv/compaction", &json!({ "revision": revision }));
    }
    cluster.server_mut("s1").kill();
    format!(
        "{}http s1\nstart s1\nrun show -o json\nlines history --prefix before/ -o jsonl\n\
         lines history --prefix after/ -o jsonl\npost - kv/compaction {{\"revision\":3}}\n\
         {retries}kill s1\nstart s1\nrun show -o json\n",
        look("s1")
    )
}

/// Leases with checkpoints, and one whose checkpoint a keep-alive has reset.
pub(super) fn checkpoints(_: &str, cluster: &mut Cluster) -> String {
    const TTL: u64 = 360_000;
    // A server that lost the checkpoints reports too much time for this long after its start.
    const ELAPSED: u64 = 20;
    cluster.start("s1");
    let mut checks = String::new();
    for (side, periods) in SIDES.into_iter().zip([2, 1]) {
        if side == "after" {
            force_snapshot(cluster);
        }
        let grant = format!("lease grant {TTL}s -o value");
        let [idle, renewed] = [(); 2].map(|()| ok(cluster, &grant));
        ok(cluster, &format!("set {side} 1 --lease {idle}"));
        // A leader records checkpoints for the leases that it inherits.
        cluster.server_mut("s1").kill();
        cluster.start("s1");
        thread::sleep(Duration::from_secs(ELAPSED + 5));
        ok(cluster, &format!("lease keep-alive {renewed} --once"));
        // The lower limits allow for any speed of the test.
        checks += &format!("remaining {idle} {} {}\n", TTL / 2, TTL - periods * ELAPSED);
        checks += &format!("remaining {renewed} {} {TTL}\n", TTL / 2);
    }
    cluster.server_mut("s1").kill();
    format!(
        "{}start s1\n{checks}run lease list -o json\nrun show -o json\nkill s1\nstart s1\n{checks}",
        look("s1")
    )
}

/// Open, claimed and cancelled reservations. s2 has claimed one, and s3 does when the test runs.
pub(super) fn reservations(_: &str, cluster: &mut Cluster) -> String {
    start_with_http(cluster);
    let first = cluster.server("s1").address();
    let reserve = |cluster: &Cluster, number: u16, scheme: &str, is_learner: bool| {
        let address = SocketAddrV4::new(*first.ip(), first.port() + number - 1);
        let member =
            json!({ "peerURLs": [format!("{scheme}://{address}")], "isLearner": is_learner });
        call(cluster, "cluster/member/add", &member)["member"]["ID"].take()
    };
    reserve(cluster, 2, "http", false);
    join(cluster);
    reserve(cluster, 3, "http", true);
    let cancelled = reserve(cluster, 4, "http", false);
    force_snapshot(cluster);
    call(cluster, "cluster/member/remove", &json!({ "ID": cancelled }));
    reserve(cluster, 5, "https", false);
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    let list = "post - cluster/member/list {\"linearizable\":true}\n";
    format!("{}http s1\nstart s1 s2\n{list}join s3\n{list}run set after 1 -o json\n", look("s1"))
}

/// A cluster that the release restored from a snapshot of etcd 3.4, and wrote to afterwards.
pub(super) fn converted(_: &str, cluster: &mut Cluster) -> String {
    let snapshot = tidy::repository().join("tests/servers/migration/snapshots/etcd-3.4.db");
    let snapshot = snapshot.to_string_lossy();
    cluster.kvctl(&["snapshot", "restore", &snapshot, "--data", "s1", "--id", "s1"]).expect_code(0);
    cluster.set_variable("KVCTL_USER", ROOT);
    start_with_http(cluster);
    ok(cluster, "set app/a third");
    let token = log_in(cluster, "ana", "secret");
    cluster.server_mut("s1").kill();
    format!(
        "{}http s1\nuser {ROOT}\nstart s1\nrun show -o json\nrun lease list -o json\n\
         run user list -o json\nrun role get reader -o json\n{}{}\
         run get app/a --user ana:secret -o json\nrun get app/a --rev 3\nrun set after 1 -o json\n",
        look("s1"),
        read_with(&token, "app/a"),
        read_with(&token, "large")
    )
}

/// A backup that `etcdctl` saved, from which the program under test restores a cluster.
pub(super) fn etcdctl_backup(_: &str, cluster: &mut Cluster) -> String {
    start_with_http(cluster);
    enable_auth(cluster);
    ok_all(
        cluster,
        "set app/a 1\nset app/a 2\nset app/leased 1 --ttl 100h\nrole add reader\n\
         role grant-permission reader read --prefix app/\nuser add ana:secret\n\
         user grant-role ana reader",
    );
    let token = log_in(cluster, "ana", "secret");
    let mut etcdctl = clean_command("etcdctl");
    etcdctl.current_dir(cluster.directory()).env("ETCDCTL_API", "3");
    let endpoint = Gateway::of(cluster.server("s1")).address.to_string();
    let save = ["--endpoints", &endpoint, "--user", ROOT, "snapshot", "save", "backup.db"];
    run(etcdctl, &save, b"").expect_code(0);
    cluster.server_mut("s1").stop();
    fs::remove_dir_all(cluster.server("s1").data()).expect("it is there");
    // A restore invalidates the token.
    format!(
        "run snapshot verify backup.db -o json\nrun snapshot inspect backup.db -o json\n\
         lines snapshot show backup.db\n\
         run snapshot restore backup.db --data $DIR/s1 --id s1 -o json\n\
         http s1\nuser {ROOT}\nstart s1\nrun show -o json\nrun lease list -o json\n\
         run get app/a --user ana:secret\nrun set app/a 3 --user ana:secret\n{}",
        read_with(&token, "app/a")
    )
}
