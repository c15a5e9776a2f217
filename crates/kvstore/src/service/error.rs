//! Why a request was not served, and whether it can have had an effect.

use std::num::NonZeroU32;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::store::LoadError;
use crate::store::auth::AuthError;
use crate::store::command::Invalid;
use crate::wire::response::{LeaderHint, ServerState};

/// A request was not served. The details are boxed to keep a `Result` small.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", .0.message)]
pub struct ServiceError(Box<ErrorDetails>);

/// The fields of a [`ServiceError`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErrorDetails {
    /// What went wrong.
    pub kind: ErrorKind,
    /// Whether the request can have changed anything.
    pub effect: Effect,
    /// What went wrong and what to do next, in words.
    pub message: String,
    /// The role and term of this server, where they explain the error.
    #[serde(skip)]
    pub server: Option<ServerState>,
    /// The last leader that this server knew.
    #[serde(skip)]
    pub leader: Option<LeaderHint>,
    /// The outage during which the request waited for a leader in vain.
    #[serde(skip)]
    pub outage: Option<Outage>,
    /// Distinguishes errors of one kind. Only the server that created the error knows it.
    #[serde(skip)]
    pub cause: Option<ErrorCause>,
}

/// The causes that share an [`ErrorKind`] with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCause {
    /// The write would exceed the storage quota.
    Quota,
    /// An active alarm forbids the write.
    Alarm,
    /// The transaction was applied, but a compaction has removed its results.
    ResultsLost,
}

/// The kinds of errors. Their order is part of the forwarding protocol: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request needs the leader, and this server is not the leader.
    NotLeader,
    /// This server knows no leader.
    NoLeader,
    /// A limit on the requests in flight was reached.
    Overloaded,
    /// The request, a key or a value exceeds a size limit.
    TooLarge,
    /// The request is malformed or impossible.
    Invalid,
    /// The deadline has passed.
    Timeout,
    /// The server is shutting down.
    ShuttingDown,
    /// The disk is full.
    NoSpace,
    /// This server is not a working member of a cluster. Another server may be.
    NotReady,
    /// The request needs a newer version of kvctl on some member.
    Unsupported,
    /// Something went wrong inside the server.
    Internal,
    /// Another operation must finish first.
    Busy,
    /// The server that is to be added has not asked to join.
    NotAnnounced,
    /// The caller may not make the request, or users and roles cannot be changed as requested.
    Auth(AuthError),
    /// The membership cannot be changed as requested.
    Member(MemberError),
    /// The alarm CORRUPT is active. It can be raised only at feature level 4.
    Corrupt,
    /// The write would exceed the quota of a prefix. Those exist only at feature level 5.
    PrefixQuota,
}

/// Why a [`NumberedChange`](super::NumberedChange) was refused. Add new variants at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberError {
    /// No member or reservation has the number.
    #[error("there is no such member; run `kvctl status`")]
    NotFound,
    /// A member or a reservation has the address.
    #[error("the address is in use; remove the member that has it first")]
    AddressInUse,
    /// Only a learner can be promoted.
    #[error("the member already votes")]
    NotLearner,
    /// The learner has not started, or is behind.
    #[error("the learner has not caught up; retry later")]
    LearnerNotReady,
    /// A cluster needs a voter.
    #[error("the last voter cannot be removed; add another one first")]
    LastVoter,
    /// Too few of the remaining voters respond.
    #[error("the remaining voters would have no quorum; start or remove those that are down first")]
    QuorumAtRisk,
}

/// Whether a failed request can have changed anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// It was not applied, and never will be.
    NotApplied,
    /// It may have been applied, or may be applied later.
    Unknown,
}

/// Identifies one period in which a server has no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage(NonZeroU32);

impl Outage {
    pub(super) const FIRST: Outage = Outage(NonZeroU32::MIN);

    pub(super) fn next(self) -> Outage {
        self.0.checked_add(1).map_or(Outage::FIRST, Outage)
    }
}

impl ServiceError {
    /// The request was not applied, and never will be.
    pub fn not_applied(kind: ErrorKind, message: impl Into<String>) -> ServiceError {
        ServiceError::new(kind, Effect::NotApplied, message.into())
    }

    /// The request may have been applied, or may be applied later.
    pub fn unknown(kind: ErrorKind, message: impl Into<String>) -> ServiceError {
        ServiceError::new(kind, Effect::Unknown, message.into())
    }

    /// The requests in flight already use `bytes` of memory.
    pub(crate) fn overloaded(bytes: u64, bytes_max: u64) -> ServiceError {
        let message = format!(
            "the server is overloaded: requests in flight use {bytes} bytes (limit {bytes_max}); \
             retry later"
        );
        ServiceError::not_applied(ErrorKind::Overloaded, message)
    }

    pub(crate) fn shutting_down() -> ServiceError {
        ServiceError::not_applied(ErrorKind::ShuttingDown, "this server is shutting down")
    }

    fn new(kind: ErrorKind, effect: Effect, message: String) -> ServiceError {
        let (server, leader, outage, cause) = (None, None, None, None);
        let details = ErrorDetails { kind, effect, message, server, leader, outage, cause };
        ServiceError(Box::new(details))
    }

    pub(super) fn with_cause(mut self, cause: ErrorCause) -> ServiceError {
        self.0.cause = Some(cause);
        self
    }

    pub(crate) fn with_effect(mut self, effect: Effect) -> ServiceError {
        self.0.effect = effect;
        self
    }

    pub(super) fn with_server(mut self, server: ServerState) -> ServiceError {
        self.0.server = Some(server);
        self
    }

    pub(super) fn with_leader(mut self, leader: Option<LeaderHint>) -> ServiceError {
        self.0.leader = leader;
        self
    }

    pub(super) fn with_outage(mut self, outage: Outage) -> ServiceError {
        self.0.outage = Some(outage);
        self
    }
}

impl Deref for ServiceError {
    type Target = ErrorDetails;

    fn deref(&self) -> &ErrorDetails {
        &self.0
    }
}

impl From<Invalid> for ServiceError {
    fn from(error: Invalid) -> ServiceError {
        let kind = match error {
            Invalid::TooLarge { .. } => ErrorKind::TooLarge,
            _ => ErrorKind::Invalid,
        };
        ServiceError::not_applied(kind, error.to_string())
    }
}

impl From<AuthError> for ServiceError {
    #[cold]
    fn from(error: AuthError) -> ServiceError {
        let effect =
            if error == AuthError::RetryDenied { Effect::Unknown } else { Effect::NotApplied };
        ServiceError::new(ErrorKind::Auth(error), effect, error.to_string())
    }
}

impl From<LoadError> for ServiceError {
    fn from(error: LoadError) -> ServiceError {
        // Clients retry the first kind, which gives the repair time.
        let (kind, advice) = match error.is_lost() {
            false => (ErrorKind::NotReady, "; retry in a few seconds"),
            true => (
                ErrorKind::Internal,
                "\nno member has supplied an intact copy; see `kvctl help recovery`",
            ),
        };
        ServiceError::not_applied(kind, format!("{error} ({}){advice}", error.version()))
    }
}

impl From<MemberError> for ServiceError {
    fn from(error: MemberError) -> ServiceError {
        ServiceError::not_applied(ErrorKind::Member(error), error.to_string())
    }
}
