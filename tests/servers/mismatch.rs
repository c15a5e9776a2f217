//! Members compare their data. One of them has a value that was altered with valid checksums.

use std::fs;
use std::net::TcpStream;

use serde_json::json;
use verify::cluster::{Cluster, eventually};
use wal::{Append, Entry, Options, RealDisk, Wal};

use crate::http_cluster::{Gateway, LIMIT, base64, started};

const DIFFERS: &str = "its data differs from that of other members";
const IDS: [&str; 3] = ["s1", "s2", "s3"];

/// Returns a running cluster, and the member whose value is altered.
fn with_altered_follower(settings: &str) -> (Cluster, String) {
    let (mut cluster, altered) = stopped_and_altered(started(3, ""), settings);
    cluster.start_all();
    (cluster, altered)
}

/// Returns a cluster in which the first two members disagree, and the third is down. The first one
/// has the altered value.
fn in_dispute(cluster: Cluster) -> (Cluster, [String; 3]) {
    let (mut cluster, altered) = stopped_and_altered(cluster, "");
    let others = Vec::from_iter(IDS.into_iter().filter(|id| *id != altered));
    let sides = [altered.as_str(), others[0]];
    sides.iter().for_each(|id| cluster.start(id));
    sides.iter().for_each(|id| wait_for_metric(&cluster, id, "kvctl_state_mismatch", |it| it == 1));
    let ids = [sides[0], sides[1], others[1]].map(str::to_owned);
    (cluster, ids)
}

/// It is too short to be compressed in the log.
fn original() -> String {
    "x".repeat(100)
}

fn stopped_and_altered(mut cluster: Cluster, settings: &str) -> (Cluster, String) {
    let (original, altered) = (original(), "x".repeat(99) + "y");
    cluster.kvctl(&["set", "key", &original]).expect_code(0);
    let follower = cluster.follower();
    for id in IDS {
        cluster.wait_until_caught_up(id, LIMIT);
        wait_for_metric(&cluster, id, "kvctl_state_compared_index", |index| index > 0);
        wait_for_metric(&cluster, id, "kvctl_state_mismatch", |it| it == 0);
    }
    cluster.servers().iter().for_each(|server| server.terminate());
    IDS.iter().for_each(|id| assert!(cluster.server_mut(id).wait().success()));

    let disk = RealDisk::open(cluster.server(&follower).data().join("log")).unwrap();
    let (mut log, _) = Wal::open_or_create(disk, Options::default()).unwrap();
    let alter = |entry: &Entry| {
        let mut payload = entry.payload().to_vec();
        if let Some(at) = payload.windows(100).position(|it| it == original.as_bytes()) {
            payload[at..at + 100].copy_from_slice(altered.as_bytes());
        }
        Entry::new(entry.index, entry.term, entry.tag, payload)
    };
    let entries: Vec<Entry> =
        log.read(2, log.last().index, u64::MAX).unwrap().iter().map(alter).collect();
    let _ = log.stage(Append { truncate_after: Some(1), entries, ..Append::default() }).unwrap();
    let _ = log.commit().unwrap();
    log.close().unwrap();

    let config = fs::read_to_string(cluster.config()).unwrap();
    fs::write(cluster.config(), config.replace("[node]\n", &format!("[node]\n{settings}\n")))
        .unwrap();
    (cluster, follower)
}

