//! Leases, locks and elections with real servers: the commands, the library and the examples.
//! `stalls` has the leases whose leader stands still.

mod contention;
mod examples;
mod fences;
mod leases;
mod library;
mod lock_command;
mod lock_faults;

use std::time::Duration;

use rustix::process::{Pid, Signal};
use verify::cluster::{Background, Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(50);

fn stopped(servers: u16) -> Cluster {
    let extra = "[wal]\nsegment = \"8MiB\"\n".to_owned();
    Cluster::with(KVCTL, &Settings { servers, extra, parent: None })
}

fn started(servers: u16) -> Cluster {
    let mut cluster = stopped(servers);
    cluster.start_all();
    cluster.leader();
    cluster
}

/// What a line prints that ends well.
#[track_caller]
fn output(cluster: &Cluster, line: &str) -> String {
    cluster.sh(line).expect_code(0).stdout.trim().to_owned()
}

fn wait_for_output(cluster: &Cluster, line: &str, wanted: &str) {
    eventually(wanted, LIMIT, || (cluster.sh(line).stdout.trim() == wanted).then_some(()));
}

/// The process ids in a line.
fn pids(line: &str) -> Vec<Pid> {
    line.split_whitespace().filter_map(|word| Pid::from_raw(word.parse().ok()?)).collect()
}

async fn within<T>(future: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.expect("it ends in time")
}
