//! The state of one call: its request, its deadline and its attempts. `retry.rs` runs it.

use super::attempts::Attempts;
use super::diagnose;
use super::error::ClientError;
use super::options::Redirect;
use super::server_pool::PooledConnection;
use super::session::RequestId;
use super::stream_link::StreamLink;
use super::transport::Inner;
use crate::store::prefix_quota::QuotaChange;
use crate::store::txn::Transaction;
use crate::store::usage::UsageQuery;
use crate::store::{Action, Operation};
use crate::wire::auth::AuthRequest;
use crate::wire::feed::FeedRequest;
use crate::wire::request::Request;
use crate::wire::snapshot::ExportRequest;
use crate::wire::{Consistency, Kind};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// With less time than this left, or a quarter of all, no further attempt is made: it would be in
/// doubt more often than answered.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);

/// Of its time a read gives one server a third, and no less than this.
const READ_SHARE: u32 = 3;
const READ_PATIENCE_MIN_MS: u32 = 300;

/// A longer timeout, and one without end, comes to thirty years: clocks have an end.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// What is asked, and of whom.
pub(super) struct Call<'a> {
    pub(super) inner: &'a Inner,
    pub(super) kind: CallKind<'a>,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    attempts: Mutex<Attempts>,
}

/// What is asked.
pub(super) enum CallKind<'a> {
    /// Something that changes nothing.
    Read(Request),
    /// A linearizable transaction that changes nothing.
    ReadTxn(&'a Transaction),
    /// A snapshot in another format.
    #[cfg_attr(not(feature = "server"), expect(dead_code, reason = "only servers have snapshots"))]
    Export(ExportRequest),
    /// Committed entries.
    Feed(FeedRequest),
    /// A measurement of what fills the store.
    Usage(&'a UsageQuery, Consistency),
    /// What the clients of the cluster do.
    Activity,
    /// The quotas of prefixes, after this change. It has no session.
    Quota(Option<&'a QuotaChange>),
    /// A write, perhaps one that was tried before under this name.
    Write(WriteBody<'a>, Option<RequestId>),
    /// Something for the leader that no session makes safe to repeat.
    Admin(Request),
    /// A request about users and roles, which any server accepts. A change has no session.
    Auth(&'a AuthRequest),
}

/// What a write does.
#[derive(Clone, Copy)]
pub(super) enum WriteBody<'a> {
    Operation(Operation<'a>),
    Action(&'a Action),
}

impl CallKind<'_> {
    /// Whether the request sets a password.
    pub(super) fn has_password(&self) -> bool {
        matches!(
            self,
            CallKind::Auth(AuthRequest::AddUser(_, Some(_)) | AuthRequest::SetPassword(..))
        )
    }

    /// Whether the call changes nothing, so that it can always be retried.
    pub(super) fn is_read(&self) -> bool {
        match self {
            CallKind::Read(_)
            | CallKind::ReadTxn(_)
            | CallKind::Export(_)
            | CallKind::Feed(_)
            | CallKind::Usage(..)
            | CallKind::Activity => true,
            CallKind::Quota(change) => change.is_none(),
            CallKind::Write(..) | CallKind::Admin(_) => false,
            CallKind::Auth(request) => matches!(
                request,
                AuthRequest::Status
                    | AuthRequest::ListUsers
                    | AuthRequest::GetUser(_)
                    | AuthRequest::ListRoles
                    | AuthRequest::GetRole(_)
            ),
        }
    }

    /// The kind of its response, if that is not a [`Response`](crate::wire::Response).
    pub(super) fn report_kind(&self) -> Option<Kind> {
        match self {
            CallKind::Feed(_) => Some(Kind::FEED_PAGE),
            CallKind::Usage(..) => Some(Kind::USAGE_REPORT),
            CallKind::Activity => Some(Kind::ACTIVITY_REPORT),
            CallKind::Quota(_) => Some(Kind::QUOTA_REPORT),
            _ => None,
        }
    }

    /// Whether the call can be sent again after an attempt with an unknown outcome.
    pub(super) fn is_repeatable(&self) -> bool {
        self.is_read() || matches!(self, CallKind::Write(..))
    }
}

/// Without a tokio runtime nothing can be sent.
pub(super) fn check_runtime() -> Result<(), ClientError> {
    let text = "a call must run inside a tokio runtime; use kvstore::blocking without one";
    Handle::try_current().map(drop).map_err(|_| ClientError::Invalid(text.to_owned()))
}

impl<'a> Call<'a> {
    pub(super) fn new(inner: &'a Inner, kind: CallKind<'a>, timeout: Duration) -> Call<'a> {
        let request = match &kind {
            CallKind::Write(_, request) => *request,
            _ => None,
        };
        let reserved = request.and_then(|request| inner.sessions.take_reserved(&request));
        let attempts = Mutex::new(Attempts::at(request, reserved));
        let timeout = timeout.min(TIMEOUT_MAX);
        Call { inner, kind, timeout, deadline: Instant::now() + timeout, attempts }
    }

    pub(super) fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection that goes on delivering the answer to a scan, or a snapshot.
    pub(super) fn take_stream(&self) -> Option<StreamLink> {
        self.attempts().stream_link.take().map(|link| *link)
    }

    pub(super) fn started_at(&self) -> Instant {
        self.deadline - self.timeout
    }

    /// So much before the deadline the servers are asked how they are.
    pub(super) fn diagnosis_time(&self) -> Duration {
        diagnose::STATUS_TIMEOUT.min(self.timeout / 2)
    }

    /// How much longer the caller waits, as servers are told.
    pub(super) fn remaining_ms(&self) -> u32 {
        let remaining = self.deadline.saturating_duration_since(Instant::now()).as_millis();
        u32::try_from(remaining).unwrap_or(u32::MAX).max(1)
    }

    /// How long a server may take. A read that it cannot answer is asked of another one in time,
    /// if there is one: it may be cut off, or lack what others hold.
    pub(super) fn patience_ms(&self, pooled: &PooledConnection) -> u32 {
        let remaining = self.remaining_ms();
        match (&self.kind, self.inner.options.redirect) {
            // Another server would take as long.
            (CallKind::Usage(..), _) => remaining,
            (kind, Redirect::Follow) if kind.is_read() && pooled.others > 0 => {
                remaining.min((remaining / READ_SHARE).max(READ_PATIENCE_MIN_MS))
            }
            _ => remaining,
        }
    }

    /// Whether there is time for another attempt.
    pub(super) fn has_time_for_another(&self, pause: Duration) -> bool {
        self.remaining() >= pause + ATTEMPT_MIN.min(self.timeout / 4)
    }

    /// How much longer the caller waits.
    pub(super) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl PooledConnection {
    /// The server's id.
    pub(super) fn server(&self) -> String {
        self.connection.welcome.node.clone()
    }
}
