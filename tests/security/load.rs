//! Writers of the client library, of which no write may fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kvstore::{Client, ClientBuilder};
use verify::cluster::eventually;

use crate::site::{ADMIN, LIMIT, Site};

/// The pause between two writes of one writer, which leaves CPU time for other tests.
const PAUSE: Duration = Duration::from_millis(10);

/// One writer for each server, which it tries first. Each write creates a key.
pub(crate) struct Load {
    prefix: &'static str,
    is_stopped: Arc<AtomicBool>,
    writers: Vec<(Arc<AtomicU64>, JoinHandle<()>)>,
}

impl Load {
    pub(crate) fn plaintext(site: &Site) -> Load {
        Load::start(site, "plaintext/", Client::builder)
    }

    /// Writes as root, with the files of the workstation.
    pub(crate) fn tls(site: &Site) -> Load {
        let file = |name| site.path(ADMIN, "certs").join(name);
        Load::start(site, "tls/", || {
            let builder = Client::builder().ca_file(file("ca.crt"));
            builder.identity_files(file("root.crt"), file("root.key"))
        })
    }

    fn start(site: &Site, prefix: &'static str, builder: impl Fn() -> ClientBuilder) -> Load {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let writers = (0..3).map(|writer| {
            let endpoints = (0..3).map(|at| format!("{}:10000", site.host((writer + at) % 3 + 1)));
            let builder = builder().endpoints(endpoints).timeout(LIMIT);
            let count = Arc::new(AtomicU64::new(0));
            let (written, is_stopped) = (Arc::clone(&count), Arc::clone(&is_stopped));
            let write = async move {
                let client = builder.build().unwrap();
                while !is_stopped.load(Ordering::Relaxed) {
                    let key = format!("{prefix}{writer}/{}", written.load(Ordering::Relaxed));
                    client.set(key, "value").await.expect("no write fails");
                    written.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(PAUSE).await;
                }
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            (count, thread::spawn(move || runtime.unwrap().block_on(write)))
        });
        let load = Load { prefix, writers: writers.collect(), is_stopped };
        load.expect_progress();
        load
    }

    /// Waits until every writer has completed writes that started after this call.
    pub(crate) fn expect_progress(&self) {
        let targets = self.writers.iter().map(|(count, _)| count.load(Ordering::Relaxed) + 3);
        for ((count, thread), target) in self.writers.iter().zip(targets.collect::<Vec<_>>()) {
            eventually("more writes", LIMIT, || {
                assert!(!thread.is_finished(), "a write has failed");
                (count.load(Ordering::Relaxed) >= target).then_some(())
            });
        }
    }

    /// Stops the writers, and checks that the cluster has applied each write exactly once.
    pub(crate) fn finish(mut self, site: &Site) {
        self.expect_progress();
        self.is_stopped.store(true, Ordering::Relaxed);
        let mut written = 0;
        for (count, thread) in self.writers.drain(..) {
            thread.join().expect("no write fails");
            written += count.load(Ordering::Relaxed);
        }
        let found = site.ok(&format!("kvctl get --prefix {} -o jsonl", self.prefix));
        let entries =
            found.lines().map(|it| serde_json::from_str::<serde_json::Value>(it).unwrap());
        assert_eq!(entries.filter(|entry| entry["version"] == 1).count() as u64, written);
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}
