//! Clusters in which some links work in one direction only.

use std::time::Duration;

use verify::cluster::{Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

/// Restarts three servers after `close` has closed some of their dials.
fn restarted_with(close: impl Fn(&Cluster)) -> Cluster {
    let extra = "[wal]\nsegment = \"8MiB\"\n".to_owned();
    let mut cluster = Cluster::behind_proxies(KVCTL, &Settings { extra, ..Settings::default() });
    set(&cluster, "first");
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    close(&cluster);
    cluster.start_all();
    set(&cluster, "second");
    cluster.wait_until_level(LIMIT);
    cluster
}

fn set(cluster: &Cluster, value: &str) {
    cluster.kvctl(&["set", "key", value, "--timeout", "60s"]).expect_code(0);
}

#[test]
fn a_member_with_a_closed_port_serves_and_keeps_the_quorum() {
    let mut cluster = restarted_with(|cluster| cluster.close_port("s3", &["s1", "s2"]));
    eventually("a warning", LIMIT, || {
        cluster.kvctl(&["status"]).stderr.contains("s3 cannot be reached at").then_some(())
    });
    for id in ["s1", "s2"] {
        cluster.server_mut(id).kill();
        set(&cluster, id);
        cluster.start(id);
        cluster.wait_until_level(LIMIT);
    }
}

#[test]
fn a_member_that_restarts_behind_a_closed_port_counts_while_another_is_down() {
    let mut cluster = restarted_with(|cluster| cluster.close_port("s3", &["s1", "s2"]));
    cluster.server_mut("s1").kill();
    cluster.server_mut("s3").kill();
    cluster.start("s3");
    set(&cluster, "without s1");
}

#[test]
fn a_port_that_was_closed_once_does_not_keep_a_lost_member_from_returning() {
    let mut cluster = restarted_with(|cluster| cluster.close_port("s3", &["s1", "s2"]));
    crate::healing::expect_return(&mut cluster, "s1", |cluster| {
        cluster.server_mut("s3").stop();
        cluster.close_port("s3", &[]);
        cluster.server("s1").wipe();
        cluster.start("s3");
    });
    assert_eq!(cluster.kvctl(&["get", "key"]).expect_code(0).stdout, "second\n");
}

#[test]
fn a_member_that_cannot_dial_serves_and_keeps_the_quorum() {
    let mut cluster =
        restarted_with(|it| ["s1", "s2"].iter().for_each(|id| it.close_port(id, &["s3"])));
    cluster.server_mut("s1").kill();
    set(&cluster, "without s1");
}

#[test]
fn a_cluster_serves_although_no_two_members_can_dial_each_other() {
    let cluster = restarted_with(|cluster| {
        for (to, from) in [("s1", "s2"), ("s2", "s3"), ("s3", "s1")] {
            cluster.close_port(to, &[from]);
        }
    });
    assert_eq!(cluster.kvctl(&["get", "key"]).expect_code(0).stdout, "second\n");
}

#[test]
fn a_member_with_a_closed_port_is_replaced_and_receives_a_snapshot() {
    let extra = "[wal]\nsegment = \"8MiB\"\n[raft]\nsnapshot_every = \"64KiB\"\n";
    let settings = Settings { extra: extra.to_owned(), ..Settings::default() };
    let mut cluster = Cluster::behind_proxies(KVCTL, &settings);
    cluster.server_mut("s3").kill();
    cluster.server("s3").wipe();
    cluster.close_port("s3", &["s1", "s2"]);
    let bench = ["bench", "put", "--clients", "4", "--duration", "1s", "--value-size", "2000"];
    cluster.kvctl(&bench).expect_code(0);
    cluster.start("s3");
    eventually("the replacement", LIMIT, || {
        let run = cluster.kvctl(&["member", "replace", "s3", "--yes", "--timeout", "60s"]);
        (run.code == Some(0)).then_some(())
    });
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s1").kill();
    set(&cluster, "without s1");
}
