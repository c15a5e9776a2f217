//! The errors that stop a replica.

use crate::state_machine::Undecodable;
use crate::storage::LogError;

/// Why a replica must stop. It does no more work, and every later turn fails too.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The disk cannot be trusted any more.
    #[error("{0}")]
    Log(#[from] LogError),
    /// A committed command cannot be understood.
    #[error("{0}")]
    Undecodable(#[from] Undecodable),
}

impl Fatal {
    /// The error of every later turn: a copy of this one, if its cause can be cloned.
    pub(super) fn repeated(&self) -> Fatal {
        match self {
            Fatal::Undecodable(error) => error.clone().into(),
            Fatal::Log(LogError::Write(error)) => LogError::Write(error.clone()).into(),
            Fatal::Log(LogError::InvalidContent(what)) => {
                LogError::InvalidContent(what.clone()).into()
            }
            Fatal::Log(_) => LogError::Write(wal::WalError::Stopped).into(),
        }
    }
}
