//! A client that writes throughout a procedure, and of whose writes none may fail or be lost.

use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kvstore::Client;

use verify::runbook::{LIMIT, Site};

/// The pause between two writes leaves CPU time for other tests.
const PAUSE: Duration = Duration::from_millis(5);

/// Runs `procedure` under a write load, and checks that each write was applied exactly once.
pub(crate) fn while_writing(site: &Site, procedure: impl FnOnce()) {
    let (stop, stopped) = mpsc::channel();
    let writer = start(site, stopped);
    procedure();
    drop(stop);
    let written = writer.join().expect("no write fails");
    let keys = site.ok("kvctl get --prefix load/ -o jsonl");
    let entries = keys.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    assert_eq!(entries.filter(|entry| entry["version"] == 1).count(), written);
    assert!(written > 1, "there was no load");
}

/// The thread returns the number of its writes.
fn start(site: &Site, stopped: Receiver<()>) -> JoinHandle<usize> {
    let file = |name| site.workstation().join("certs").join(name);
    let endpoints = (1..=3).map(|host| site.localize(&format!("10.0.0.{host}:10000")));
    let builder = Client::builder().endpoints(endpoints).timeout(LIMIT).ca_file(file("ca.crt"));
    let builder = builder.identity_files(file("root.crt"), file("root.key"));
    let write = async move {
        let (client, mut written) = (builder.build().unwrap(), 0);
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            client.set(format!("load/{written}"), "value").await.expect("no write fails");
            written += 1;
            tokio::time::sleep(PAUSE).await;
        }
        written
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    thread::spawn(move || runtime.block_on(write))
}
