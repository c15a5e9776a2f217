//! The workers of a server, as its event loop sees them.

use std::cell::Cell;
use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::runtime::LocalRuntime;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};

use super::handle::{Handle, Shared};
use super::http::{HttpConnection, HttpFrontEnd};
use super::large_txn::UPLOADING_BYTES_MAX;
use super::limits::Permits;
use super::load_threads::LoadThreads;
use super::native::NewClient;
use super::passwords::Passwords;
use super::queue::{Recipient, ReplyTo, ServiceResult, Submission, SubmissionQueue};
use super::server_state::PublishedState;
use super::tokens::LoginPolicy;
use super::watch::registry::SharedRegistry;
use super::worker::{Mail, Worker, WorkerParts};
use crate::activity::Recorder;
use crate::event::feed::LogFeed;
use crate::service::PENDING_BYTES_MAX;
use crate::store::View;
use crate::store::command::CommandLimits;
use crate::transport::buffered_socket::BufferedSocket;

/// The number of snapshots that a server sends to clients at a time.
const SNAPSHOT_DOWNLOADS_MAX: u32 = 4;

/// The least memory that the requests of a worker may use, however many workers share the limit.
const WORKER_BYTES_MIN: u64 = 64 << 20;

/// The number of watches that may wait to enter a worker's hub before their tasks must wait too.
const SUBSCRIPTIONS_QUEUED_MAX: usize = 1024;

/// The settings of the workers.
#[derive(Debug)]
pub(crate) struct PoolOptions {
    pub(crate) io_threads: u16,
    /// The origin of the service's clock.
    pub(crate) started: Instant,
    pub(crate) limits: CommandLimits,
    pub(crate) heartbeat: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) wake_event_loop: Arc<Notify>,
    pub(crate) http: Option<Arc<dyn HttpFrontEnd>>,
    pub(crate) login_policy: Arc<LoginPolicy>,
    pub(crate) log: LogFeed,
    pub(crate) recorder: Arc<Recorder>,
    /// Builds the runtime of an I/O thread.
    pub(crate) runtime: fn() -> io::Result<LocalRuntime>,
}

/// Dropping the pool closes the connections of the I/O threads, and waits for the threads to exit.
pub(crate) struct WorkerPool {
    shared: Arc<Shared>,
    local: Worker,
    threads: Vec<IoThread>,
    watches: Vec<Arc<SharedRegistry>>,
    /// The handle for callers outside the workers.
    handle: Handle,
    /// The I/O thread that gets the next connection.
    next_thread: Cell<usize>,
}

struct IoThread {
    mailbox: mpsc::UnboundedSender<Mail>,
    /// The responses of the current batch.
    batch: Cell<Vec<(Recipient, ServiceResult)>>,
    thread: JoinHandle<()>,
}

