//! What a front end holds of its server.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};

use super::limits::Permits;
use super::load_threads::LoadThreads;
use super::passwords::Passwords;
use super::queue::{Recipient, ReplyTo, Submission, SubmissionQueue};
use super::server_state::{PublishedState, ServerState};
use super::tokens::{IssuedTokens, LoginPolicy};
use super::watch::poll::Subscription;
use super::watch::registry::SharedRegistry;
use crate::activity::{Client, InFlight, Recorder};
use crate::event::feed::{LogFeed, LogSubscription};
use crate::metrics::WatchMetrics;
use crate::service::{
    Caller, ErrorKind, Operation, Proposal, Request, Response, ResponseBody, Routing, Scope,
    ServiceError, TIMEOUT_MAX,
};
use crate::store::command::CommandLimits;
use crate::store::compression::{Compression, Compressor};
use crate::store::{FeatureLevel, Revision, View};
use crate::wire::request::Consistency;

/// What all handles of a server share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) queue: SubmissionQueue,
    pub(super) started: Instant,
    pub(super) limits: CommandLimits,
    pub(super) election_timeout: Duration,
    pub(super) snapshot_downloads: Permits,
    /// One permit for each byte of the large writes in flight.
    pub(super) uploading: Semaphore,
    /// Held while the usage of keys is measured.
    pub(super) measuring: Arc<Mutex<()>>,
    pub(super) loads: LoadThreads,
    pub(super) cluster_id: OnceLock<[u8; 16]>,
    pub(super) state: PublishedState,
    /// The watches of all workers.
    pub(super) watches: OnceLock<Vec<Weak<SharedRegistry>>>,
    pub(super) passwords: Passwords,
    pub(super) issued_tokens: Mutex<IssuedTokens>,
    pub(super) login_policy: Arc<LoginPolicy>,
    pub(super) log: LogFeed,
    pub(super) recorder: Arc<Recorder>,
}

/// A way to make requests to a running server, from any thread.
///
/// Writes and lease requests are forwarded to the leader, and retried across elections until their
/// timeout. A write is applied at most once. Membership changes and leadership transfers must be
/// requested from the leader. Dropping a future cancels its request, but an attempt that was
/// already made can still be applied.
///
/// A handle belongs to one worker, which completes its futures and serves its watches.
#[derive(Clone, Debug)]
pub struct Handle {
    shared: Arc<Shared>,
    worker: u16,
    subscriptions: mpsc::Sender<Subscription>,
    watches: Arc<SharedRegistry>,
    client: Client,
}

impl Handle {
    pub(super) fn new(
        shared: Arc<Shared>,
        worker: u16,
        subscriptions: mpsc::Sender<Subscription>,
    ) -> Handle {
        let client = Client::new(&shared.recorder, None);
        Handle { shared, worker, subscriptions, watches: Arc::default(), client }
    }

    /// The handle for a new connection. Its requests take turns with those of other connections,
    /// and are recorded with this address.
    #[must_use]
    pub fn for_client(&self, address: Option<SocketAddr>) -> Handle {
        Handle { client: Client::new(&self.shared.recorder, address), ..self.clone() }
    }

    /// Measures the watches of all workers.
    #[must_use]
    pub fn watch_metrics(&self) -> WatchMetrics {
        let mut total = WatchMetrics::default();
        let registries = self.shared.watches.get().into_iter().flatten();
        registries.filter_map(Weak::upgrade).for_each(|registry| registry.measure(&mut total));
        total.watches = self.shared.recorder.watch_count();
        total
    }

    /// Makes a request.
    ///
    /// # Errors
    /// The request was not served. The error says whether it can have had an effect.
    pub async fn call(
        &self,
        caller: Caller,
        operation: Operation,
        timeout: Duration,
    ) -> Result<Response, ServiceError> {
        let now = self.now();
        let mut in_flight = InFlight::new(&self.client, &caller, &operation, now);
        let result = self.call_unrecorded(caller, operation, (now, timeout)).await;
        in_flight.on_result(&result);
        result
    }

