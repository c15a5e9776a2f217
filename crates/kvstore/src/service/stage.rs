//! The stages of a request. `docs/internals/ARCHITECTURE.md` draws those of a write.

use std::sync::Arc;
use std::time::Duration;

use super::error::ServiceError;
use super::proposal::CheckResult;
use crate::store::Revision;

/// What a request in flight is waiting for.
///
/// Every wait also ends at the request's deadline and when its requester cancels it. A shutdown
/// ends the waits of all requests that cannot have had an effect.
#[derive(Debug)]
pub(super) enum Stage {
    /// The service is working on it. No request is in this stage between two calls of the service.
    Running,
    /// A write waits for room among the writes in flight, and has not been attempted.
    AwaitsAdmission {
        /// When it is refused, because it could no longer complete before its deadline.
        refuse_at: Duration,
    },
    /// The next attempt of a forwarded request waits for a known leader, for room in the connection
    /// to that leader, and for room in a session.
    AwaitsAttempt,
    /// An attempt of a forwarded request was sent to another member, or has failed. The request
    /// ends if the result of any attempt arrives.
    AwaitsResult {
        /// When the next attempt is due, unless the leader changes before that.
        retry_at: Duration,
    },
    /// It waits for an election, for the end of a leadership transfer, or for the first commit of
    /// this server's term.
    AwaitsLeader {
        /// When it is refused for lack of a leader.
        until: Duration,
    },
    /// A write waits until the stored values that it compares have been loaded.
    AwaitsValues(Arc<CheckResult>),
    /// A write waits for the writes in flight, which decide whether it fits the storage quota.
    AwaitsQuota,
    /// A confirmed keep-alive waits for the removal of its lease's checkpoint.
    AwaitsReset,
    /// It waits until this server's store has reached a revision.
    AwaitsRevision(Revision),
    /// The replica confirms that this server has applied every acknowledged write. A read is served
    /// after that, and a write is authorized.
    Confirming,
    /// The replica has the write, so it may be in the log and may be applied.
    Replicating {
        /// The part of the storage quota that the write holds.
        reserved: u64,
    },
}

impl Stage {
    /// Whether the replica owes the service a completion for the key of the request.
    pub(super) fn is_with_replica(&self) -> bool {
        matches!(self, Stage::Confirming | Stage::Replicating { .. })
    }
}

/// Why a request has not passed a check.
pub(super) enum Hold {
    /// It waits in this stage.
    Wait(Stage),
    /// It fails with this error.
    Refuse(ServiceError),
}

impl From<ServiceError> for Hold {
    fn from(error: ServiceError) -> Hold {
        Hold::Refuse(error)
    }
}
