//! The errors of a data directory, and which of them indicate damaged data.

use std::io;

use wal::LogId;

use super::super::identity::IdentityError;
use super::super::log_store::LogError;
use super::super::snapshot_file::SnapshotError;
use crate::node::NodeId;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The disk failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// Another process holds the lock.
    #[error(
        "{path}: the data directory is in use by another server or tool; stop that process first"
    )]
    InUse {
        /// The lock file.
        path: String,
    },
    /// The directory belongs to another server.
    #[error(
        "{path}: this data directory belongs to server {found}, not {wanted}; start the server as \
         {found}, or use a separate directory for {wanted}"
    )]
    OtherServer {
        /// The directory.
        path: String,
        /// The server ID in the directory.
        found: NodeId,
        /// The configured server ID.
        wanted: NodeId,
    },
    /// The directory belongs to another cluster.
    #[error(
        "{path}: this data directory belongs to cluster {found:?}, but the configuration names \
         {wanted:?}; use that cluster's configuration, or another directory"
    )]
    OtherCluster {
        /// The directory.
        path: String,
        /// The cluster name in the directory.
        found: String,
        /// The configured cluster name.
        wanted: String,
    },
    /// The identity file cannot be read or written.
    #[error(transparent)]
    Identity(IdentityError),
    /// Data on which Raft's safety depends is lost: the identity, the initial cluster, or part of
    /// the log. Even after catching up, the server could vote twice in one term, or vote for a
    /// candidate that lacks an entry that the server has acknowledged. It can therefore rejoin only
    /// as a new member.
    #[error(
        "{path}: {what}. The server has lost history: it cannot safely vote or acknowledge \
         entries, so it does not start. It can rejoin only as a new member with an empty data \
         directory"
    )]
    LostHistory {
        /// The file or directory.
        path: String,
        /// A description of the loss.
        what: String,
    },
    /// The log cannot be used.
    #[error(transparent)]
    Log(LogError),
    /// The snapshots cannot be used.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

impl From<IdentityError> for DataDirError {
    fn from(error: IdentityError) -> Self {
        match error {
            IdentityError::Damaged { path } => {
                let what = "both copies of this server's identity are damaged".to_string();
                DataDirError::LostHistory { path, what }
            }
            error => DataDirError::Identity(error),
        }
    }
}

impl From<LogError> for DataDirError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Open(wal::OpenError::Corrupt {
                segment: path, offset, damage, lost, ..
            }) => {
                let what = format!("damaged at offset {offset}: {damage}; lost: {lost}");
                DataDirError::LostHistory { path, what }
            }
            LogError::Open(wal::OpenError::HalfSalvaged { path }) => {
                let what = "a repair that discards part of the log was interrupted".to_string();
                DataDirError::LostHistory { path, what }
            }
            LogError::Open(wal::OpenError::NoLog { path }) => {
                let what = "the identity file exists, but the log is missing".to_string();
                DataDirError::LostHistory { path, what }
            }
            LogError::Open(wal::OpenError::OtherLog { path, found, expected }) => {
                DataDirError::LostHistory { path, what: other_log(found, expected) }
            }
            error => DataDirError::Log(error),
        }
    }
}

/// The error text for a log whose ID differs from the one in the identity.
pub(in super::super) fn other_log(found: LogId, expected: LogId) -> String {
    format!(
        "it contains log {found}, but this server's log is {expected}: the directory was swapped \
         or copied from another server; restore the correct directory if it still exists"
    )
}

/// The cause in a [`DataDirError::Io`]: that enum is released, and gets no new variant.
#[derive(Debug, thiserror::Error)]
#[error(
    "a snapshot restore into this directory did not finish; run the same restore again, or \
     empty the directory to start without the snapshot"
)]
pub(super) struct UnfinishedRestore;

/// The cause in a [`DataDirError::Io`], like [`UnfinishedRestore`].
#[derive(Debug, thiserror::Error)]
enum AlreadyInitialized {
    #[error(
        "the data directory already belongs to cluster {0:?}; load it instead, or use an empty \
         directory"
    )]
    Member(String),
    #[error(
        "the data directory has already started to bootstrap or join cluster {0:?}; finish that \
         with the same members, or use an empty directory"
    )]
    Unfinished(String),
}

impl DataDirError {
    pub(super) fn already_initialized(path: String, cluster: String, is_member: bool) -> Self {
        let cause = match is_member {
            true => AlreadyInitialized::Member(cluster),
            false => AlreadyInitialized::Unfinished(cluster),
        };
        DataDirError::Io { path, source: io::Error::new(io::ErrorKind::AlreadyExists, cause) }
    }

    /// Whether a bootstrap or join was refused because the directory already has a cluster.
    #[must_use]
    pub fn is_already_initialized(&self) -> bool {
        let DataDirError::Io { source, .. } = self else { return false };
        source.get_ref().is_some_and(|cause| cause.is::<AlreadyInitialized>())
    }

    /// Whether the directory is what an interrupted or failed restore has left.
    #[must_use]
    pub fn is_unfinished_restore(&self) -> bool {
        let DataDirError::Io { source, .. } = self else { return false };
        source.get_ref().is_some_and(|cause| cause.is::<UnfinishedRestore>())
    }

    /// Whether the error indicates damaged data, rather than an operator error or a system failure.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            DataDirError::LostHistory { .. } => true,
            DataDirError::Log(error) => error.is_damage(),
            _ => false,
        }
    }
}