    /// Like [`call`](Self::call) for a read. The request is recorded when the second result is
    /// dropped, so that the front end can add the size of its response.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn call_to_read(
        &self,
        caller: Caller,
        operation: Operation,
        timeout: Duration,
    ) -> Result<(Response, InFlight), ServiceError> {
        let now = self.now();
        let mut in_flight = InFlight::new(&self.client, &caller, &operation, now);
        let result = self.call_unrecorded(caller, operation, (now, timeout)).await;
        in_flight.on_result(&result);
        in_flight.on_view();
        Ok((result?, in_flight))
    }

    /// Makes one of the requests that belong to a request of a client.
    pub(super) async fn call_unrecorded(
        &self,
        caller: Caller,
        mut operation: Operation,
        (now, timeout): (Duration, Duration),
    ) -> Result<Response, ServiceError> {
        self.compress(&mut operation);
        let (effect, connection) = (operation.effect_without_result(), self.client.number());
        let (sender, receiver) = oneshot::channel();
        let reply_to = ReplyTo::new(self.worker, Recipient::Task(sender), &operation, now);
        let deadline = now + timeout.min(TIMEOUT_MAX);
        let request =
            Request { caller, connection, deadline, routing: Routing::Forward, operation };
        self.shared.queue.push((reply_to, request))?;
        receiver.await.unwrap_or_else(|_| Err(ServiceError::shutting_down().with_effect(effect)))
    }

    /// On an I/O thread, compresses a write, so that no event loop has to.
    #[inline]
    pub(super) fn compress(&self, operation: &mut Operation) {
        thread_local! {
            static COMPRESSOR: RefCell<Compressor> =
                RefCell::new(Compressor::new(Compression::IfWorthwhile));
        }
        if let (1.., Operation::Propose(proposal)) = (self.worker, operation) {
            COMPRESSOR.with_borrow_mut(|compressor| proposal.compress(compressor));
        }
    }

    /// Validates and applies an encoded [command](crate::store::command) that has no session. When
    /// it returns, every read on this server sees the write.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn write(
        &self,
        caller: Caller,
        command: Bytes,
        timeout: Duration,
    ) -> Result<Response, ServiceError> {
        let proposal = Proposal::new(command, self.limits())?;
        self.call(caller, Operation::Propose(proposal), timeout).await
    }

    /// Returns a view of the store for a query that needs the feature level `level`, and that
    /// reveals no more than `scope`.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn read(
        &self,
        caller: Caller,
        (consistency, level): (Consistency, FeatureLevel),
        scope: Scope,
        timeout: Duration,
    ) -> Result<Arc<View>, ServiceError> {
        into_view(self.call(caller, Operation::Read { consistency, level, scope }, timeout).await?)
    }

    /// The consistency for a read at `revision`. Another member may have shown the client a
    /// revision that this one has not applied yet. Only a linearizable read can tell that from a
    /// future revision, because it waits for everything that the cluster has committed.
    #[must_use]
    #[inline]
    pub fn consistency_at(
        &self,
        requested: Consistency,
        revision: Option<Revision>,
    ) -> Consistency {
        match revision.is_some_and(|revision| revision > self.shared.state.revision()) {
            true => Consistency::Linearizable,
            false => requested,
        }
    }

    /// The limits for commands.
    #[must_use]
    pub fn limits(&self) -> &CommandLimits {
        &self.shared.limits
    }

    /// The id of the cluster, once this server belongs to one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.shared.cluster_id.get().copied()
    }

    /// The longest election timeout.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.shared.election_timeout
    }

    /// The current state of the server. Reading it takes no lock.
    #[must_use]
    pub fn state(&self) -> ServerState {
        self.shared.state.get()
    }

    /// Waits until the state of the server satisfies `holds`, and returns that state.
    pub async fn wait_until(&self, holds: impl Fn(&ServerState) -> bool) -> ServerState {
        self.shared.state.wait_until(holds).await
    }

    /// Completes when a connection that is served only while auth is enabled must close.
    pub async fn auth_ended(&self) {
        /// The time for responses in flight, such as that to `auth disable`.
        const LAST_RESPONSES_TIME: Duration = Duration::from_secs(1);
        self.wait_until(|state| state.is_auth_enabled).await;
        self.wait_until(|state| !state.is_auth_enabled).await;
        tokio::time::sleep(LAST_RESPONSES_TIME).await;
    }

    /// Subscribes to the records that the server logs from now on. They contain paths and
    /// addresses, so a front end must authorize its client first.
    #[must_use]
    pub fn subscribe_to_log(&self) -> LogSubscription {
        self.shared.log.subscribe()
    }

    /// Returns a view when this server has reached `revision`, or else after `timeout`. A worker
    /// uses it to continue requests that the service has already admitted, and must authorize
    /// them again on this view.
    pub(super) async fn view_at_least(
        &self,
        revision: Revision,
        timeout: Duration,
    ) -> Result<Arc<View>, ServiceError> {
        let operation = Operation::WaitForRevision(revision);
        into_view(self.call_unrecorded(Caller::Server, operation, (self.now(), timeout)).await?)
    }

    /// Returns a view that is not older than any that was returned before.
    pub(super) async fn current_view(&self) -> Result<Arc<View>, ServiceError> {
        self.view_at_least(Revision(0), TIMEOUT_MAX).await
    }

    /// Passes a watch to the hub of this handle's worker.
    pub(super) async fn subscribe(&self, subscription: Subscription) -> Result<(), ServiceError> {
        self.subscriptions.send(subscription).await.map_err(|_| ServiceError::shutting_down())
    }

    pub(super) fn watches(&self) -> &Arc<SharedRegistry> {
        &self.watches
    }

    pub(super) fn submit(&self, batch: &mut Vec<Submission>) {
        self.shared.queue.append(batch);
    }

    pub(super) fn snapshot_downloads(&self) -> &Permits {
        &self.shared.snapshot_downloads
    }

    pub(super) fn loads(&self) -> &LoadThreads {
        &self.shared.loads
    }

    pub(super) fn measuring(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.shared.measuring)
    }

    pub(super) fn uploading(&self) -> &Semaphore {
        &self.shared.uploading
    }

    pub(super) fn passwords(&self) -> &Passwords {
        &self.shared.passwords
    }

    pub(super) fn issued_tokens(&self) -> &Mutex<IssuedTokens> {
        &self.shared.issued_tokens
    }

    pub(super) fn login_policy(&self) -> &LoginPolicy {
        &self.shared.login_policy
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn worker(&self) -> u16 {
        self.worker
    }

    /// The time on the clock of the service.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.shared.started.elapsed()
    }
}

pub(super) fn into_view(response: Response) -> Result<Arc<View>, ServiceError> {
    match response.body {
        ResponseBody::View(view) => Ok(view),
        _ => Err(ServiceError::not_applied(ErrorKind::Internal, "a read returned no view")),
    }
}
