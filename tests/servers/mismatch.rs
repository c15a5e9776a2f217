//! Members compare their data. One of them has a value that was altered with valid checksums.

use std::fs;
use std::net::TcpStream;

use verify::cluster::{Cluster, eventually};
use wal::{Append, Entry, Options, RealDisk, Wal};

use crate::http_cluster::{Gateway, LIMIT, started};

/// Returns a cluster whose members agree, and a follower that is stopped and altered.
fn with_altered_follower(settings: &str) -> (Cluster, String) {
    let mut cluster = started(3, "");
    let (original, altered) = ("x".repeat(1000), "x".repeat(999) + "y");
    cluster.kvctl(&["set", "key", &original]).expect_code(0);
    let follower = cluster.follower();
    cluster.wait_until_caught_up(&follower, LIMIT);
    for id in ["s1", "s2", "s3"] {
        wait_for_metric(&cluster, id, "kvctl_state_compared_index", |index| index > 0);
        wait_for_metric(&cluster, id, "kvctl_state_mismatch", |it| it == 0);
    }
    cluster.servers().iter().for_each(|server| server.terminate());
    ["s1", "s2", "s3"].iter().for_each(|id| assert!(cluster.server_mut(id).wait().success()));

    let disk = RealDisk::open(cluster.server(&follower).data().join("log")).unwrap();
    let (mut log, _) = Wal::open_or_create(disk, Options::default()).unwrap();
    let alter = |entry: &Entry| {
        let mut payload = entry.payload().to_vec();
        if let Some(at) = payload.windows(1000).position(|it| it == original.as_bytes()) {
            payload[at..at + 1000].copy_from_slice(altered.as_bytes());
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
    cluster.start_all();
    (cluster, follower)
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
fn the_altered_member_is_reported_until_it_is_replaced() {
    let (mut cluster, altered) = with_altered_follower("");
    wait_for_metric(&cluster, &altered, "kvctl_state_mismatch", |it| it == 1);
    let problems = eventually("the only problem", LIMIT, || {
        let health = cluster.kvctl(&["health", "-o", "json"]).json();
        health["problems"].as_array().filter(|it| it.len() == 1).cloned()
    });
    assert_eq!([&problems[0]["server"], &problems[0]["kind"]], [&altered, "mismatch"]);
    cluster.kvctl(&["set", "other", "1"]).expect_code(0);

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
    let (mut cluster, altered) = with_altered_follower("compare_every = \"1s\"");
    let others = Vec::from_iter(["s1", "s2", "s3"].into_iter().filter(|id| *id != altered));
    cluster.server_mut(others[0]).kill();
    wait_for_metric(&cluster, others[1], "kvctl_state_mismatch", |it| it == 1);
    cluster.start(others[0]);
    wait_for_metric(&cluster, others[1], "kvctl_state_mismatch", |it| it == 0);
    wait_for_metric(&cluster, &altered, "kvctl_state_mismatch", |it| it == 1);
}
