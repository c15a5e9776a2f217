//! Administrative calls: status, logs, membership changes and leadership transfers.

use super::call::{Call, CallKind};
use super::diagnose;
use super::endpoint::Endpoint;
use super::error::{ClientError, ServerCondition};
use super::login::login_timeout;
use super::status::{ClusterStatus, ServerStatus};
use super::transport::Transport;
use crate::store::Revision;
use crate::store::auth::AuthError;
use crate::wire::Response;
use crate::wire::admin::{Change, Changed, MemberChange, Transfer, Transferred};
use crate::wire::auth::{AuthRequest, AuthResponse};
use crate::wire::query::{FeatureReport, Features, StoreAnswer};
use crate::wire::request::{Log, Request};
use crate::wire::response::{LogEntries, StatusReport};
use std::time::Duration;

impl Transport {
    /// Asks all known servers about themselves at the same time, and those that these know of.
    /// Needs no leader.
    pub(crate) async fn cluster_status(&self) -> ClusterStatus {
        let patience = self.status_patience();
        let found = diagnose::status_of_all(&self.inner.pool, patience).await;
        let mut servers: Vec<ServerStatus> = found.into_values().collect();
        servers.sort_by(|left, right| left.endpoint.id.cmp(&right.endpoint.id));
        ClusterStatus { servers }
    }

    /// What the servers said about why none of them leads, a line for each reason, when they were
    /// asked for the latest [`ClientError::NoLeader`]. There may be nothing beyond what that says.
    pub(crate) fn why_no_leader(&self) -> Vec<String> {
        self.inner.diagnoses.latest().map(|found| found.reasons).unwrap_or_default()
    }

    /// Asks one server about itself, with or without a leader.
    pub(crate) async fn status(
        &self,
        endpoint: &Endpoint,
    ) -> Result<StatusReport, ServerCondition> {
        let index = self.inner.find(endpoint)?;
        let patience = self.status_patience();
        diagnose::status(&self.inner.pool, index, patience).await
    }

    /// The leader's warning that a revision is too large for the history, if it gives one in time.
    pub(crate) async fn oversized_revision_warning(&self, revision: Revision) -> Option<String> {
        let pool = &self.inner.pool;
        let patience = self.status_patience();
        let report = diagnose::status(pool, pool.likely_leader(), patience).await.ok()?;
        report.oversized_revision_warning(revision).cloned()
    }

    /// Reads at most `limit` entries of one server's log from the index `from` on, in words.
    pub(crate) async fn log(
        &self,
        endpoint: &Endpoint,
        from: u64,
        limit: u32,
    ) -> Result<LogEntries, ServerCondition> {
        let index = self.inner.find(endpoint)?;
        let request = Request::Log(Log { timeout_ms: 0, from, limit });
        match diagnose::ask(&self.inner.pool, index, request, self.inner.options.timeout.into())
            .await?
        {
            Response::LogEntries(entries) => Ok(entries),
            other => Err(diagnose::unexpected(other)),
        }
    }

    /// Asks one server about feature levels and its history.
    pub(crate) async fn features(
        &self,
        server: &Endpoint,
    ) -> Result<FeatureReport, ServerCondition> {
        let index = self.inner.find(server)?;
        let patience = self.status_patience();
        let request = Request::Features(Features { timeout_ms: 0 });
        match diagnose::ask(&self.inner.pool, index, request, patience).await? {
            Response::Store(answer) if let StoreAnswer::Features(report) = *answer => Ok(report),
            other => Err(diagnose::unexpected(other)),
        }
    }

    /// Changes who belongs to the cluster. While another change is under way, or a server that is
    /// to be taken in is not there yet, this waits. It returns once the change is committed; a new
    /// server that is meant to vote does so later, when it has caught up.
    ///
    /// # Errors
    /// [`ClientError::InDoubt`] if the leader did not answer: the members tell what became of it.
    pub(crate) async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<Changed, ClientError> {
        let request = Request::Change(Change { timeout_ms: 0, change });
        match self.administer(request).await? {
            Response::Changed(changed) => Ok(changed),
            other => Err(ClientError::Invalid(diagnose::unexpected(other).to_string())),
        }
    }

    /// Hands leadership to a voter, or to whichever holds most of the log. It returns once a later
    /// term has begun.
    ///
    /// # Errors
    /// It was refused, the new leader did not take over in time, or no server answered.
    pub(crate) async fn transfer_leadership(
        &self,
        to: Option<&str>,
    ) -> Result<Transferred, ClientError> {
        let to = to.map(str::to_owned);
        let request = Request::Transfer(Transfer { timeout_ms: 0, to });
        match self.administer(request).await? {
            Response::Transferred(transferred) => Ok(transferred),
            other => Err(ClientError::Invalid(diagnose::unexpected(other).to_string())),
        }
    }

    /// Reads or changes users and roles. The inner error is the server's verdict.
    pub(crate) async fn manage_auth(
        &self,
        request: &AuthRequest,
    ) -> Result<Result<AuthResponse, AuthError>, ClientError> {
        Call::new(&self.inner, CallKind::Auth(request), self.inner.options.timeout).run_auth().await
    }

    /// How long one server may take to report its status, including the login.
    pub(super) fn status_timeout(&self) -> Duration {
        let options = &self.inner.options;
        let login = options
            .security
            .account
            .as_ref()
            .map_or(Duration::ZERO, |_| login_timeout(options.timeout));
        (diagnose::STATUS_TIMEOUT + login).min(options.timeout)
    }

    fn status_patience(&self) -> diagnose::Patience {
        diagnose::Patience { response: self.status_timeout(), total: self.inner.options.timeout }
    }

    async fn administer(&self, request: Request) -> Result<Response, ClientError> {
        Call::new(&self.inner, CallKind::Admin(request), self.inner.options.timeout).run().await
    }
}
