//! The limits of the history: `[history]` and `[limits] quota` in the file.

use super::units::{GIBIBYTE, MEBIBYTE};
use std::time::Duration;

/// The quota if clients compact the history and the file sets none. It is etcd's default.
pub(super) const CLIENTS_QUOTA_BYTES: u64 = 2 * GIBIBYTE;

/// The limits of the history. Those of the leader count; whichever is reached first compacts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryConfig {
    /// How far it reaches back. A new leader counts from its election.
    pub age_max: Duration,
    /// What it may take in the memory of each server.
    pub bytes_max: u64,
    /// How many revisions before the present one can be read; `None` for no limit.
    pub revisions_max: Option<u64>,
    /// How long revisions beyond `revisions_max` stay readable at least.
    pub revisions_delay: Duration,
    /// How long a large delete may exceed `bytes_max`, so that watchers can read it.
    pub grace: Duration,
    /// Whether the limits above apply.
    pub compaction: Compaction,
    /// The limit for the current keys and the history together; `None` for no limit.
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
