//! A cluster of any released feature level can be upgraded while all its members are stopped. That
//! is the only direct way from the releases before `a1da8b6b`, whose protocols are gone.

use std::fs;

use kvstore::store::FeatureLevel;
use verify::cluster::{Cluster, eventually};
use verify::compat::kept::restore;
use verify::compat::replay::{ReservedCluster, STEPS, kept_at};
use verify::http::LIMIT;

use crate::KVCTL;

/// Starts all members on a copy of a fixture. With a hold, the level stays as it was stored.
fn start(release: &str, name: &str, hold: Option<u32>) -> ReservedCluster {
    let (kept, directory) = (kept_at(release, name), tempfile::tempdir().unwrap());
    restore(&kept, directory.path());
    let steps = fs::read_to_string(kept.join(STEPS)).unwrap();
    let first = Vec::from_iter(steps.lines().next().unwrap().split(' '));
    let (host, servers) = (first[1].parse().unwrap(), first[2].parse().unwrap());
    let mut place = ReservedCluster::new(KVCTL, directory, host, servers);
    place.cluster.server_mut("s1").hold_level(hold);
    place.cluster.start_all();
    place.cluster.leader();
    place
}

/// Waits until the cluster has this level, and each member has exactly these keys and values.
fn wait_for(cluster: &Cluster, level: u16, lines: &str) {
    eventually(&format!("feature level {level}"), LIMIT, || {
        (cluster.status()?["feature_level"] == level).then_some(())
    });
    for server in cluster.servers() {
        eventually(&format!("{} to have {lines:?}", server.id()), LIMIT, || {
            let read = cluster.kvctl_at(server.address(), &["get", "--prefix", "", "--stale"]);
            (read.stdout == lines).then_some(())
        });
    }
}

fn check(release: &str, name: &str, level: u16, lines: &str) {
    let held = start(release, name, Some(0));
    held.cluster.kvctl(&["set", "written", "1"]).expect_code(0);
    wait_for(&held.cluster, level, &format!("{lines}written\t1\n"));
    drop(held);

    let upgraded = start(release, name, None);
    let (cluster, latest) = (&upgraded.cluster, FeatureLevel::SUPPORTED.0);
    wait_for(cluster, latest, lines);
    cluster.kvctl(&["set", "written", "2", "--ttl", "1h"]).expect_code(0);
    wait_for(cluster, latest, &format!("{lines}written\t2\n"));
}

#[test]
fn a_stopped_cluster_of_level_0_is_upgraded() {
    check("45441be", "joined", 0, "ana\t5\n");
}

#[test]
fn a_stopped_cluster_of_level_2_is_upgraded() {
    check("2da1591", "moved", 2, "ana\t5\n");
}

#[test]
fn a_stopped_cluster_of_level_3_is_upgraded() {
    // It has no keys. `directories.rs` checks its members and reservations.
    check("3e2dbf6c", "reservations", 3, "");
}

#[test]
fn a_stopped_cluster_of_level_4_is_upgraded() {
    check("a1da8b6b", "held-cluster", 4, "ana\t5\nleased\t1\n");
}

#[test]
fn a_stopped_cluster_of_level_5_is_upgraded() {
    check("a1da8b6b", "cluster", 5, "ana\t5\nleased\t1\n");
}

#[test]
fn a_stopped_cluster_of_level_6_is_upgraded() {
    check("d769e262", "cluster", 6, "ana\t5\nleased\t1\n");
}
