//! The errors that stop a replica.

use crate::storage::LogError;
use crate::storage::state_machine::Undecodable;

/// Why a replica must stop. It does no more work, and every later turn fails too.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// A log operation has failed, so the state on disk is no longer reliable.
    #[error("{0}")]
    Log(#[from] LogError),
    /// A committed command cannot be decoded.
    #[error("{0}")]
    Undecodable(#[from] Undecodable),
}

impl Fatal {
    /// A copy of this error, for a later turn.
    pub(super) fn repeated(&self) -> Fatal {
        match self {
            Fatal::Undecodable(error) => error.clone().into(),
            Fatal::Log(error) => repeated(error).into(),
        }
    }
}

/// Copies the error, preserving its cause and whether it indicates corruption. `LogError` is not
/// `Clone`, because `io::Error` is not.
fn repeated(error: &LogError) -> LogError {
    match error {
        LogError::Append(error) => error.clone().into(),
        LogError::Write(error) => error.clone().into(),
        LogError::Read(error) => error.clone().into(),
        LogError::Repair(error) => error.clone().into(),
        LogError::NotNoted { cause, .. } => repeated(cause),
        LogError::InvalidContent(what) => LogError::InvalidContent(what.clone()),
        LogError::Removed { path } => LogError::Removed { path: path.clone() },
        // These occur only before a replica exists.
        LogError::Create(_) | LogError::Open(_) => wal::WalError::Stopped.into(),
    }
}
