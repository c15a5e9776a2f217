//! The versions that the oldest revision has replaced. No read can see them, so from feature
//! level 5 a strict compaction drops them, as in etcd. The changes of that revision stay.

use std::ops::Range;

use super::History;
use crate::store::keyspace::Keyspace;
use crate::store::{Rejection, Revision};

impl History {
    fn oldest_changes(&self) -> Range<u64> {
        self.first_kept..self.first_change_of(Revision(self.start.compacted.0.saturating_add(1)))
    }

    pub(in crate::store) fn drop_replaced(&mut self) {
        let mut changes = self.oldest_changes().filter_map(|number| self.kept(number));
        if changes.any(|change| change.replaces_earlier_revision()) {
            self.log.drop_replaced(self.oldest_changes());
            self.without_replaced = Some(self.start.compacted);
        }
    }

    /// Finds out whether they were dropped before the history was written to a snapshot.
    pub(in crate::store) fn detect_dropped(&mut self) {
        let mut changes = self.oldest_changes().filter_map(|number| self.kept(number));
        if changes.any(|change| change.before.is_none() && change.after.state().version != 1) {
            self.without_replaced = Some(self.start.compacted);
        }
    }

    /// An upper bound of the memory that is examined after a compaction at this revision.
    pub(in crate::store) fn replaced_bytes_max(&self, revision: Revision) -> u64 {
        self.bytes_of(revision.clamp(self.start.compacted, Revision(u64::MAX - 1)))
    }
}

impl Keyspace {
    /// Whether the changes from this revision on are kept with the versions that they replaced.
    pub(in crate::store) fn check_replaced_kept(
        &self,
        revision: Revision,
    ) -> Result<(), Rejection> {
        self.check_changes_kept(revision)?;
        match self.history().is_some_and(|history| history.without_replaced == Some(revision)) {
            true => Err(Rejection::Compacted { revision, oldest: Revision(revision.0 + 1) }),
            false => Ok(()),
        }
    }
}
