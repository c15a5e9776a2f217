//! The limits of the history: `[history]` and `[limits] quota` in the file.

use super::units::{GIBIBYTE, MEBIBYTE};
use std::time::Duration;

/// The quota if clients compact the history and the file sets none. It is etcd's default.
pub(super) const CLIENTS_QUOTA_BYTES: u64 = 2 * GIBIBYTE;

/// The limits of the history. Those of the leader count; whichever is reached first compacts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryConfig {
    /// `history.age`: How long earlier revisions are kept. A new leader counts from its election.
    pub age_max: Duration,
    /// `history.size`: The maximum uncompressed size of the history.
    pub bytes_max: u64,
    /// `history.revisions`: The maximum number of earlier revisions.
    pub revisions_max: Option<u64>,
    /// `history.revisions_delay`: Revisions beyond `revisions` stay readable for at least this
    /// long.
    pub revisions_delay: Duration,
    /// `history.grace`: How long a large delete may exceed `size`, so that watchers can read it.
    pub grace: Duration,
    /// `history.compaction`: With `"clients"`, the leader compacts only at the quota or on a full
    /// disk, and the other keys of this table are not allowed. Use it for Kubernetes.
    pub compaction: Compaction,
    /// `limits.quota`: The storage quota for keys and history together. Default: none, or 2 GiB
    /// with `compaction = "clients"`.
    pub quota_bytes: Option<u64>,
}

/// Who compacts the history while the store is below its quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compaction {
    /// The leader enforces the limits of age, size and revisions. Clients may compact too.
    Auto,
    /// Only clients compact.
    Clients,
}

impl Default for HistoryConfig {
    fn default() -> HistoryConfig {
        HistoryConfig {
            age_max: Duration::from_hours(7 * 24),
            bytes_max: 256 * MEBIBYTE,
            revisions_max: None,
            revisions_delay: Duration::ZERO,
            grace: Duration::from_secs(30),
            compaction: Compaction::Auto,
            quota_bytes: None,
        }
    }
}
