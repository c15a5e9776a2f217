//! What a server knows of etcd's data. The `kvctl` program takes such data over before it starts a
//! server. A server that found it would bootstrap an empty cluster, so it refuses the directory.

use std::io;
use std::path::Path;

use super::error::ServeError;
use super::layout::fence::is_fenced;
use super::layout::listing::has_log;

/// Where the members of a takeover ask each other for its state, at their peer ports.
pub const TAKEOVER_PATH: &str = "/kvctl/takeover";

const CLUSTER_PREFIX: &str = "etcd-id-";

/// The name of the cluster that continues etcd's cluster with this ID. Every member learns the
/// name when it joins, so all of them can report that ID to etcd's clients.
#[must_use]
pub fn takeover_cluster_name(id: u64) -> String {
    format!("{CLUSTER_PREFIX}{id:016x}")
}

/// The reverse of [`takeover_cluster_name`].
#[must_use]
pub fn etcd_cluster_id(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(CLUSTER_PREFIX).filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}

/// How a data directory contains etcd's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdData {
    /// The directory is etcd's.
    #[error("it contains etcd's data")]
    Only,
    /// Both programs have used the directory, so either one may have the latest writes.
    #[error(
        "it contains both etcd's `member` directory and kvctl's data\nhint: if etcd has run since \
         kvctl did, migrate again into an empty directory; otherwise move `snap` and `wal` out \
         of `member`"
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
    let is_etcds = has("member") && !member.is_dir()
        || has("member/snap") && !is_fenced(&member)
        || has_log(&member.join("wal"))
        || has("snap/db") && !is_fenced(directory);
    let found = match (is_etcds, has("identity") || has("member/kvctl/identity")) {
        (false, _) => return Ok(()),
        (true, false) => EtcdData::Only,
        (true, true) => EtcdData::WithOurs,
    };
    Err(ServeError::Data { path: directory.to_owned(), source: io::Error::other(found) })
}
