//! Servers whose data directories are replaced with older copies.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use verify::cluster::{Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);
const ALL: [&str; 3] = ["s1", "s2", "s3"];

fn cluster(servers: u16) -> Cluster {
    cluster_with(servers, "")
}

fn cluster_with(servers: u16, settings: &str) -> Cluster {
    let extra = format!("{settings}[wal]\nsegment = \"8MiB\"\n");
    let mut cluster = Cluster::with(KVCTL, &Settings { servers, extra, ..Settings::default() });
    cluster.start_all();
    set(&cluster, "old");
    cluster.wait_until_level(LIMIT);
    cluster
}

/// Writes the key `key`, and returns the revision.
fn set(cluster: &Cluster, value: &str) -> u64 {
    let run = cluster.kvctl(&["set", "key", value, "-o", "json", "--timeout", "60s"]);
    run.expect_code(0).json()["revision"].as_u64().unwrap()
}

fn get(cluster: &Cluster) -> String {
    cluster.kvctl(&["get", "key", "--timeout", "60s"]).expect_code(0).stdout
}

fn copy_path(cluster: &Cluster, id: &str) -> PathBuf {
    cluster.directory().join(format!("copy-of-{id}"))
}

fn copy(cluster: &Cluster, id: &str) {
    let mut copying = Command::new("cp");
    copying.arg("-r").arg(cluster.server(id).data()).arg(copy_path(cluster, id));
    assert!(copying.status().unwrap().success());
}

/// Stops, copies and starts a server, and waits until all others have seen its new start.
fn copy_while_stopped(cluster: &mut Cluster, id: &str) {
    cluster.server_mut(id).stop();
    copy(cluster, id);
    cluster.start(id);
    for other in cluster.servers().iter().filter(|it| it.id() != id) {
        cluster.wait_until_level(LIMIT);
        cluster.transfer_leadership(other.id());
    }
    cluster.wait_until_level(LIMIT);
}

fn put_back(cluster: &Cluster, id: &str) {
    fs::remove_dir_all(cluster.server(id).data()).unwrap();
    fs::rename(copy_path(cluster, id), cluster.server(id).data()).unwrap();
}

fn wait_for_warning(cluster: &Cluster, id: &str, part: &str) {
    let is_it = |it: &Value| it["kind"] == "rolled-back" && it["text"].to_string().contains(part);
    cluster.server(id).events().wait_for(part, LIMIT, is_it);
}

/// Waits until the server has been promoted, and checks that it then counts in a quorum.
fn expect_rejoin(cluster: &mut Cluster, id: &str) {
    let is_final =
        |it: &Value| it["event"] == "members" && it["story"].to_string().contains("will replace");
    let events = cluster.server(id).events();
    let begun = events.wait_for("its replacement", LIMIT, is_final)["time_ms"].as_u64();
    // The member list may show three voters before the replacement is complete.
    events.wait_for("its promotion", LIMIT, |it| {
        it["event"] == "members" && it["time_ms"].as_u64() >= begun && !is_final(it)
    });
    eventually("three voters", LIMIT, || {
        let list = cluster.kvctl(&["member", "list", "-o", "json"]);
        let list = (list.code == Some(0)).then_some(list.stdout)?;
        (list.matches("\"voter\"").count() == 3 && !list.contains("learner")).then_some(())
    });
    cluster.wait_until_level(LIMIT);
    cluster.server_mut(ALL.iter().find(|it| **it != id).unwrap()).kill();
    assert_eq!(get(cluster), "new\n");
}

#[test]
fn one_server_rejoins_by_itself_also_after_all_were_stopped() {
    let mut cluster = cluster(3);
    copy_while_stopped(&mut cluster, "s3");
    let revision = set(&cluster, "new");
    cluster.kill_all();
    put_back(&cluster, "s3");
    cluster.start_all();
    wait_for_warning(&cluster, "s3", "was rolled back");
    expect_rejoin(&mut cluster, "s3");
    assert_eq!(set(&cluster, "newer"), revision + 1);
}

#[test]
fn a_copy_of_a_running_server_helps_no_leader_that_lacks_a_write() {
    let mut cluster = cluster(3);
    cluster.transfer_leadership("s1");
    cluster.wait_until_level(LIMIT);
    cluster.server("s3").pause();
    copy(&cluster, "s3");
    cluster.server("s3").resume();
    // Only the term shows this rollback, and only s2 has heard s3 in that term.
    cluster.transfer_leadership("s2");
    set(&cluster, "new");
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s3").kill();
    cluster.server_mut("s1").kill();
    put_back(&cluster, "s3");
    cluster.start("s3");
    wait_for_warning(&cluster, "s3", "was rolled back");
    let run = cluster.kvctl(&["set", "other", "1", "--timeout", "2s"]);
    assert_ne!(run.code, Some(0), "s3 counts in no quorum");
    cluster.start("s1");
    expect_rejoin(&mut cluster, "s3");
}

