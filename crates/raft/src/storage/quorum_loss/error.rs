//! Why no new cluster was made, of a directory or of a saved snapshot.

use wal::BackupError;

use super::super::data_dir::DataDirError;
use super::super::identity::IdentityError;
use super::super::log_store::LogError;
use super::super::snapshot_file::SnapshotError;
use crate::node::{ConfigurationError, NodeId};
use crate::storage::state_machine::Undecodable;

/// Why a directory was not recovered or restored. Nothing that counts was changed.
#[derive(Debug, thiserror::Error)]
pub enum QuorumLossError {
    /// It is no server's.
    #[error("{path}: not a server data directory")]
    NoServer {
        /// The directory.
        path: String,
    },
    /// It belongs to another cluster than was said.
    #[error("{path}: this directory belongs to cluster {found:?}, not {given:?}")]
    OtherCluster {
        /// The directory.
        path: String,
        /// Its cluster.
        found: String,
        /// The one that was named.
        given: String,
    },
    /// Something that the new cluster needs cannot be read in it.
    #[error("{path}: cannot read {what} from this directory, so it must be specified")]
    Unknown {
        /// The directory.
        path: String,
        /// What it is.
        what: &'static str,
        /// The usual command-line option for it. The message does not include it.
        option: &'static str,
    },
    /// It never had anything to serve.
    #[error("{path}: nothing to recover: {id} was never an active member of a cluster")]
    NeverServed {
        /// The directory.
        path: String,
        /// The server.
        id: NodeId,
    },
    /// All that its cluster needs is in it.
    #[error("{path}: {id} is the only voter of its cluster and all its current data is intact")]
    NotNeeded {
        /// The directory.
        path: String,
        /// The server.
        id: NodeId,
    },
    /// Its server has found that its state differs from that of other members.
    #[error("{path}: this server's data differs from that of other members, and may be wrong")]
    Quarantined {
        /// The note that says so.
        path: String,
    },
    /// Nothing in it can be served.
    #[error("{path}: no data can be recovered: {why}")]
    Nothing {
        /// The directory.
        path: String,
        /// Why.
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
    /// It cannot be used or read.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// An entry needs another version of this program.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// The server cannot be a cluster as it was described.
    #[error("cannot create the new cluster: {0}")]
    Members(#[from] ConfigurationError),
    /// Its log cannot be copied to be worked on.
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
