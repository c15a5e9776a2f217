//! The cluster, as the threads of a backup use it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvstore::client::SnapshotStream;
use kvstore::wire::Consistency;
use kvstore::wire::feed::FeedPage;
use kvstore::wire::snapshot::ExportFormat;
use kvstore::{Cluster, ErrorKind};
use tokio::runtime::Handle;

use crate::error::Error;
use crate::reporter::Reporter;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A failure that persists is reported again after this time.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// A gap is recorded only after a server that may have the entries was awaited for this long.
const MISSING_SERVER_TIMEOUT: Duration = Duration::from_secs(30);

/// A page after this index is empty, and only describes the cluster.
const NO_ENTRIES: u64 = u64::MAX;

/// The cluster that a backup reads. Clones share the connections.
#[derive(Clone)]
pub struct Source {
    runtime: Handle,
    cluster: Cluster,
    /// A client for each configured server.
    servers: Arc<[Cluster]>,
    cluster_id: [u8; 16],
    reporter: Arc<dyn Reporter>,
    is_stopping: Arc<AtomicBool>,
    /// The last entry in the archive.
    archived: Arc<AtomicU64>,
}

impl Source {
    /// Reads the cluster's ID. `servers` has a client for each server that follows no redirects.
    ///
    /// # Errors
    /// The request has failed.
    pub async fn connect(
        cluster: Cluster,
        servers: Arc<[Cluster]>,
        reporter: Arc<dyn Reporter>,
    ) -> Result<Source, kvstore::Error> {
        Ok(Source {
            runtime: Handle::current(),
            cluster_id: cluster.feed(NO_ENTRIES, NO_ENTRIES).await?.cluster_id,
            cluster,
            servers,
            reporter,
            is_stopping: Arc::default(),
            archived: Arc::default(),
        })
    }

    pub(super) fn cluster_id(&self) -> String {
        data_encoding::HEXLOWER.encode(&self.cluster_id)
    }

    pub(super) fn on_archived(&self, index: u64) {
        self.archived.store(index, Relaxed);
    }

    /// Makes the backup write what it has read, and return.
    pub fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Reads the entries after an index, from any server whose log still has them.
    pub(super) fn page(&self, after: u64) -> Result<FeedPage, Error> {
        let read = |from: &Cluster| self.block_on(from.feed(after, self.archived.load(Relaxed)));
        let page = read(&self.cluster)?;
        self.check_cluster(Some(page.cluster_id))?;
        if page.after_term.is_some() || page.present.index < after {
            return Ok(page);
        }
        let deadline = Instant::now() + MISSING_SERVER_TIMEOUT;
        loop {
            let mut have_all_responded = true;
            for server in self.servers.iter() {
                match read(server) {
                    Ok(it) if it.cluster_id == self.cluster_id && it.after_term.is_some() => {
                        return Ok(it);
                    }
                    other => have_all_responded &= other.is_ok(),
                }
            }
            if have_all_responded || Instant::now() >= deadline {
                return Ok(page);
            }
            sleep(RETRY_PAUSE);
        }
    }

    /// The time on the clock of a server.
    pub(super) fn time_ms(&self) -> Result<u64, Error> {
        self.page(NO_ENTRIES).map(|page| page.present.time_ms)
    }

    pub(super) fn state(&self) -> Result<SnapshotStream, Error> {
        let request = self.cluster.export(Consistency::Linearizable, ExportFormat::Replica);
        let stream = self.block_on(request)?;
        self.check_cluster(stream.cluster_id()).map(|()| stream)
    }

    fn check_cluster(&self, id: Option<[u8; 16]>) -> Result<(), Error> {
        if id == Some(self.cluster_id) { Ok(()) } else { Err(Error::ClusterReplaced) }
    }

    /// Retries until `attempt` succeeds. Returns `None` if the backup is stopped first.
    pub(super) fn retry<T>(
        &self,
        attempt: impl Fn() -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let mut warned_at = None::<Instant>;
        loop {
            match attempt() {
                Ok(result) => {
                    warned_at.inspect(|_| self.reporter.note("the cluster responds again"));
                    return Ok(Some(result));
                }
                Err(error) if is_final(&error) => return Err(error),
                Err(_) if self.is_stopping() => return Ok(None),
                Err(error) if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) => {
                    self.reporter.warn(&format!("retrying to read from the cluster: {error}"));
                    warned_at = Some(Instant::now());
                }
                Err(_) => {}
            }
            sleep(RETRY_PAUSE);
        }
    }
}

fn is_final(error: &Error) -> bool {
    match error {
        Error::Cluster(error) => {
            matches!(error.kind(), ErrorKind::Unauthenticated | ErrorKind::PermissionDenied)
        }
        error => matches!(error, Error::ClusterReplaced),
    }
}
