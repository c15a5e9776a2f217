//! The state that all calls of a client share: settings, server pool and session. The calls are in
//! `requests.rs`, `scan.rs`, `snapshot.rs`, `reserve.rs` and `admin.rs`.

use super::cause::Cause;
use super::diagnose::{Diagnoses, Diagnosis};
use super::endpoint::Endpoint;
use super::error::{ClientError, ServerCondition};
use super::options::{Redirect, Settings, check_timeout};
use super::security::Security;
use super::server_pool::{ServerIndex, ServerPool};
use super::session::{RequestId, Sessions};
use crate::config::parse_endpoint;
use crate::wire::Route;
use std::sync::Arc;
use std::time::Duration;

/// Sends requests to one cluster and retries them safely. Clones share their connections and
/// their session.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    pub(super) inner: Arc<Inner>,
}

/// What the clones of a transport share.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) options: Settings,
    pub(super) pool: Arc<ServerPool>,
    pub(super) sessions: Arc<Sessions>,
    pub(super) diagnoses: Diagnoses,
}

impl Transport {
    /// Validates the settings. The first call opens the first connection.
    pub(crate) fn new(options: Settings) -> Result<Transport, ClientError> {
        let mut endpoints = options.endpoints.clone();
        if options.redirect == Redirect::Never {
            endpoints.truncate(1);
        }
        if endpoints.is_empty() {
            return Err(ClientError::Invalid("a client needs at least one endpoint".to_owned()));
        }
        check_timeout(options.timeout)?;
        let pool = Arc::new(ServerPool::new(endpoints, &options));
        let (sessions, diagnoses) = (Arc::new(Sessions::new()), Diagnoses::default());
        Ok(Transport { inner: Arc::new(Inner { options, pool, sessions, diagnoses }) })
    }

    /// The writes of this client's session that ended as unknown, or whose future was dropped
    /// before it ended, oldest first. Each can be repeated under its name. A session has room for
    /// a few thousand; the oldest are forgotten when that is needed for new ones.
    pub(crate) fn unknown_writes(&self) -> Vec<RequestId> {
        self.inner.sessions.unknown()
    }

    /// How the connections are secured.
    pub(crate) fn security(&self) -> &Security {
        &self.inner.options.security
    }

    /// The servers that are known: those that were given, then those that others spoke of.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.inner.pool.endpoints().into_values().collect()
    }
}

impl Inner {
    /// Which servers may answer.
    pub(super) fn route(&self) -> Route {
        match self.options.redirect {
            Redirect::Follow => Route::Any,
            Redirect::Never => Route::LeaderOnly,
        }
    }

    /// How long a call may take that says so itself, or does not.
    pub(super) fn timeout(&self, own: Option<Duration>) -> Result<Duration, ClientError> {
        own.map_or(Ok(self.options.timeout), check_timeout)
    }

    pub(super) fn find(&self, endpoint: &Endpoint) -> Result<ServerIndex, ServerCondition> {
        let mut endpoint = endpoint.clone();
        // The pool has the address of a URL.
        endpoint.address = parse_endpoint(&endpoint.address).map_or(endpoint.address, |it| it.0);
        let found = self.pool.find_or_add(&endpoint);
        found.ok_or_else(|| ServerCondition::Failed(Cause::other("too many known servers")))
    }

    /// Returns the state of all servers, for an error to report.
    pub(super) async fn diagnose(&self, patience: Duration) -> Diagnosis {
        self.diagnoses.diagnose(&self.pool, patience).await
    }
}
