//! What a handler knows about its call and its server.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvstore::Revision;
use kvstore::config::HttpConfig;
use kvstore::frontend::{Handle, InFlight, Term};
use kvstore::service::{
    Caller, ErrorKind, Operation, Proposal, Response, ResponseBody, Scope, ServiceError,
};
use kvstore::store::auth::Auth;
use kvstore::store::nested::NestedTxn;
use kvstore::store::{self, FeatureLevel, HasValues, Keys, Unloaded, View};
use kvstore::wire::request::Consistency;
use tonic::Status;

use super::credentials::Credentials;
use super::pacer::BYTES_PER_TURN;
use super::reply::Encoding;
use super::worker::Worker;
use crate::errors;
use crate::pb::etcdserverpb::ResponseHeader;

/// The time that a request has for queues and disks, in addition to two elections.
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// How long a request to the service may take.
pub(super) fn request_timeout(handle: &Handle) -> Duration {
    REQUEST_TIMEOUT_BASE + 2 * handle.election_timeout()
}

/// One call. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    worker: Rc<Worker>,
    caller: Caller,
    jwt: Option<Rc<[u8]>>,
    encoding: Encoding,
    timeout: Duration,
    /// Whether etcd's Go client makes the call.
    pub(crate) is_go_client: bool,
}

impl Call {
    /// Creates an anonymous call. `client_timeout` is the call's `grpc-timeout`.
    pub(crate) fn new(
        worker: Rc<Worker>,
        encoding: Encoding,
        client_timeout: Option<Duration>,
    ) -> Call {
        let timeout_max = request_timeout(&worker.handle);
        let timeout = client_timeout.map_or(timeout_max, |timeout| timeout.min(timeout_max));
        Call {
            worker,
            caller: Caller::Anonymous,
            jwt: None,
            encoding,
            timeout,
            is_go_client: false,
        }
    }

    pub(crate) fn with_caller(self, credentials: impl Into<Credentials>) -> Call {
        let Credentials { caller, jwt } = credentials.into();
        Call { caller, jwt, ..self }
    }

    /// Prepares a call that can last for hours; see [`Handle::lasting_caller`].
    pub(crate) async fn lasting(self) -> Call {
        Call { caller: self.handle().lasting_caller(self.caller()).await, ..self }
    }

    /// Fails if the call began with a JWT that has since expired or been revoked.
    pub(crate) async fn check_jwt(&self) -> Result<(), ServiceError> {
        match &self.jwt {
            // While auth is disabled, the token does not matter.
            Some(jwt) if self.handle().token_caller(jwt).await? == Caller::INVALID => {
                Box::pin(self.clone().with_caller(Caller::INVALID).check_access(Scope::AnyUser))
                    .await
            }
            _ => Ok(()),
        }
    }

    /// The handle of the worker that serves this call.
    pub(crate) fn handle(&self) -> &Handle {
        &self.worker.handle
    }

    pub(crate) fn caller(&self) -> Caller {
        self.caller.clone()
    }

    /// The timeout for one request to the service. A call may make several, and may wait without
    /// limit between them: it is dropped at the client's deadline.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The encoding of this call's replies.
    pub(crate) fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// The `[http]` table of the configuration.
    pub(crate) fn settings(&self) -> &HttpConfig {
        &self.worker.shared.settings
    }

