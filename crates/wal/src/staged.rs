//! The staged changes: appends that the log has accepted and merged into its next batch.

use crate::batch::batch_bytes;
use crate::entry::{Metadata, Position};
use crate::options::BATCH_OVERHEAD_BYTES;
use crate::record::ENTRY_ROW_BYTES;

/// The next batch, except for its entries, which are at the end of `Wal::recent`.
///
/// Invariant: the batch contains exactly the entries of the log from index `first` on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Staged {
    pub(crate) reset: Option<Position>,
    pub(crate) metadata: Option<Metadata>,
    /// The last entry that a truncation keeps. It is set only if the truncation removes entries
    /// that are committed or in flight.
    pub(crate) truncate: Option<Position>,
    pub(crate) prefix: Option<Position>,
    /// The batch begins a new segment even if it fits in the active one.
    pub(crate) seals_segment: bool,
    pub(crate) first: u64,
    pub(crate) payload_bytes: u64,
}

impl Staged {
    /// An empty batch for a log whose last index is `last`.
    pub(crate) fn nothing_after(last: u64) -> Staged {
        Staged { first: last.saturating_add(1), ..Staged::default() }
    }

    /// The number of staged entries in a log whose last index is `last`.
    pub(crate) fn count(&self, last: u64) -> u64 {
        last.saturating_add(1).saturating_sub(self.first)
    }

    pub(crate) fn is_empty(&self, last: u64) -> bool {
        let Staged { reset, metadata, truncate, prefix, .. } = self;
        reset.is_none()
            && metadata.is_none()
            && truncate.is_none()
            && prefix.is_none()
            && self.count(last) == 0
    }

    /// An upper bound on the encoded size of the batch.
    pub(crate) fn bytes_max(&self, last: u64) -> u64 {
        bytes_max(self.count(last), self.payload_bytes)
    }
}

/// An upper bound on the encoded size of a batch with `count` entries and `payload_bytes` of
/// payload.
pub(crate) fn bytes_max(count: u64, payload_bytes: u64) -> u64 {
    let rows = count.saturating_mul(ENTRY_ROW_BYTES);
    batch_bytes(rows.saturating_add(CONTROL_ROWS_BYTES), payload_bytes)
}

/// An upper bound on the total size of the control rows in a batch, which has at most one of each
/// kind.
const CONTROL_ROWS_BYTES: u64 = BATCH_OVERHEAD_BYTES - 64;
