//! How much of the past a cluster keeps: `[history]` in the file.

use super::units::MEBIBYTE;
use std::time::Duration;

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
    /// How long a large delete may exceed `bytes_max`, so that watchers can read it.
    pub grace: Duration,
}

impl Default for HistoryConfig {
    fn default() -> HistoryConfig {
        let age_max = Duration::from_hours(7 * 24);
        let grace = Duration::from_secs(30);
        HistoryConfig { age_max, bytes_max: 256 * MEBIBYTE, revisions_max: None, grace }
    }
}
