//! Keeps a server from starting in a directory that contains etcd's data. The server would
//! bootstrap an empty cluster there, which looks like the loss of all data.

use std::io;
use std::path::Path;

use super::error::ServeError;
use super::layout::listing::has_extension;

/// How a data directory contains etcd's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdData {
    /// The directory is etcd's.
    #[error("it contains etcd's data, which must be converted with `kvctl snapshot restore`")]
    Only,
    /// Both programs have used the directory, so either one may have the latest writes.
    #[error(
        "it contains both etcd's `member` directory and kvctl's data\nhint: if etcd has run since \
         kvctl did, migrate again into an empty directory; otherwise move etcd's files out of \
         `member`"
    )]
    WithOurs,
}

impl EtcdData {
    /// Whether a server has refused to start because of etcd's data.
    #[must_use]
    pub fn in_error(error: &ServeError) -> Option<EtcdData> {
        let ServeError::Data { source, .. } = error else { return None };
        source.get_ref()?.downcast_ref().copied()
    }
}

/// Fails if `directory` is etcd's data directory, or the `member` directory inside of one.
pub(super) fn refuse(directory: &Path) -> Result<(), ServeError> {
    // A link counts even if its target is not mounted.
    let has = |name: &str| directory.join(name).symlink_metadata().is_ok();
    let member = directory.join("member");
    // In a `member` directory of kvctl, `snap` is a regular file.
    let is_etcds = has("member") && !member.is_dir()
        || has("member/snap") && !member.join("snap").is_file()
        || has_extension(&member.join("wal"), &["wal"])
        || has("snap/db");
    let found = match (is_etcds, has("identity") || has("member/kvctl/identity")) {
        (false, _) => return Ok(()),
        (true, false) => EtcdData::Only,
        (true, true) => EtcdData::WithOurs,
    };
    Err(ServeError::Data { path: directory.to_owned(), source: io::Error::other(found) })
}
