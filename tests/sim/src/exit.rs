//! Why a simulated server does not start, or ends by itself.

use std::io;

use kvstore::store::LoadError;
use raft::replica::Fatal;
use raft::storage::{DataDirError, LogError};
use wal::WalError;

/// Why a start came to nothing.
#[derive(Debug)]
pub(super) enum StartError {
    /// The directory cannot be used.
    DataDir(DataDirError),
    /// What was read does not hang together.
    Restore(String),
}

impl StartError {
    /// The directory is damaged, and the server refuses to run on it.
    pub(super) fn is_damage(&self) -> bool {
        matches!(self, StartError::DataDir(error) if error.is_damage())
    }

    /// The disk failed.
    pub(super) fn is_failure(&self) -> bool {
        use DataDirError::{Identity, Io, Log, Snapshot};
        matches!(self, StartError::DataDir(Io { .. } | Log(_) | Snapshot(_) | Identity(_)))
    }
}

impl std::fmt::Display for StartError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StartError::DataDir(error) => write!(formatter, "{error}"),
            StartError::Restore(error) => write!(formatter, "{error}"),
        }
    }
}

/// What a process says when it ends by itself.
pub(super) struct End {
    pub(super) cause: Cause,
    pub(super) why: String,
}

/// What has ended a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Data that it needs is damaged.
    Damage,
    /// Its disk failed, or is full.
    Disk,
    /// It was given what nobody can understand.
    Nonsense,
}

impl From<Fatal> for End {
    fn from(fatal: Fatal) -> End {
        let cause = match &fatal {
            Fatal::Log(error) if error.is_damage() => Cause::Damage,
            Fatal::Log(LogError::Write(WalError::Job(failure)))
                if failure.source.get_ref().is_some_and(|it| it.is::<LoadError>()) =>
            {
                Cause::Damage
            }
            Fatal::Log(_) => Cause::Disk,
            Fatal::Undecodable(_) => Cause::Nonsense,
        };
        End { cause, why: fatal.to_string() }
    }
}

impl From<DataDirError> for End {
    fn from(error: DataDirError) -> End {
        let cause = if error.is_damage() { Cause::Damage } else { Cause::Disk };
        End { cause, why: error.to_string() }
    }
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> End {
        End { cause: Cause::Disk, why: error.to_string() }
    }
}
