//! Completes a compaction at the revision of a large delete.
//!
//! A compaction keeps the changes of its own revision, with the values that they replaced. A client
//! that deletes many keys at once and then compacts at the current revision would free nothing.
//! After the grace period, the leader therefore discards those changes too. Reads at that revision
//! still work; only a watch that starts exactly there is refused.

use std::time::Duration;

use crate::store::{Action, Revision, Store};

/// Changes that use less memory than this stay until the next compaction.
const LARGE_BYTES_MIN: u64 = 16 << 20;

/// The oldest revision of the history, as the leader last saw it.
#[derive(Debug, Default)]
pub(super) struct OldestRevision {
    revision: Revision,
    /// When its changes are discarded if they are large; `None` once they are known to be small.
    discard_at: Option<Duration>,
}

impl OldestRevision {
    /// The compaction that is due for a history that is compacted at `oldest`, if any is.
    pub(super) fn compaction(
        &mut self,
        store: &Store,
        oldest: Revision,
        grace: Duration,
        now: Duration,
    ) -> Option<Action> {
        if std::mem::replace(&mut self.revision, oldest) != oldest {
            self.discard_at = Some(now.saturating_add(grace));
        }
        if now < self.discard_at? {
            return None;
        }
        self.discard_at.take_if(|_| store.oldest_revision_bytes() < LARGE_BYTES_MIN);
        self.discard_at.map(|_| Action::CompactThrough(oldest))
    }
}
