//! Service discovery: each instance lists itself on a lease, and follows who else is there.
//!
//! Start it several times, and end one: `cargo run --example discovery 10.0.0.7:80`

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use kvstore::{ChangeKind, Client, Error, ErrorKind, Keys};

const PREFIX: &str = "services/web/";

/// Keeps this instance listed until the future is dropped, and lists it again after an outage.
pub(crate) async fn register(kv: &Client, address: &str) {
    loop {
        let Err(error) = stay_listed(kv, address).await;
        eprintln!("not listed at the moment: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn stay_listed(kv: &Client, address: &str) -> Result<Infallible, Error> {
    // It renews itself, and is revoked when it is dropped.
    let lease = kv.lease(Duration::from_secs(10)).await?;
    // A key of its own, so that in a restart the old process does not unlist the new one.
    kv.set(format!("{PREFIX}{}", lease.id()), address).lease(lease.id()).await?;
    Err(lease.lost().await)
}

/// Calls `update` with the addresses of all instances: at once, and whenever one comes or goes.
pub(crate) async fn follow(
    kv: &Client,
    mut update: impl FnMut(&BTreeSet<String>),
) -> Result<(), Error> {
    loop {
        let mut watcher = kv.watch(Keys::prefix(PREFIX)).initial().await?;
        let mut instances = BTreeMap::new();
        loop {
            let events = match watcher.next().await {
                Err(error) if error.kind() == ErrorKind::Compacted => break,
                events => events?,
            };
            for change in events.changes {
                let address = String::from_utf8_lossy(&change.entry.value).into_owned();
                match change.kind {
                    ChangeKind::Delete => instances.remove(&change.entry.key),
                    _ => instances.insert(change.entry.key, address),
                };
            }
            update(&instances.values().cloned().collect());
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let address = std::env::args().nth(1).unwrap_or_else(|| std::process::id().to_string());
    let kv = Client::from_env()?;
    tokio::select! {
        () = register(&kv, &address) => Ok(()),
        ended = follow(&kv, |instances| println!("{instances:?}")) => ended,
    }
}
