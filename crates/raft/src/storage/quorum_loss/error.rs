//! The errors of a quorum-loss recovery and of a snapshot restore.

use wal::BackupError;

use super::super::data_dir::DataDirError;
use super::super::identity::IdentityError;
use super::super::log_store::LogError;
use super::super::snapshot_file::SnapshotError;
use crate::node::{ConfigurationError, NodeId};
use crate::storage::state_machine::Undecodable;

/// The reason why a recovery or a restore failed. The existing data was not changed.
#[derive(Debug, thiserror::Error)]
pub enum QuorumLossError {
    /// The directory is not a data directory.
    #[error("{path}: not a server data directory")]
    NoServer {
        /// The directory.
        path: String,
    },
    /// The directory belongs to a different cluster than the one specified.
    #[error("{path}: this directory belongs to cluster {found:?}, not {given:?}")]
    OtherCluster {
        /// The directory.
        path: String,
        /// The cluster name in the directory.
        found: String,
        /// The specified cluster name.
        given: String,
    },
    /// A setting that the new cluster needs was not specified and cannot be read from the
    /// directory.
    #[error("{path}: cannot read {what} from this directory, so it must be specified")]
    Unknown {
        /// The directory.
        path: String,
        /// The name of the setting.
        what: &'static str,
        /// The usual command-line option for it. The message does not include it.
        option: &'static str,
    },
    /// The server never finished bootstrapping or joining a cluster, so it has no data.
    #[error("{path}: nothing to recover: {id} was never an active member of a cluster")]
    NeverServed {
        /// The directory.
        path: String,
        /// The server.
        id: NodeId,
    },
    /// The server is the only voter and its data is intact, so it can start normally.
    #[error("{path}: {id} is the only voter of its cluster and all its current data is intact")]
    NotNeeded {
        /// The directory.
        path: String,
        /// The server.
        id: NodeId,
    },
    /// The server is quarantined, because its state differs from that of other members.
    #[error("{path}: this server's data differs from that of other members, and may be wrong")]
    Quarantined {
        /// The quarantine file.
        path: String,
    },
    /// No state can be recovered from the directory.
    #[error("{path}: no data can be recovered: {why}")]
    Nothing {
        /// The directory.
        path: String,
        /// The reason, followed by the damage that was found.
        why: String,
    },
    /// A snapshot is restored only into an empty directory.
    #[error("{path} is not empty: it contains {found:?}")]
    NotEmpty {
        /// The directory.
        path: String,
        /// One of its files or directories.
        found: String,
    },
    /// The directory cannot be opened, read or written.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// An entry needs another version of this program.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// The configuration of the new cluster is invalid.
    #[error("cannot create the new cluster: {0}")]
    Members(#[from] ConfigurationError),
    /// The log cannot be copied to the scratch directory.
    #[error("cannot make a working copy of the log: {0}")]
    Copy(#[from] BackupError),
}

impl From<LogError> for QuorumLossError {
    fn from(error: LogError) -> Self {
        QuorumLossError::DataDir(error.into())
    }
}

impl From<SnapshotError> for QuorumLossError {
    fn from(error: SnapshotError) -> Self {
        QuorumLossError::DataDir(error.into())
    }
}

impl From<IdentityError> for QuorumLossError {
    fn from(error: IdentityError) -> Self {
        QuorumLossError::DataDir(error.into())
    }
}