#[test]
fn a_report_that_an_earlier_release_has_stored_is_acted_on() {
    let mut cluster = cluster(3);
    cluster.server_mut("s3").stop();
    set(&cluster, "new");
    let report = cluster.server("s3").data().join("accused");
    fs::write(&report, "accused, version 1\nterm 2\ns1 s3 was rolled back\n").unwrap();
    cluster.start("s3");
    expect_rejoin(&mut cluster, "s3");
    assert!(!report.exists());
}

#[test]
fn a_cluster_returns_from_copies_of_all_disks_with_higher_revisions_and_terms() {
    let mut cluster = cluster(3);
    copy_while_stopped(&mut cluster, "s1");
    copy_while_stopped(&mut cluster, "s2");
    let kept = set(&cluster, "newest copy");
    cluster.wait_until_level(LIMIT);
    copy_while_stopped(&mut cluster, "s3");
    let lost = (0..20).map(|_| set(&cluster, "lost")).max().unwrap();
    let term = |it: &Cluster| eventually("a term", LIMIT, || it.status()?["term"].as_u64());
    let lost_term = term(&cluster);
    cluster.kill_all();
    ALL.iter().for_each(|id| put_back(&cluster, id));

    cluster.start("s1");
    cluster.start("s3");
    wait_for_warning(&cluster, "s1", "was rolled back");
    let run = cluster.kvctl(&["set", "other", "1", "--timeout", "2s"]);
    assert_ne!(run.code, Some(0), "the missing server may have the newest copy");
    cluster.start("s2");
    assert_eq!(get(&cluster), "newest copy\n");
    wait_for_warning(&cluster, &cluster.leader(), "may be lost");
    let first = set(&cluster, "after");
    assert!(first > lost + 1000 && term(&cluster) > lost_term, "{first} after {lost}");
    let run = cluster.kvctl(&["get", "key", "--rev", &(kept + 1).to_string()]);
    assert!(run.stderr.contains("compacted"), "{}", run.stderr);

    // The state survives a snapshot and a restart, and a majority suffices again.
    let saved = cluster.directory().join("saved");
    cluster.kvctl(&["snapshot", "save", saved.to_str().unwrap()]).expect_code(0);
    cluster.kvctl(&["snapshot", "show", saved.to_str().unwrap()]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    cluster.start("s1");
    cluster.start("s2");
    assert_eq!(set(&cluster, "restarted"), first + 1);
}

#[test]
fn revisions_also_jump_if_a_member_moves_after_the_rollback() {
    let mut cluster = cluster(3);
    ALL.iter().for_each(|id| copy_while_stopped(&mut cluster, id));
    let lost = set(&cluster, "lost");
    cluster.kill_all();
    ALL.iter().for_each(|id| put_back(&cluster, id));
    for id in ["s1", "s2"] {
        cluster.start("s3");
        cluster.start(id);
        wait_for_warning(&cluster, id, "was rolled back");
        cluster.kill_all();
    }
    cluster.relocate(&["s3"]);
    cluster.start_all();
    assert!(set(&cluster, "after") > lost + 1000);
}

#[test]
fn servers_that_were_rolled_back_and_have_moved_wait_for_an_operator() {
    let mut cluster = cluster(3);
    ["s1", "s2"].iter().for_each(|id| copy_while_stopped(&mut cluster, id));
    cluster.server_mut("s3").stop();
    set(&cluster, "lost");
    cluster.kill_all();
    ["s1", "s2"].iter().for_each(|id| put_back(&cluster, id));
    cluster.relocate(&ALL);
    cluster.start_all();
    cluster.server("s3").events().wait_for("the cause", LIMIT, |it| {
        it["text"].to_string().contains("later data directories of s1, s2")
    });
    assert_ne!(cluster.kvctl(&["set", "key", "new", "--timeout", "2s"]).code, Some(0));
}

#[test]
fn a_copy_from_when_a_server_was_the_only_voter_stops_leading() {
    let mut cluster = cluster(3);
    cluster.transfer_leadership("s1");
    let change = |cluster: &Cluster, verb, id| {
        cluster.kvctl(&["member", verb, id, "--yes", "--timeout", "60s"]).expect_code(0);
    };
    for id in ["s2", "s3"] {
        change(&cluster, "remove", id);
        cluster.server_mut(id).kill();
        cluster.server(id).wipe();
    }
    cluster.server_mut("s1").stop();
    copy(&cluster, "s1");
    cluster.start_all();
    cluster.kvctl(&["member", "sync", "--timeout", "60s"]).expect_code(0);
    set(&cluster, "new");
    cluster.wait_until_level(LIMIT);
    cluster.transfer_leadership("s2");
    cluster.server_mut("s1").kill();
    put_back(&cluster, "s1");
    cluster.start("s1");
    wait_for_warning(&cluster, "s1", "was rolled back");
    let address = cluster.server("s1").address();
    assert_ne!(cluster.kvctl_at(address, &["get", "key", "--timeout", "2s"]).stdout, "old\n");
}

#[test]
fn one_of_two_servers_is_rolled_back_and_no_write_is_lost() {
    let mut cluster = cluster(2);
    copy_while_stopped(&mut cluster, "s2");
    set(&cluster, "new");
    cluster.server_mut("s2").kill();
    put_back(&cluster, "s2");
    cluster.start("s2");
    wait_for_warning(&cluster, "s2", "was rolled back");
    assert_eq!(get(&cluster), "new\n");
}

#[test]
fn an_intact_server_keeps_the_writes_that_copies_of_running_servers_lack() {
    expect_that_s3_keeps_its_writes(fork_without_s3(cluster(3), &[]));
}

#[test]
fn an_intact_server_is_not_merged_into_a_fork_that_has_used_its_term_again() {
    let mut cluster = fork_without_s3(cluster(3), &["s1"]);
    for number in 0..5 {
        cluster.kvctl(&["set", "later", &number.to_string(), "--timeout", "60s"]).expect_code(0);
    }
    let term = |it: &Cluster| eventually("a term", LIMIT, || it.status()?["term"].as_u64());
    let before = term(&cluster);
    cluster.start("s3");
    eventually("the report of health", LIMIT, || {
        let health = cluster.kvctl(&["health"]);
        (health.code != Some(0) && health.stdout.contains("forked")).then_some(())
    });
    assert_eq!(term(&cluster), before, "s3 has disrupted the others");
    cluster.server_mut("s3").stop();
    let cluster = expect_that_s3_keeps_its_writes(cluster);
    let keys = ["get", "--prefix", "", "--keys-only"];
    assert_eq!(cluster.kvctl_at(cluster.server("s3").address(), &keys).stdout, "key\n");
}

#[test]
fn a_snapshot_is_also_refused_if_it_has_the_same_term_at_those_writes() {
    expect_that_s3_refuses_a_snapshot(&["s1"]);
}

#[test]
fn an_intact_server_refuses_a_snapshot_that_lacks_its_writes() {
    expect_that_s3_refuses_a_snapshot(&[]);
}

#[test]
fn a_snapshot_is_also_refused_if_its_log_has_an_earlier_term_at_those_writes() {
    expect_that_s3_refuses_a_snapshot(&["s1", "s3"]);
}

fn expect_that_s3_refuses_a_snapshot(lost_leaders: &[&str]) {
    let cluster = cluster_with(3, "[raft]\nsnapshot_every = \"64KiB\"\n");
    let mut cluster = fork_without_s3(cluster, lost_leaders);
    let large = "x".repeat(16_000);
    let has_compacted = |cluster: &Cluster, id| {
        let lines = cluster.server(id).events().lines();
        let mut events = lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.any(|it| it["event"] == "snapshot" && it["log_from"].as_u64() > Some(20))
    };
    eventually("the compaction of both logs", LIMIT, || {
        cluster.kvctl(&["set", "large", &large, "--timeout", "60s"]).expect_code(0);
        (has_compacted(&cluster, "s1") && has_compacted(&cluster, "s2")).then_some(())
    });
    // Their terms must pass that of s3, which would otherwise see the rollback in their handshake.
    for _ in 0..=lost_leaders.len() {
        cluster.kill_all();
        cluster.start("s1");
        cluster.start("s2");
        assert_eq!(get(&cluster), "old\n");
    }
    expect_that_s3_keeps_its_writes(cluster);
}

/// Leaves s3 stopped with a write that s1 and s2 have lost, as well as the terms of `lost_leaders`.
fn fork_without_s3(mut cluster: Cluster, lost_leaders: &[&str]) -> Cluster {
    cluster.transfer_leadership("s3");
    cluster.wait_until_level(LIMIT);
    for id in ["s1", "s2"] {
        cluster.server(id).pause();
        copy(&cluster, id);
        cluster.server(id).resume();
    }
    for id in lost_leaders {
        cluster.transfer_leadership(id);
    }
    set(&cluster, "new");
    cluster.server_mut("s1").kill();
    cluster.server_mut("s2").kill();
    cluster.server_mut("s3").stop();
    for id in ["s1", "s2"] {
        put_back(&cluster, id);
        cluster.start(id);
    }
    assert_eq!(get(&cluster), "old\n");
    cluster
}

/// Returns the cluster after s3 was recovered.
fn expect_that_s3_keeps_its_writes(mut cluster: Cluster) -> Cluster {
    let address = cluster.server("s3").address();
    for _ in 0..2 {
        cluster.start("s3");
        eventually("the report", LIMIT, || {
            let status = cluster.kvctl_at(address, &["status"]);
            status.stderr.contains("lacks writes that this server has committed").then_some(())
        });
        assert_eq!(get(&cluster), "old\n");
        cluster.server_mut("s3").stop();
    }
    cluster.kill_all();
    let data = cluster.server("s3").data();
    let recover = ["recover", "--data", data.to_str().unwrap(), "--cluster", "test", "--yes"];
    cluster.kvctl(&recover).expect_code(0);
    cluster.start("s3");
    assert_eq!(cluster.kvctl_at(address, &["get", "key", "--timeout", "60s"]).stdout, "new\n");
    cluster
}
