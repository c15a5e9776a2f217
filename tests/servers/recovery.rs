//! Losing a leader costs milliseconds: its followers learn of its death from the closed connection
//! and do not wait for an election timeout. The figures are printed and gate nothing:
//! `FAILOVER_ROUNDS=20 cargo test --release -p verify --test servers recovery:: -- --nocapture`.

use std::net::TcpStream;
use std::time::Duration;

use verify::cluster::{Cluster, Settings};
use verify::gap::{measure, percentile};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn a_killed_leader_is_replaced_without_waiting_for_an_election_timeout() {
    let rounds = std::env::var("FAILOVER_ROUNDS").ok().and_then(|text| text.parse().ok());
    let mut cluster = Cluster::started(KVCTL, 3);
    let mut gaps = Vec::new();
    for _ in 0..rounds.unwrap_or(2) {
        let leader = cluster.leader();
        let gap = measure(&mut cluster);
        println!("{gap:?}");
        assert_eq!(gap.failed, 0, "a write failed although a majority was there all the time");
        let others = cluster.servers().iter().filter(|server| server.id() != leader);
        // Whoever was elected knew that the old leader was gone.
        let knew = others.filter(|server| {
            server.events().lines().iter().any(|line| line.contains("\"leader-gone\""))
        });
        assert!(knew.count() > 0, "nobody learned of the death from the closed connection");
        let winner = cluster.leader();
        let told = cluster.server(&winner).events().wait_for_event("writes-resumed", LIMIT);
        println!("{}", told["story"]);
        assert!(told["stopped_ms"].is_u64(), "{told}");
        gaps.push(gap.cluster);
    }
    gaps.sort_unstable();
    println!(
        "longest write gap over {} rounds: p50 {:?}, p99 {:?}",
        gaps.len(),
        percentile(&gaps, 50),
        percentile(&gaps, 99)
    );
}

#[test]
fn a_leader_that_comes_back_at_once_is_another_one_and_is_not_waited_for() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "before", "1"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    let leader = cluster.leader();
    let follower = cluster.follower();
    cluster.server_mut(&leader).kill();
    cluster.start(&leader);
    cluster.server(&follower).events().wait_for_event("leader-gone", LIMIT);
    cluster.kvctl(&["set", "after", "1"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
}

/// Freezes the leader, and returns whether a follower found it gone before the next election.
fn is_found_gone(after_freeze: impl FnOnce(&Cluster, &str)) -> bool {
    let extra = "[raft]\nelection = \"8s..10s\"".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    cluster.kvctl(&["set", "before", "1", "--timeout", "60s"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    let leader = cluster.leader();
    cluster.server(&leader).pause();
    after_freeze(&cluster, &leader);
    let others = || cluster.servers().iter().filter(|server| server.id() != leader);
    let follower = others().next().unwrap().address();
    cluster.kvctl_at(follower, &["set", "after", "1", "--timeout", "60s"]).expect_code(0);
    others().flat_map(|it| it.events().lines()).any(|line| line.contains("\"leader-gone\""))
}

#[test]
fn a_frozen_leader_gets_its_whole_election_timeout() {
    assert!(!is_found_gone(|_, _| {}));
}

#[test]
fn an_unreachable_leader_is_replaced_before_the_election_timeout() {
    assert!(is_found_gone(|cluster, leader| {
        // With a full listen queue, the kernel ignores new connections, as a lost machine does.
        let address = cluster.server(leader).address().into();
        while TcpStream::connect_timeout(&address, Duration::from_millis(500)).is_ok() {}
    }));
}
