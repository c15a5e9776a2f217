//! The client library of the first release, on which [`kvstore::Client`](crate::Client) stands. New
//! programs use that one.
//!
//! A [`Client`] is cheap to clone and meant to be shared. All clones use one connection per server
//! and send their requests down it without waiting for each other. The client finds the leader,
//! follows it when it changes, and tries again until the deadline of a call; what it never does is
//! to guess about the outcome. A call ends as *done*, as *refused: nothing happened*, or as
//! *unknown*, see [`ClientError::is_definite`].
//!
//! Writes belong to a session, which the client opens by itself with the first write. Because of
//! it, a write that is sent again after a lost connection, through whichever server, is applied
//! once. A write that ends as unknown carries its [`RequestId`]; repeating it under that name, also
//! from another process, is safe as well.
//!
//! ```no_run
//! use kvstore::client::{Client, ClientOptions};
//!
//! # async fn example() -> Result<(), kvstore::client::ClientError> {
//! let client = Client::new(ClientOptions::default())?;
//! let written = client.set("ana", "4").await?;
//! let read = client.get("ana").await?;
//! assert!(read.revision >= written.revision);
//! assert_eq!(read.found.map(|found| found.value), Some("4".into()));
//! # Ok(())
//! # }
//! ```
//!
//! Read on in this order: `connection` and `connection_task` move bytes, `server_pool` knows the
//! servers, `session` numbers the writes, `call` makes attempts, `outcome` decides what they amount
//! to, and `other_leader` leaves a server that keeps a request while another one leads.
//! `status` tells how the cluster is, and `admin` changes it.

/// Reports something to `tracing`, if the feature of that name is on.
macro_rules! report {
    ($level:ident, $($what:tt)*) => {
        #[cfg(feature = "tracing")]
        tracing::event!(target: "kvstore::client", tracing::Level::$level, $($what)*)
    };
}

mod admin;
mod call;
mod connection;
mod connection_task;
mod diagnose;
mod error;
mod options;
mod other_leader;
mod outcome;
mod query;
mod reserve;
mod scan;
mod server_pool;
mod session;
#[cfg(feature = "server")]
mod snapshot;
mod status;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;

pub use error::{ClientError, ServerCondition, ServerReport};
pub use options::{ClientOptions, Endpoint, Redirect, WriteOptions};
pub use scan::{Rest, Scan, ScanResult, ScanStream};
pub(crate) use scan::{ScanError, ScannedKeys};
pub(crate) use server_pool::RetryLimit;
pub use session::{RequestId, RequestIdError};
#[cfg(feature = "server")]
pub use snapshot::SnapshotStream;
pub use status::{ClusterStatus, ServerStatus};

use crate::store::{Condition, LeaseId, Operation, Reply};
use crate::wire::query::StoreAnswer;
use crate::wire::request::{Get, Log, Request};
use crate::wire::response::{Found, LogEntries, StatusReport, Value};
use crate::wire::{Consistency, Response, Route};
use bytes::Bytes;
use call::{Call, CallKind, WriteBody};
use diagnose::Diagnoses;
use options::check_timeout;
use server_pool::ServerPool;
use session::Sessions;
use std::sync::Arc;
use std::time::Duration;

/// A client of one cluster. Clones share everything, their session included.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
}

/// What the clones of a client share.
#[derive(Debug)]
struct Inner {
    options: ClientOptions,
    pool: Arc<ServerPool>,
    sessions: Arc<Sessions>,
    diagnoses: Diagnoses,
    /// When calls give up on servers that cannot be reached.
    retry_limit: RetryLimit,
}

impl Client {
    /// A client with these options. Nothing is connected before the first call, which must run
    /// inside a tokio runtime.
    pub fn new(options: ClientOptions) -> Result<Client, ClientError> {
        Client::with_retry_limit(options, RetryLimit::Unlimited)
    }

    /// A client that may give up on servers that cannot be reached before its time is over.
    pub(crate) fn with_retry_limit(
        options: ClientOptions,
        retry_limit: RetryLimit,
    ) -> Result<Client, ClientError> {
        let mut endpoints = options.endpoints.clone();
        if options.redirect == Redirect::Never {
            endpoints.truncate(1);
        }
        if endpoints.is_empty() {
            return Err(ClientError::Invalid("a client needs at least one endpoint".to_owned()));
        }
        check_timeout(options.timeout)?;
        let pool = Arc::new(ServerPool::new(endpoints, options.cluster.clone()));
        let sessions = Arc::new(Sessions::new());
        let diagnoses = Diagnoses::default();
        Ok(Client { inner: Arc::new(Inner { options, pool, sessions, diagnoses, retry_limit }) })
    }

