//! The errors of the log.

use std::io;

/// The reason why the log cannot be used. Every such error stops the server, because the contents
/// of the disk are no longer known.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log could not be created.
    #[error(transparent)]
    Create(#[from] wal::CreateError),
    /// The log could not be opened.
    #[error(transparent)]
    Open(#[from] wal::OpenError),
    /// An append was refused.
    #[error(transparent)]
    Append(#[from] wal::AppendError),
    /// A write or a sync failed.
    #[error(transparent)]
    Write(#[from] wal::WalError),
    /// Entries could not be read.
    #[error(transparent)]
    Read(#[from] wal::ReadError),
    /// Corrupt entries could not be repaired.
    #[error(transparent)]
    Repair(#[from] wal::RepairError),
    /// Entries could not be read, and the segment could not be recorded for the next start.
    #[error("{cause}; recording this for the next start also failed: {source}")]
    NotNoted {
        /// The original error.
        cause: Box<LogError>,
        /// The error from recording the segment.
        source: io::Error,
    },
    /// A file that a start needs was removed or replaced while the log was open.
    #[error("{path} was removed or replaced while the server was running")]
    Removed {
        /// The file.
        path: String,
    },
    /// The checksums of the log are valid, but its contents are not.
    #[error("the log has valid checksums but invalid content: {0}")]
    InvalidContent(String),
}

impl LogError {
    /// Whether the error indicates damaged data, rather than a system failure.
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

    /// The segment in which a read or a repair failed.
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
