//! The errors of the log.

use std::io;

/// Why the log cannot be used. Every such error ends the server: what the disk holds is no longer
/// known.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// It could not be made.
    #[error(transparent)]
    Create(#[from] wal::CreateError),
    /// It could not be opened.
    #[error(transparent)]
    Open(#[from] wal::OpenError),
    /// An append was not possible.
    #[error(transparent)]
    Append(#[from] wal::AppendError),
    /// A write or a sync failed.
    #[error(transparent)]
    Write(#[from] wal::WalError),
    /// Entries could not be read back.
    #[error(transparent)]
    Read(#[from] wal::ReadError),
    /// Damaged entries could not be put back.
    #[error(transparent)]
    Repair(#[from] wal::RepairError),
    /// Entries could not be read back, nor could it be noted where.
    #[error("{cause}; recording this for the next start also failed: {source}")]
    NotNoted {
        /// What ended the server.
        cause: Box<LogError>,
        /// Why it could not be noted.
        source: io::Error,
    },
    /// A file that a start needs was removed or replaced while the log was open.
    #[error("{path} was removed or replaced while the server was running")]
    Removed {
        /// The file.
        path: String,
    },
    /// The log is whole, but what it says makes no sense.
    #[error("the log has valid checksums but invalid content: {0}")]
    InvalidContent(String),
}

impl LogError {
    /// Whether this is damage to the data, rather than a failure of the machine.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            LogError::Open(error) => error.is_damage(),
            LogError::InvalidContent(_) | LogError::Read(_) | LogError::Removed { .. } => true,
            LogError::NotNoted { cause, .. } => cause.is_damage(),
            LogError::Repair(error) => matches!(error, wal::RepairError::Read(_)),
            LogError::Create(_) | LogError::Append(_) | LogError::Write(_) => false,
        }
    }

    /// The segment that could not be read, or written over where it was damaged.
    pub(super) fn segment(&self) -> Option<u64> {
        match self {
            LogError::Read(error) | LogError::Repair(wal::RepairError::Read(error)) => {
                error.segment()
            }
            LogError::Repair(wal::RepairError::Poisoned(failure)) => failure.segment(),
            _ => None,
        }
    }
}