    /// Reads a key: everything that was acknowledged to any client before is visible.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Value, ClientError> {
        let key = Bytes::copy_from_slice(key.as_ref());
        without_lease(self.read(key, Consistency::Linearizable, None).await?)
    }

    /// Reads a key as some server has it, which may be out of date. Needs no leader.
    pub async fn get_stale(&self, key: impl AsRef<[u8]>) -> Result<Value, ClientError> {
        let key = Bytes::copy_from_slice(key.as_ref());
        without_lease(self.read(key, Consistency::Stale, None).await?)
    }

    pub(crate) async fn read(
        &self,
        key: Bytes,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Result<Response, ClientError> {
        let (route, timeout) = (self.inner.route(), self.inner.timeout(timeout)?);
        let get = Request::Get(Get { timeout_ms: 0, consistency, route, key });
        Call::new(&self.inner, CallKind::Read(get), timeout).run().await
    }

    /// Gives a key a value.
    pub async fn set(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Reply, ClientError> {
        let (key, value) = (key.as_ref(), value.as_ref());
        let operation = Operation::Set { key, value, condition: Condition::None };
        self.write(operation, WriteOptions::default()).await
    }

    /// Removes a key. That there was none is no error; the reply tells.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Reply, ClientError> {
        let operation = Operation::Delete { key: key.as_ref(), condition: Condition::None };
        self.write(operation, WriteOptions::default()).await
    }

    /// Removes all keys that begin with a prefix.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<Reply, ClientError> {
        let operation = Operation::DeletePrefix { prefix: prefix.as_ref() };
        self.write(operation, WriteOptions::default()).await
    }

    /// Carries out one operation. The reply's outcome is never a refusal, those are errors; a
    /// condition that did not hold is an outcome.
    pub async fn write(
        &self,
        operation: Operation<'_>,
        options: WriteOptions,
    ) -> Result<Reply, ClientError> {
        let timeout = self.inner.timeout(options.timeout)?;
        let kind = CallKind::Write(WriteBody::Operation(operation), options.request);
        let call = Call::new(&self.inner, kind, timeout);
        match call.run().await? {
            Response::Written(reply) => Ok(reply),
            other => Err(ClientError::Invalid(diagnose::unexpected(other).to_string())),
        }
    }

    /// The writes of this client's session that ended as unknown, or whose future was dropped
    /// before it ended, oldest first. Each can be repeated under its name. A session has room for
    /// a few thousand; the oldest are forgotten when that is needed for new ones.
    pub fn unknown_writes(&self) -> Vec<RequestId> {
        self.inner.sessions.unknown()
    }

    /// The servers that are known: those that were given, then those that others spoke of.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.inner.pool.endpoints()
    }

    /// Asks one server about itself, with or without a leader.
    pub async fn status(&self, endpoint: &Endpoint) -> Result<StatusReport, ServerCondition> {
        let index = self.inner.find(endpoint)?;
        let patience = diagnose::STATUS_TIMEOUT.min(self.inner.options.timeout);
        diagnose::status(&self.inner, index, patience).await
    }

    /// Reads at most `limit` entries of one server's log from the index `from` on, in words.
    pub async fn log(
        &self,
        endpoint: &Endpoint,
        from: u64,
        limit: u32,
    ) -> Result<LogEntries, ServerCondition> {
        let index = self.inner.find(endpoint)?;
        let request = Request::Log(Log { timeout_ms: 0, from, limit });
        match diagnose::ask(&self.inner, index, request, self.inner.options.timeout).await? {
            Response::LogEntries(entries) => Ok(entries),
            other => Err(diagnose::unexpected(other)),
        }
    }
}

impl Inner {
    /// Which servers may answer.
    fn route(&self) -> Route {
        match self.options.redirect {
            Redirect::Follow => Route::Any,
            Redirect::Never => Route::LeaderOnly,
        }
    }

    /// How long a call may take that says so itself, or does not.
    fn timeout(&self, own: Option<Duration>) -> Result<Duration, ClientError> {
        own.map_or(Ok(self.options.timeout), check_timeout)
    }

    fn find(&self, endpoint: &Endpoint) -> Result<server_pool::ServerIndex, ServerCondition> {
        let found = self.pool.find_or_add(endpoint);
        found.ok_or_else(|| ServerCondition::Failed("too many known servers".to_owned()))
    }
}

/// What the answer to a get has found, with the lease of the key; or the answer, if it is another.
pub(crate) fn found_by_get(response: Response) -> Result<(Value, Option<LeaseId>), Box<Response>> {
    match response {
        Response::Value(mut value) => {
            // A slice would keep all that was read with it for as long as it lives.
            if let Some(found) = &mut value.found {
                found.value = Bytes::copy_from_slice(&found.value);
            }
            Ok((value, None))
        }
        Response::Store(ref answer) if let StoreAnswer::LeasedKey(revision, key) = &**answer => {
            let found = Some(Found { state: key.state, value: key.value.clone() });
            Ok((Value { revision: *revision, found }, key.lease))
        }
        other => Err(Box::new(other)),
    }
}

fn without_lease(response: Response) -> Result<Value, ClientError> {
    let found = found_by_get(response).map(|(value, _)| value);
    found.map_err(|other| ClientError::Invalid(diagnose::unexpected(*other).to_string()))
}
