//! The command that records the remaining time of leases, so that it survives a leader change.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Grant;
use crate::store::codec;

/// The maximum length of each list in a [`LeaseCheckpoint`]. The command then fits into the
/// smallest log segment.
pub const CHECKPOINT_LEASES_MAX: usize = 512;

/// Advances the store's lease clock, and adds or removes the checkpoints of some leases.
///
/// The lease clock is the sum of the time that all leaders have measured. The checkpoint of a lease
/// is the time on that clock at which its TTL ends. Advancing the clock therefore shortens the
/// remaining time of all leases that have a checkpoint, without naming them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseCheckpoint {
    /// The new value of the lease clock.
    pub clock_ms: u64,
    /// The leases that were renewed. Their checkpoints are removed.
    #[serde(deserialize_with = "codec::at_most::<CHECKPOINT_LEASES_MAX, _, _>")]
    pub resets: Vec<Grant>,
    /// The leases that get a checkpoint, each with its remaining milliseconds at `clock_ms`.
    #[serde(deserialize_with = "codec::at_most::<CHECKPOINT_LEASES_MAX, _, _>")]
    pub remaining_ms: Vec<(Grant, u64)>,
}

impl fmt::Display for LeaseCheckpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, ms) = (self.clock_ms / 1000, self.clock_ms % 1000);
        let (recorded, reset) = (self.remaining_ms.len(), self.resets.len());
        write!(
            formatter,
            "lease checkpoint at {seconds}.{ms:03}s: {recorded} recorded, {reset} reset"
        )
    }
}