impl WorkerPool {
    /// Starts worker 0 on the current thread, and the I/O threads.
    pub(crate) fn start(options: &PoolOptions) -> io::Result<WorkerPool> {
        let shared = Arc::new(Shared {
            queue: SubmissionQueue::new(Arc::clone(&options.wake_event_loop)),
            started: options.started,
            limits: options.limits,
            election_timeout: options.election_timeout,
            snapshot_downloads: Permits::new(SNAPSHOT_DOWNLOADS_MAX),
            measuring: Arc::default(),
            uploading: Semaphore::new(UPLOADING_BYTES_MAX as usize),
            loads: LoadThreads::new()?,
            cluster_id: OnceLock::new(),
            state: PublishedState::default(),
            watches: OnceLock::new(),
            passwords: Passwords::new(options.login_policy.bcrypt_cost),
            issued_tokens: Default::default(),
            login_policy: Arc::clone(&options.login_policy),
            log: options.log.clone(),
            recorder: Arc::clone(&options.recorder),
        });
        let memory_bytes_max = PENDING_BYTES_MAX / u64::from(options.io_threads.max(1));
        let parts_of = |worker: u16| {
            let (sender, subscriptions) = mpsc::channel(SUBSCRIPTIONS_QUEUED_MAX);
            WorkerParts {
                handle: Handle::new(Arc::clone(&shared), worker, sender),
                subscriptions,
                memory_bytes_max: memory_bytes_max.max(WORKER_BYTES_MIN),
                snapshot_downloads: shared.snapshot_downloads.clone(),
                heartbeat: options.heartbeat,
                http: options.http.clone(),
            }
        };
        let parts = parts_of(0);
        let mut pool = WorkerPool {
            shared: Arc::clone(&shared),
            handle: parts.handle.clone(),
            watches: vec![Arc::clone(parts.handle.watches())],
            local: Worker::start(parts),
            threads: Vec::new(),
            next_thread: Cell::new(0),
        };
        for worker in 1..=options.io_threads {
            let parts = parts_of(worker);
            pool.handle = parts.handle.clone();
            pool.watches.push(Arc::clone(parts.handle.watches()));
            pool.threads.push(IoThread::spawn(parts, options.runtime)?);
        }
        shared.watches.get_or_init(|| pool.watches.iter().map(Arc::downgrade).collect());
        Ok(pool)
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    pub(crate) fn set_identity(&self, (id, etcd_id): ([u8; 16], Option<u64>), member_number: u64) {
        // The full ID is a hash, so any part of it identifies the cluster.
        let part = u128::from_be_bytes(*self.shared.cluster_id.get_or_init(|| id)) as u64;
        self.shared.state.set_identity(etcd_id.unwrap_or(part).max(1), member_number);
    }

    /// The state of the server, as the front ends see it.
    pub(crate) fn state(&self) -> &PublishedState {
        &self.shared.state
    }

    /// Passes a client that has finished its handshake to the next I/O thread, if there is one.
    pub(crate) fn serve(&self, client: NewClient<BufferedSocket>) -> io::Result<()> {
        let Some(thread) = self.take_next_thread() else {
            self.local.native.serve(client);
            return Ok(());
        };
        thread.send(Mail::Client(Box::new(client.try_map(BufferedSocket::detach)?)));
        Ok(())
    }

    /// The same for a connection to the HTTP address.
    pub(crate) fn serve_http(&self, connection: HttpConnection) {
        match self.take_next_thread() {
            Some(thread) => thread.send(Mail::Http(Box::new(connection))),
            None => self.local.serve_http(connection),
        }
    }

    fn take_next_thread(&self) -> Option<&IoThread> {
        let thread = self.threads.get(self.next_thread.get())?;
        self.next_thread.set((self.next_thread.get() + 1) % self.threads.len());
        Some(thread)
    }

    /// Exchanges the requests that have arrived with an empty vector.
    pub(crate) fn take_submissions(&self, empty: &mut Vec<Submission>) {
        self.shared.queue.take(empty);
    }

    /// Passes the store as it was before a compaction to the watch streams. Call it before any
    /// later view is delivered.
    pub(crate) fn before_compaction(&self, view: &Arc<View>) {
        self.watches.iter().for_each(|registry| registry.before_compaction(view));
    }

    /// Passes a batch of responses to the workers. Those of worker 0 are written before it returns.
    pub(crate) fn deliver(&self, responses: impl Iterator<Item = (ReplyTo, ServiceResult)>) {
        for (ReplyTo { worker, target, .. }, outcome) in responses {
            match usize::from(worker).checked_sub(1).and_then(|at| self.threads.get(at)) {
                None => self.local.deliver(target, outcome),
                Some(thread) => {
                    let mut batch = thread.batch.take();
                    batch.push((target, outcome));
                    thread.batch.set(batch);
                }
            }
        }
        for thread in &self.threads {
            let batch = thread.batch.take();
            if !batch.is_empty() {
                thread.send(Mail::Responses(batch));
            }
        }
        self.local.end_batch();
    }

    /// Waits until the clients of all workers have all their responses.
    pub(crate) async fn drain(&self) {
        self.local.clone().drain().await;
        for thread in &self.threads {
            let (sender, done) = oneshot::channel();
            thread.send(Mail::Drain(sender));
            // A thread that has exited has no clients.
            let _ = done.await;
        }
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        self.shared.queue.close();
        self.shared.state.set_stopping();
        // Dropping its mailbox ends a thread. All are told before the first is waited for.
        let threads: Vec<JoinHandle<()>> = self.threads.drain(..).map(|it| it.thread).collect();
        for thread in threads {
            // A panic was reported when it happened.
            let _ = thread.join();
        }
        self.shared.recorder.flush_audit();
    }
}

impl IoThread {
    /// Returns when the thread has its runtime.
    fn spawn(
        parts: WorkerParts,
        runtime: fn() -> io::Result<LocalRuntime>,
    ) -> io::Result<IoThread> {
        let (mailbox, mail) = mpsc::unbounded_channel();
        let (report, started) = std::sync::mpsc::channel();
        let name = format!("kvctl-io-{}", parts.handle.worker());
        let thread = thread::Builder::new().name(name).spawn(move || match runtime() {
            Ok(runtime) => {
                let _ = report.send(Ok(()));
                runtime.block_on(async { Worker::start(parts).read_mail(mail).await });
                // A helper thread that encodes a snapshot ends when it finds its client gone.
                runtime.shutdown_background();
            }
            Err(error) => drop(report.send(Err(error))),
        })?;
        started.recv().map_err(io::Error::other)??;
        Ok(IoThread { mailbox, batch: Cell::default(), thread })
    }

    fn send(&self, mail: Mail) {
        // The thread runs until the pool is dropped.
        let _ = self.mailbox.send(mail);
    }
}
