//! Clients that reach only a follower, or whose leader has no free connection.

use verify::cluster::{Cluster, Raw, Settings, eventually};
use verify::http::LIMIT;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

#[test]
fn a_client_that_reaches_only_a_follower_writes_once_and_checks_the_health() {
    let cluster = Cluster::behind_proxies(KVCTL, &Settings::default());
    let setup = "kvctl user add root:toor && kvctl user grant-role root root && kvctl auth enable";
    let follower = cluster.follower();
    cluster.sh(setup).expect_code(0);
    let others = || cluster.servers().iter().filter(|server| server.id() != follower);
    let kvctl = |line: &str| {
        let address = cluster.server(&follower).address();
        cluster.sh(&format!("KVCTL_USER=root:toor kvctl -e {address} --timeout 60s {line}"))
    };
    others().for_each(|server| server.proxy().refuse_clients());
    kvctl("health --wait=60s").expect_output("healthy: 3 members");
    let write = "set a 1 --request 00000000000000071:1 -o json";
    let relayed = kvctl(write).expect_code(0).json();
    kvctl("--user root:wrong set a 2").expect_text(14, "password");

    others().for_each(|server| server.proxy().admit_clients());
    assert_eq!(
        cluster.sh(&format!("kvctl --user root:toor {write}")).expect_code(0).json(),
        relayed
    );
    assert_eq!(kvctl("get a -o json").expect_code(0).json()["version"], 1);
}

#[test]
fn a_full_leader_takes_writes_through_a_follower_and_fails_a_strict_health_check() {
    let extra = "[limits]\nconnections = 8\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.sh("kvctl health --wait=60s").expect_code(0);
    let mut occupants = Vec::new();
    eventually("the warning", LIMIT, || {
        occupants.extend((0..8).map(|_| Raw::welcomed(cluster.server(&leader).address())));
        let health = cluster.kvctl(&["health", "--strict", "-o", "json"]);
        health.stdout.contains("connection_limit").then_some(())
    });
    cluster.kvctl(&["set", "a", "1", "--timeout", "60s"]).expect_code(0);
    for only in [&leader, &follower] {
        let write = ["set", "a", "2", "--timeout", "60s"];
        cluster.kvctl_at(cluster.server(only).address(), &write).expect_code(0);
    }

    // The client must get past two full members before its timeout, which the test does not await.
    let address = |id: &str| cluster.server(id).address();
    occupants.extend((0..16).map(|_| Raw::welcomed(address(&follower))));
    let free =
        cluster.servers().iter().find(|it| it.id() != leader && it.id() != follower).unwrap();
    let endpoints = format!("{},{},{}", address(&leader), address(&follower), free.address());
    cluster.kvctl(&["-e", &endpoints, "--timeout", "1h", "set", "a", "3"]).expect_code(0);
}

#[test]
fn a_dead_member_that_has_two_addresses_counts_once() {
    let mut cluster = Cluster::behind_proxies(KVCTL, &Settings::default());
    cluster.sh("kvctl health --wait=60s").expect_code(0);
    let own = cluster.servers().iter().map(|server| server.address().to_string());
    let health = format!("kvctl -e {} health", Vec::from_iter(own).join(","));
    cluster.server_mut("s2").kill();
    cluster.server_mut("s3").kill();
    let line = eventually("no leader", LIMIT, || {
        Some(cluster.sh(&health).stdout).filter(|line| line.contains("no leader"))
    });
    assert!(line.contains("1 of 3 servers"), "{line}");
}