/// Checks that a member passes on nothing from its store, and that it is alive but not ready.
fn assert_refuses(cluster: &Cluster, id: &str) {
    let (server, key) = (Gateway::of(cluster.server(id)), base64("key"));
    let requests = [
        ("/v3/kv/range", json!({ "key": key })),
        ("/v3/kv/range", json!({ "key": key, "serializable": true })),
        ("/v3/kv/put", json!({ "key": key, "prev_kv": true, "ignore_value": true })),
        ("/v3/watch", json!({ "create_request": { "key": key, "start_revision": 1 } })),
        ("/v3/maintenance/snapshot", json!({})),
    ];
    for (path, request) in requests {
        let (_, text) = server.send("POST", path, "", &request.to_string()).finish();
        assert!(text.contains(DIFFERS) && text.contains("14"), "{path}: {text}");
    }
    for path in ["/v1/kv/key", "/readyz", "/health", "/health?serializable=true"] {
        assert_eq!(server.get(path).0, 503, "{path}");
    }
    assert_eq!(server.get("/livez").0, 200);
    let file = cluster.directory().join("saved").display().to_string();
    for command in [&["get", "key", "--stale"][..], &["snapshot", "save", &file, "--stale"]] {
        let arguments = [command, &["--no-redirect", "--timeout", "2s"]].concat();
        let run = cluster.kvctl_at(cluster.server(id).address(), &arguments);
        assert!(run.code != Some(0) && run.stderr.contains(DIFFERS), "{run:?}");
    }
}

fn wait_for_original_value(cluster: &Cluster, id: &str) {
    eventually(&format!("the value on {id}"), LIMIT, || {
        let address = cluster.server(id).address().to_string();
        let run = cluster.kvctl(&["-e", &address, "--no-redirect", "get", "key", "--stale"]);
        (run.code == Some(0)).then(|| assert_eq!(run.stdout.trim_end(), original()))
    });
}

