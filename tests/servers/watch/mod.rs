//! Watches with real servers: the library, `kvctl watch`, and the examples.

mod command;
mod large_deletes;
mod library;
mod load;

use std::time::Duration;

use verify::cluster::{Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(50);

fn settings(servers: u16) -> Settings {
    Settings { servers, extra: "[wal]\nsegment = \"16MiB\"\n".to_owned(), parent: None }
}

fn started(servers: u16) -> Cluster {
    let mut cluster = Cluster::with(KVCTL, &settings(servers));
    cluster.start_all();
    cluster.leader();
    cluster
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.expect("it ends in time")
}
