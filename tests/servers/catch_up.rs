//! A server that missed a great deal gets it all, while the others go on working.

mod slow_links;

use std::net::SocketAddrV4;
use std::time::Duration;

use verify::cluster::{Cluster, Run};
use verify::load::{Load, found};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const WRITERS: usize = 512;
const LIMIT: Duration = Duration::from_secs(300);

/// How many keys a run counted.
fn keys(run: Run) -> u64 {
    run.expect_code(0).stdout.trim().parse().unwrap()
}

/// Writes `count` keys, each with a request of its own.
fn fill(cluster: &Cluster, count: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = cluster.client_at(&cluster.leader());
    runtime.block_on(async {
        let mut writers = tokio::task::JoinSet::new();
        for first in (0..).take(WRITERS) {
            let client = client.clone();
            writers.spawn(async move {
                for number in (first..count).step_by(WRITERS) {
                    client.set(format!("key/{number}"), "value").await.unwrap();
                }
            });
        }
        writers.join_all().await;
    });
}

#[test]
fn a_server_that_is_far_behind_catches_up_while_writes_go_on() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let behind = cluster.follower();
    cluster.server_mut(&behind).kill();
    let entries = sweep::size(100_000, 20_000);
    fill(&cluster, entries);

    let addresses: Vec<SocketAddrV4> = cluster.servers().iter().map(|it| it.address()).collect();
    let load = Load::start(&addresses, 4, LIMIT);
    cluster.start(&behind);
    cluster.wait_until_caught_up(&behind, LIMIT);
    let account = load.stop();
    assert!(!account.acknowledged.is_empty(), "writes went on meanwhile");
    cluster.wait_until_level(LIMIT);
    account.check(&found(&cluster));
    let count = ["get", "--prefix", "", "--count", "--stale"];
    let held_by = |id: &str| {
        let address = cluster.server(id).address();
        keys(cluster.kvctl_at(address, &count))
    };
    let held = held_by(&behind);
    assert!(held >= entries, "it holds {held} keys only");
    assert_eq!(held, held_by(&cluster.leader()), "it holds what the leader holds");
}