fn wait_for_metric(cluster: &Cluster, id: &str, name: &str, holds: impl Fn(u64) -> bool) {
    eventually(&format!("the metric {name} of {id}"), LIMIT, || {
        let server = Gateway::of(cluster.server(id));
        TcpStream::connect(server.address).ok()?;
        let (_, text) = server.get("/metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.filter(|value| holds(*value))
    });
}

#[test]
fn the_altered_member_refuses_clients_until_it_is_replaced() {
    let (mut cluster, altered) = with_altered_follower("");
    wait_for_metric(&cluster, &altered, "kvctl_state_mismatch", |it| it == 1);
    let problems = eventually("the only problem", LIMIT, || {
        let health = cluster.kvctl(&["health", "-o", "json"]).json();
        health["problems"].as_array().filter(|it| it.len() == 1).cloned()
    });
    assert_eq!([&problems[0]["server"], &problems[0]["kind"]], [&altered, "mismatch"]);
    cluster.kvctl(&["set", "other", "1"]).expect_code(0);
    assert_refuses(&cluster, &altered);
    eventually("another leader", LIMIT, || (cluster.leader() != altered).then_some(()));
    assert_eq!(cluster.kvctl(&["get", "key"]).expect_code(0).stdout.trim_end(), original());

    // Without the others, only the data directory can remind it.
    cluster.kill_all();
    let data = cluster.server(&altered).data().display().to_string();
    let save = format!("kvctl snapshot save copy --data {data}");
    cluster.sh(&save).expect_text(10, "--allow-mismatch");
    cluster.sh(&format!("kvctl recover --data {data} --yes")).expect_text(10, "may be wrong");
    cluster.sh(&format!("{save} --allow-mismatch && kvctl snapshot show copy")).expect_output("xy");
    cluster.start(&altered);
    wait_for_metric(&cluster, &altered, "kvctl_state_mismatch", |it| it == 1);
    let others = IDS.into_iter().filter(|id| *id != altered);
    others.clone().for_each(|id| cluster.start(id));
    others.for_each(|id| Gateway::of(cluster.server(id)).wait_until_healthy());
    assert_refuses(&cluster, &altered);

    cluster.server_mut(&altered).kill();
    cluster.server(&altered).wipe();
    cluster.start(&altered);
    cluster.sh(&format!("kvctl member replace {altered} --timeout 60s")).expect_code(0);
    wait_for_metric(&cluster, &altered, "kvctl_state_compared_index", |index| index > 0);
    eventually("health", LIMIT, || (cluster.kvctl(&["health"]).code == Some(0)).then_some(()));
}

#[test]
fn the_leader_stops_writes_if_it_is_to_raise_an_alarm() {
    let (cluster, _) = with_altered_follower("alarm_on_mismatch = true");
    eventually("a refused write", LIMIT, || {
        cluster.kvctl(&["set", "other", "1"]).stderr.contains("alarm CORRUPT").then_some(())
    });
}

#[test]
fn only_the_altered_member_exits_after_its_start() {
    let (mut cluster, altered) = with_altered_follower("exit_on_initial_mismatch = true");
    cluster
        .server(&altered)
        .events()
        .wait_for("the warning", LIMIT, |event| event["kind"] == "state-mismatch");
    assert_eq!(cluster.server_mut(&altered).wait().code(), Some(10));
    cluster.kvctl(&["set", "other", "1"]).expect_code(0);
}

#[test]
fn a_mismatch_without_a_majority_is_reported_however_often_members_compare() {
    let (mut cluster, altered) = stopped_and_altered(started(3, ""), "compare_every = \"1s\"");
    let other = IDS.into_iter().find(|id| *id != altered).unwrap();
    [&altered, other].into_iter().for_each(|id| cluster.start(id));
    wait_for_metric(&cluster, other, "kvctl_state_mismatch", |it| it == 1);
}

#[test]
fn both_sides_of_a_dispute_refuse_until_the_third_voter_decides() {
    let (mut cluster, [altered, intact, third]) = in_dispute(started(3, ""));
    [&altered, &intact].into_iter().for_each(|id| assert_refuses(&cluster, id));
    cluster.sh("kvctl get key --timeout 3s").expect_text(7, DIFFERS);
    let health = cluster.sh("kvctl health").expect_code(17).stdout;
    assert!(health.contains("has data that differs"), "{health}");
    cluster.sh(&format!("kvctl member replace {third} s4")).expect_text(6, "cannot add a member");
    cluster.start(&third);
    wait_for_original_value(&cluster, &intact);
    cluster.server(&intact).events().wait_for_event("mismatch-resolved", LIMIT);
    assert_refuses(&cluster, &altered);
}

#[test]
fn an_outvoted_member_does_not_dispute_a_right_one() {
    let (mut cluster, altered) = with_altered_follower("compare_every = \"1s\"");
    wait_for_metric(&cluster, &altered, "kvctl_state_mismatch", |it| it == 1);
    let others = Vec::from_iter(IDS.into_iter().filter(|id| *id != altered));
    wait_for_original_value(&cluster, others[1]);
    cluster.server_mut(others[0]).kill();
    // Each round needs a comparison that has begun after the previous one was judged.
    for _ in 0..3 {
        cluster.kvctl(&["set", "other", "1"]).expect_code(0);
        let applied =
            Gateway::of(cluster.server(others[1])).call("/v3/maintenance/status", &json!({}));
        let index: u64 = applied["raftIndex"].as_str().unwrap().parse().unwrap();
        wait_for_metric(&cluster, &altered, "kvctl_state_compared_index", |it| it >= index);
    }
    wait_for_original_value(&cluster, others[1]);
}

#[test]
fn a_change_of_address_decides_no_dispute() {
    let (mut cluster, [altered, intact, third]) = in_dispute(started(3, ""));
    cluster.server_mut(&intact).stop();
    cluster.relocate(&[&intact]);
    cluster.start(&intact);
    cluster.start(&third);
    wait_for_original_value(&cluster, &intact);
    let lines = cluster.server(&altered).events().lines();
    assert!(!lines.iter().any(|line| line.contains("mismatch-resolved")), "{lines:?}");
    assert_refuses(&cluster, &altered);
}

#[test]
fn an_operator_who_must_log_in_can_choose_a_side() {
    let mut cluster = started(3, "");
    let setup =
        "kvctl user add root:secret && kvctl user grant-role root root && kvctl auth enable";
    cluster.sh(setup).expect_code(0);
    cluster.set_variable("KVCTL_USER", "root:secret");
    let (mut cluster, [altered, intact, _]) = in_dispute(cluster);
    let new = cluster.start_joining();
    cluster.kvctl(&["member", "replace", &altered, &new, "--timeout", "60s"]).expect_code(0);
    [&intact, &new].into_iter().for_each(|id| wait_for_original_value(&cluster, id));
}
