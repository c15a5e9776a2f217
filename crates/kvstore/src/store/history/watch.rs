//! The pages that watchers get.

use super::cursor::{Paging, SelectedPage};
use crate::store::action::Rejection;
use crate::store::view::View;
use crate::store::watch::WatchFilter;
use crate::store::{HistoryPosition, PageBudget, Revision};
use std::collections::BTreeSet;

/// Reads pages for many watchers from one view. Most of them wait at the end of the history for
/// keys that were not written, so it first asks which keys the latest revisions have changed.
#[derive(Debug)]
pub struct WatchReader<'a> {
    view: &'a View,
    recent_from: Revision,
    /// The keys that were changed from `recent_from` on; `None` if they are too many.
    recent_keys: Option<BTreeSet<&'a [u8]>>,
}

impl View {
    /// A reader for watchers of which most are at `recent_from` or beyond.
    pub fn watch_reader(&self, recent_from: Revision) -> WatchReader<'_> {
        let recent_keys = self.keyspace.history().and_then(|history| {
            let first = history.first_change_of(recent_from).max(history.first_kept);
            let changes = (first..).map_while(|number| history.kept(number));
            let are_few = history.next_change() - first <= PageBudget::default().steps;
            are_few.then(|| changes.map(|change| change.after.key()).collect())
        });
        WatchReader { view: self, recent_from, recent_keys }
    }

    /// Whether the changes from `revision` on are in the history.
    pub(crate) fn check_changes_kept(&self, revision: Revision) -> Result<(), Rejection> {
        self.keyspace.check_changes_kept(revision)
    }

    /// The same, with the previous versions if the watch reports them.
    pub(crate) fn check_events_kept(
        &self,
        filter: &WatchFilter,
        revision: Revision,
    ) -> Result<(), Rejection> {
        match filter.previous {
            true => self.keyspace.check_replaced_kept(revision),
            false => self.keyspace.check_changes_kept(revision),
        }
    }

    /// Selects a page of the events from `from` up to revision `through`. The page has whole
    /// revisions, or a part of only one. Offsets count changes.
    pub(crate) fn select_revisions(
        &self,
        filter: &WatchFilter,
        (from, through): (HistoryPosition, Revision),
    ) -> Result<SelectedPage<'_>, Rejection> {
        let cursor = self.keyspace.cursor((from, through), Paging::Revisions)?;
        self.check_events_kept(filter, from.revision)?;
        Ok(cursor.select(filter, PageBudget::default()))
    }
}

impl<'a> WatchReader<'a> {
    /// The position of a watcher that has seen everything.
    pub fn end(&self) -> HistoryPosition {
        HistoryPosition::start_of(self.view.keyspace.next_revision())
    }

    /// All keys that were changed from `recent_from` on. `None` if they are too many, or compacted.
    pub(crate) fn recent_keys(&self) -> Option<&BTreeSet<&[u8]>> {
        self.view.keyspace.check_changes_kept(self.recent_from).ok()?;
        self.recent_keys.as_ref()
    }

    /// Selects the page that begins at a position, without its values. Beyond the end it is empty,
    /// and the watcher stays where it is: it may come from a server that is further ahead.
    ///
    /// # Errors
    /// The position is compacted.
    pub fn select(
        &self,
        filter: &WatchFilter,
        from: HistoryPosition,
        budget: PageBudget,
    ) -> Result<SelectedPage<'a>, Rejection> {
        let cursor = self.view.keyspace.cursor((from, Revision(u64::MAX)), Paging::Items)?;
        self.view.check_events_kept(filter, from.revision)?;
        if from >= self.end() || self.is_untouched(filter, from.revision) {
            return Ok(cursor.skip_to_end());
        }
        Ok(cursor.select(filter, budget))
    }

    /// Whether it is known that no key of a watcher was changed from a revision on.
    fn is_untouched(&self, filter: &WatchFilter, from: Revision) -> bool {
        let recent_keys = self.recent_keys.as_ref().filter(|_| from >= self.recent_from);
        recent_keys.is_some_and(|changed| {
            let first = changed.range::<&[u8], _>(filter.keys.lowest()..).next();
            first.is_none_or(|key| !filter.keys.contains(key))
        })
    }
}
