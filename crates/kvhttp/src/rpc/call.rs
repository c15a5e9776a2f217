//! What a handler knows about its call and its server.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvstore::Revision;
use kvstore::config::HttpConfig;
use kvstore::frontend::{Handle, Term};
use kvstore::service::{Caller, Operation, Response, ResponseBody, Scope};
use kvstore::store::{FeatureLevel, View};
use kvstore::wire::request::Consistency;
use tonic::Status;

use super::pacer::BYTES_PER_TURN;
use super::reply::Encoding;
use super::worker::Worker;
use crate::etcd::errors;
use crate::pb::etcdserverpb::ResponseHeader;

/// The time that a request has for queues and disks, in addition to two elections.
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// One call. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    worker: Rc<Worker>,
    encoding: Encoding,
    timeout: Duration,
}

impl Call {
    /// `client_timeout` is the call's `grpc-timeout`.
    pub(crate) fn new(
        worker: Rc<Worker>,
        encoding: Encoding,
        client_timeout: Option<Duration>,
    ) -> Call {
        let timeout_max = REQUEST_TIMEOUT_BASE + 2 * worker.handle.election_timeout();
        let timeout = client_timeout.map_or(timeout_max, |timeout| timeout.min(timeout_max));
        Call { worker, encoding, timeout }
    }

    /// The handle of the worker that serves this call.
    pub(crate) fn handle(&self) -> &Handle {
        &self.worker.handle
    }

    pub(crate) fn caller(&self) -> Caller {
        Caller::Anonymous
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

    /// Returns a view of the store, and the header of a response that is read from it.
    pub(crate) async fn read(
        &self,
        consistency: Consistency,
    ) -> Result<(Arc<View>, Option<ResponseHeader>), Status> {
        let level = FeatureLevel::ETCD;
        let response =
            self.request(Operation::Read { consistency, level, scope: Scope::Root }).await?;
        match response.body {
            ResponseBody::View(view) => Ok((view, self.header(response.term, response.revision))),
            _ => Err(Status::internal("a read returned no view")),
        }
    }
}