    /// The server's only value of type `T`, created on first use.
    pub(crate) fn shared<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.worker.shared.state()
    }

    /// Waits for a turn of the worker in which no other call does a millisecond or two of work.
    pub(crate) async fn take_turn(&self) {
        self.worker.pacer.pace(BYTES_PER_TURN).await;
    }

    /// Runs work on a large request on another thread.
    pub(crate) async fn off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        self.worker.shared.off_thread(work).await
    }

    /// The `header` field of a response.
    pub(crate) fn header(&self, term: Term, revision: Revision) -> Option<ResponseHeader> {
        let state = self.handle().state();
        Some(ResponseHeader {
            cluster_id: state.cluster_id,
            member_id: state.member_id,
            revision: i64::try_from(revision.0).unwrap_or(i64::MAX),
            raft_term: term.0,
        })
    }

    /// Makes a request to the service.
    pub(crate) async fn request(&self, operation: Operation) -> Result<Response, Status> {
        self.handle().call(self.caller(), operation, self.timeout).await.map_err(errors::service)
    }

    /// Validates and applies an encoded command.
    pub(crate) async fn write(&self, command: Bytes) -> Result<Response, Status> {
        self.handle().write(self.caller(), command, self.timeout).await.map_err(errors::service)
    }

    /// Applies a put or a delete. The future does not borrow the key and the value.
    pub(crate) fn write_key(
        &self,
        operation: store::Operation<'_>,
    ) -> impl Future<Output = Result<Response, Status>> + use<'_> {
        let proposal = Proposal::of_operation(operation, self.handle().limits());
        async { self.request(Operation::Propose(proposal.map_err(errors::service)?)).await }
    }

    /// Applies a transaction whose response also reveals the keys in `reads`.
    pub(crate) async fn write_txn(
        &self,
        txn: NestedTxn,
        reads: Vec<Keys>,
    ) -> Result<Response, Status> {
        let mut proposal = Proposal::of_txn(txn, self.handle().limits());
        // An anonymous write is applied only while auth is disabled.
        if !reads.is_empty() && self.caller != Caller::Anonymous {
            proposal = proposal.and_then(|it| it.reading(reads));
        }
        self.request(Operation::Propose(proposal.map_err(errors::service)?)).await
    }

    /// Loads the stored values of a result.
    pub(crate) async fn load<T: HasValues + Send + 'static>(
        &self,
        unloaded: Unloaded<T>,
    ) -> Result<T, Status> {
        self.handle().load(unloaded).await.map_err(errors::service)
    }

    /// Returns a view of the store, and the header of a response that is read from it. The response
    /// must reveal no more than `scope`.
    pub(crate) async fn read(
        &self,
        consistency: Consistency,
        scope: Scope,
    ) -> Result<(Arc<View>, Option<ResponseHeader>), Status> {
        let (view, header, _) = self.read_keys(consistency, scope).await?;
        Ok((view, header))
    }

    /// Like [`read`](Self::read). The request is recorded when the last result is dropped.
    pub(crate) async fn read_keys(
        &self,
        consistency: Consistency,
        scope: Scope,
    ) -> Result<(Arc<View>, Option<ResponseHeader>, InFlight), Status> {
        let read = Operation::Read { consistency, level: FeatureLevel::ETCD, scope };
        let read = self.handle().call_to_read(self.caller(), read, self.timeout).await;
        match read.map_err(errors::service)? {
            (Response { term, revision, body: ResponseBody::View(view) }, in_flight) => {
                Ok((view, self.header(term, revision), in_flight))
            }
            _ => Err(Status::internal("a read returned no view")),
        }
    }

    /// Checks the caller of a call that must also work without a leader. While auth is enabled and
    /// a leader responds, the check includes every acknowledged change of permissions.
    pub(crate) async fn check_access(&self, scope: Scope) -> Result<(), ServiceError> {
        self.checked_auth(scope).await.map(drop)
    }

    /// Like [`check_access`](Self::check_access), and returns the users and roles that it has used.
    pub(crate) async fn checked_auth(&self, scope: Scope) -> Result<Arc<Auth>, ServiceError> {
        let auth_of = async |consistency, timeout| {
            let needs = (consistency, FeatureLevel::BASE);
            let view = self.handle().read(self.caller(), needs, scope.clone(), timeout).await;
            view.map(|view| Arc::clone(view.auth()))
        };
        let is_decided = |result: &Result<Arc<Auth>, ServiceError>| {
            result.as_ref().err().is_none_or(|error| matches!(error.kind, ErrorKind::Auth(_)))
        };
        let local = auth_of(Consistency::Stale, self.timeout).await;
        match &local {
            Ok(auth) if !auth.is_enabled() => local,
            // A server that has just restarted cannot decide alone.
            _ if !is_decided(&local) => auth_of(Consistency::Linearizable, self.timeout).await,
            _ if self.handle().state().has_leader => {
                let timeout = self.handle().election_timeout().min(self.timeout / 2);
                let current = auth_of(Consistency::Linearizable, timeout).await;
                if is_decided(&current) { current } else { local }
            }
            _ => local,
        }
    }

    /// Like [`check_access`](Self::check_access), with etcd's errors.
    pub(crate) async fn authorize(&self, scope: Scope) -> Result<(), Status> {
        self.check_access(scope).await.map_err(errors::service)
    }

    /// Returns `error`, unless the caller may not make the call at all.
    pub(crate) async fn reject(&self, scope: Scope, error: Status) -> Status {
        Box::pin(self.authorize(scope)).await.err().unwrap_or(error)
    }
}
