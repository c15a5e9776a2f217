//! Puts a history together again. A snapshot has the versions of each key side by side, so that no
//! key is written twice or looked up; each version says which change wrote it.

use super::versions::VersionLoader;
use super::{Older, RestoreError};
use crate::store::LeaseId;
use crate::store::history::{History, HistoryStart};
use crate::store::record::Record;
use crate::store::reply::{EntryRef, Revision};

/// The changes of a snapshot, in the order of their keys.
#[derive(Debug, Default)]
pub(super) struct HistoryLoader {
    /// The number of each change, the version that it wrote, and the one before.
    changes: Vec<(u64, Record, Option<Record>)>,
    /// Whether the last version was written by a kept change, so that an older one may follow.
    expects_older: bool,
}

impl HistoryLoader {
    /// Takes a version: the newest of its key, or one that [`take_older`](Self::take_older) made.
    pub(super) fn take(
        &mut self,
        version: &Record,
        start: HistoryStart,
    ) -> Result<(), RestoreError> {
        let is_kept = version.state().mod_revision >= start.changes_from;
        if is_kept != (version.change() > 0) || version.is_tombstone() && !is_kept {
            return Err(RestoreError::Contradiction(
                "a key version is inconsistent with the start of the history",
            ));
        }
        if is_kept {
            self.changes.push((version.change(), version.clone(), None));
        }
        self.expects_older = is_kept;
        Ok(())
    }

    /// Takes the version before the last one.
    pub(super) fn take_older(
        &mut self,
        Older { value, state, change }: Older<'_>,
        lease: Option<LeaseId>,
        start: HistoryStart,
        versions: &mut VersionLoader,
    ) -> Result<(), RestoreError> {
        let last = self.changes.last_mut().filter(|(_, newer, _)| {
            // One revision can put a key and delete it.
            self.expects_older
                && (state.mod_revision, change) < (newer.state().mod_revision, newer.change())
        });
        let Some((_, newer, before)) = last else {
            return Err(RestoreError::Contradiction("the versions of a key are out of order"));
        };
        let older = versions.record(EntryRef { key: newer.key(), value, state, lease }, change)?;
        *before = Some(older.clone());
        self.take(&older, start)
    }

    /// Gives the changes to an empty history, in their order.
    pub(super) fn finish(mut self, history: &mut History) -> Result<(), RestoreError> {
        self.changes.sort_unstable_by_key(|(number, ..)| *number);
        let mut revision = Revision(0);
        for (number, after, before) in self.changes {
            if number != history.next_change() || after.state().mod_revision < revision {
                return Err(RestoreError::Contradiction("changes are missing or out of order"));
            }
            revision = after.state().mod_revision;
            history.record(after, before);
        }
        Ok(())
    }
}
