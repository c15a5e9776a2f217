//! What a restore and a recovery share: their error, and the options with which they write.

use raft::storage::{LogIo, LogOptions, Preallocation, QuorumLossError, SnapshotOptions};

use super::first_revision::FirstRevisionError;
use crate::config::Config;
use crate::server::error::ServeError;
use crate::server::settings::log_options;

/// The reason why a restore or a recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum NewClusterError {
    /// The configuration, the directory or the snapshot is not usable.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The new cluster could reuse revisions of the old one. Nothing was changed.
    #[error(transparent)]
    FirstRevision(#[from] FirstRevisionError),
}

impl From<QuorumLossError> for NewClusterError {
    fn from(error: QuorumLossError) -> Self {
        NewClusterError::Serve(error.into())
    }
}

pub(super) fn offline_log_options(config: &Config) -> Result<LogOptions, ServeError> {
    // Whatever a server of this configuration may risk, this is done once and for good.
    let wal = wal::Options { fsync: wal::Fsync::Always, ..log_options(config)? };
    Ok(LogOptions {
        wal,
        recent_bytes_max: 16 << 20,
        preallocation: Preallocation::Inline,
        // No log waits for the disk meanwhile, so the snapshot needs few syncs.
        snapshots: SnapshotOptions { piece_bytes_max: 4 << 20, ..SnapshotOptions::default() },
        log_io: LogIo::Inline,
    })
}
