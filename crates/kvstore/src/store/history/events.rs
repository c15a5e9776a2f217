//! Reads the events of a watch in place, for front ends that encode them without a copy.

use super::watch::SKIP_STEPS;
use crate::store::action::Rejection;
use crate::store::view::View;
use crate::store::watch::WatchFilter;
use crate::store::{EntryRef, HistoryPosition, PageBudget, Revision};

/// One change of one key.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EventRef<'a> {
    /// The key after the change. A deleted key has only its mod revision.
    pub entry: EntryRef<'a>,
    /// Whether the change deleted the key.
    pub is_delete: bool,
    /// The key before the change, if it existed and the watch asks for it.
    pub previous: Option<EntryRef<'a>>,
}

impl View {
    /// Whether the changes from `revision` on are in the history.
    pub(crate) fn check_changes_kept(&self, revision: Revision) -> Result<(), Rejection> {
        self.keyspace.check_changes_kept(revision)
    }

    /// Passes the events from `from` up to revision `through` to `visit`, until the budget of one
    /// page is used. Returns the position after them, whose offset counts changes.
    pub(crate) fn visit_events(
        &self,
        filter: &WatchFilter,
        (from, through): (HistoryPosition, Revision),
        mut visit: impl FnMut(EventRef<'_>),
    ) -> Result<HistoryPosition, Rejection> {
        let history = self.keyspace.history().ok_or(Rejection::LevelTooLow)?;
        self.check_changes_kept(from.revision)?;
        let mut budget = PageBudget::default();
        let mut number = history.first_change_of(from.revision) + from.offset;
        while let Some(change) = history.kept(number).filter(|it| it.revision() <= through) {
            let is_delete = change.after.is_tombstone();
            let wants_kind = if is_delete { filter.deletes } else { filter.puts };
            let entry = Some(change.after.entry());
            let entry = entry.filter(|entry| wants_kind && filter.keys.contains(entry.key));
            let next_chunk = match entry {
                Some(_) => None,
                None => history.log.skip_chunk(number, &filter.keys),
            };
            if !budget.take(next_chunk.map_or(1, |_| SKIP_STEPS), entry) {
                let revision = change.revision();
                let offset = number - history.first_change_of(revision);
                return Ok(HistoryPosition { revision, offset });
            }
            if let Some(entry) = entry {
                let previous =
                    filter.previous.then(|| history.previous_for_watch(change)).flatten();
                budget.take(0, previous);
                visit(EventRef { entry, is_delete, previous });
            }
            number = next_chunk.unwrap_or(number + 1);
        }
        let end = Revision(through.min(self.keyspace.revision()).0 + 1);
        Ok(HistoryPosition::start_of(end).max(from))
    }
}
