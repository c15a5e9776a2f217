//! What applying a command returns.
//!
//! The store, the service and the front ends use only [`WriteResult`]. Snapshots, digests and the
//! binary protocol encode it as [`Applied`], which is converted here.

use super::auth::AuthError;
use super::txn::TxnOutcome;
use super::{Applied, KeyState, LeaseId, Outcome, Refusal, Rejection, Reply, Revision};

/// The result of a command. Sessions keep it for retries, so it has a fixed size.
pub type WriteResult = Result<WriteOutcome, WriteError>;

/// What a command did. Each revision is that of the store just after the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// A key was written, and now has this state.
    Put(Revision, KeyState),
    /// This many keys were deleted, possibly none.
    Deleted(Revision, u64),
    /// The condition of a put or a delete did not hold for the key, which has this state.
    ConditionFailed(Revision, Option<KeyState>),
    /// A transaction was executed.
    Txn(TxnOutcome),
    /// The history is compacted at this revision, which may be later than the requested one.
    Compacted(Revision),
    /// A lease was granted.
    Granted(LeaseId),
    /// A lease has ended, and this many keys were deleted with it.
    Revoked(Revision, u64),
    /// A command without a result of its own was applied.
    Recorded,
}

/// Why a log entry changed nothing. Every member reaches the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The session did not accept the command, or the store at this revision is full.
    #[error("{1}")]
    Refused(Revision, Refusal),
    /// The command is impossible in the current state.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The caller lacks a permission, or users and roles cannot be changed as requested.
    #[error(transparent)]
    Auth(#[from] AuthError),
}

impl Applied {
    /// Converts a result to its encoded form, which cannot express an [`AuthError`].
    #[doc(hidden)]
    #[inline]
    pub fn from_result(result: WriteResult) -> Result<Applied, AuthError> {
        let reply = |revision, outcome| Applied::Reply(Reply { revision, outcome });
        Ok(match result {
            Ok(WriteOutcome::Put(revision, state)) => reply(revision, Outcome::Set(state)),
            Ok(WriteOutcome::Deleted(revision, keys)) => reply(revision, Outcome::Deleted { keys }),
            Ok(WriteOutcome::ConditionFailed(revision, found)) => {
                reply(revision, Outcome::ConditionFailed { found })
            }
            Ok(WriteOutcome::Txn(outcome)) => Applied::Txn(outcome),
            Ok(WriteOutcome::Compacted(revision)) => Applied::Compacted(revision),
            Ok(WriteOutcome::Granted(id)) => Applied::Granted(id),
            Ok(WriteOutcome::Revoked(revision, keys)) => Applied::Revoked { revision, keys },
            Ok(WriteOutcome::Recorded) => Applied::Recorded,
            Err(WriteError::Refused(revision, why)) => reply(revision, Outcome::Refused(why)),
            Err(WriteError::Rejected(rejection)) => Applied::Rejected(rejection),
            Err(WriteError::Auth(error)) => return Err(error),
        })
    }

    /// The inverse of [`from_result`](Self::from_result).
    pub(super) fn into_result(self) -> WriteResult {
        Ok(match self {
            Applied::Reply(Reply { revision, outcome }) => match outcome {
                Outcome::Set(state) => WriteOutcome::Put(revision, state),
                Outcome::Deleted { keys } => WriteOutcome::Deleted(revision, keys),
                Outcome::ConditionFailed { found } => {
                    WriteOutcome::ConditionFailed(revision, found)
                }
                Outcome::Refused(why) => return Err(WriteError::Refused(revision, why)),
            },
            Applied::Txn(outcome) => WriteOutcome::Txn(outcome),
            Applied::Compacted(revision) => WriteOutcome::Compacted(revision),
            Applied::Granted(id) => WriteOutcome::Granted(id),
            Applied::Revoked { revision, keys } => WriteOutcome::Revoked(revision, keys),
            Applied::Recorded => WriteOutcome::Recorded,
            Applied::Rejected(rejection) => return Err(rejection.into()),
        })
    }
}
