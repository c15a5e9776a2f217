//! The cluster, as the threads of a backup use it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvstore::client::{Redirect, SnapshotStream};
use kvstore::wire::Consistency;
use kvstore::wire::feed::FeedPage;
use kvstore::wire::snapshot::ExportFormat;
use kvstore::{Cluster, Error};
use tokio::runtime::Handle;

use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::snapshot::{Console, hex};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A failure that persists is reported again after this time.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// A gap is recorded only after a server that may have the entries was awaited for this long.
const MISSING_SERVER_TIMEOUT: Duration = Duration::from_secs(30);

/// A page after this index is empty, and only describes the cluster.
const NO_ENTRIES: u64 = u64::MAX;

/// Its methods block. Clones share the connections.
#[derive(Clone)]
pub(super) struct Source {
    runtime: Handle,
    cluster: Cluster,
    /// A client for each configured server.
    servers: Arc<[Cluster]>,
    cluster_id: [u8; 16],
    console: Console,
    is_stopping: Arc<AtomicBool>,
    /// The last entry in the archive.
    archived: Arc<AtomicU64>,
}

impl Source {
    pub(super) async fn connect(context: CommandContext) -> Result<Source, Failure> {
        let cluster = context.client().cluster();
        let cluster_id = match cluster.feed(NO_ENTRIES, NO_ENTRIES).await {
            Ok(page) => page.cluster_id,
            Err(error) => return Err(super::etcd::explain(error, &context).await),
        };
        let servers = context.servers().chunks(1).map(|server| {
            context.another_client(server, Redirect::Never).map(|client| client.cluster())
        });
        Ok(Source {
            runtime: Handle::current(),
            cluster,
            servers: servers.collect::<Result<_, _>>()?,
            cluster_id,
            console: (&context).into(),
            is_stopping: Arc::default(),
            archived: Arc::default(),
        })
    }

    pub(super) fn cluster_id(&self) -> String {
        hex(&self.cluster_id)
    }

    pub(super) fn on_archived(&self, index: u64) {
        self.archived.store(index, Relaxed);
    }

    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Reads the entries after an index, from any server whose log still has them.
    pub(super) fn page(&self, after: u64) -> Result<FeedPage, Failure> {
        let read = |from: &Cluster| self.block_on(from.feed(after, self.archived.load(Relaxed)));
        let page = read(&self.cluster).map_err(failure)?;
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
    pub(super) fn time_ms(&self) -> Result<u64, Failure> {
        self.page(NO_ENTRIES).map(|page| page.present.time_ms)
    }

    pub(super) fn state(&self) -> Result<SnapshotStream, Failure> {
        let request = self.cluster.export(Consistency::Linearizable, ExportFormat::Replica);
        let stream = self.block_on(request).map_err(failure)?;
        self.check_cluster(stream.cluster_id()).map(|()| stream)
    }

    fn check_cluster(&self, id: Option<[u8; 16]>) -> Result<(), Failure> {
        if id == Some(self.cluster_id) { Ok(()) } else { Err(replaced()) }
    }

    /// Retries until `attempt` succeeds. Returns `None` if the backup is stopped first.
    pub(super) fn retry<T>(
        &self,
        attempt: impl Fn() -> Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        let mut warned_at = None::<Instant>;
        loop {
            match attempt() {
                Ok(result) => {
                    warned_at.inspect(|_| self.console.note("the cluster responds again"));
                    return Ok(Some(result));
                }
                Err(failure) if is_final(&failure) => return Err(failure),
                Err(_) if self.is_stopping() => return Ok(None),
                Err(failure) if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) => {
                    self.console.warn(&format!("retrying to read from the cluster: {failure}"));
                    warned_at = Some(Instant::now());
                }
                Err(_) => {}
            }
            sleep(RETRY_PAUSE);
        }
    }
}

fn is_final(failure: &Failure) -> bool {
    matches!(failure.exit(), Exit::Unauthenticated | Exit::PermissionDenied)
        || *failure == replaced()
}

fn failure(error: Error) -> Failure {
    if error.is_cluster_replaced() { replaced() } else { error.into() }
}

fn replaced() -> Failure {
    Failure::new(Exit::Refused, "the cluster was replaced, for example by a restore")
        .hint("keep this archive, and start a backup of the new cluster with another DEST")
}
