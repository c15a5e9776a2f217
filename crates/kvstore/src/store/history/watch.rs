//! The pages that watchers get.

use crate::store::action::Rejection;
use crate::store::view::View;
use crate::store::watch::{WatchFilter, WatchItem, WatchPage};
use crate::store::{HistoryPosition, PageBudget, Revision};
use std::collections::BTreeSet;

/// What skipping a chunk costs a page. The first watcher reads all keys of the chunk.
pub(super) const SKIP_STEPS: u64 = 64;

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
}

impl WatchReader<'_> {
    /// The position of a watcher that has seen everything.
    pub fn end(&self) -> HistoryPosition {
        HistoryPosition::start_of(self.view.keyspace.next_revision())
    }

    /// All keys that were changed from `recent_from` on. `None` if they are too many, or compacted.
    pub(crate) fn recent_keys(&self) -> Option<&BTreeSet<&[u8]>> {
        self.view.keyspace.check_changes_kept(self.recent_from).ok()?;
        self.recent_keys.as_ref()
    }

    /// The page that begins at a position. Beyond the end it is empty, and the watcher stays where
    /// it is: it may come from a server that is further.
    ///
    /// # Errors
    /// The position is compacted.
    pub fn page(
        &self,
        filter: &WatchFilter,
        from: HistoryPosition,
        mut budget: PageBudget,
    ) -> Result<WatchPage, Rejection> {
        let history = self.view.keyspace.history().ok_or(Rejection::LevelTooLow)?;
        self.view.keyspace.check_changes_kept(from.revision)?;
        let mut page = WatchPage { next: self.end().max(from), items: Vec::new() };
        if from >= self.end() || self.is_untouched(filter, from.revision) {
            return Ok(page);
        }
        // Item 2n is what change n has replaced, item 2n + 1 the change.
        let mut item = (2 * history.first_change_of(from.revision)).saturating_add(from.offset);
        while let Some(change) = history.kept(item / 2) {
            let (after, is_previous) = (&change.after, item.is_multiple_of(2));
            let wants_kind = if after.is_tombstone() { filter.deletes } else { filter.puts };
            let found = match is_previous {
                true if !filter.previous => None,
                _ if !wants_kind || !filter.keys.contains(after.key()) => None,
                true => history.previous_for_watch(change),
                false => Some(after.entry()),
            };
            let revision = change.revision();
            let next_chunk = match is_previous && found.is_none() {
                true => history.log.skip_chunk(item / 2, &filter.keys),
                false => None,
            };
            if !budget.take(next_chunk.map_or(1, |_| SKIP_STEPS), found) {
                let offset = item - 2 * history.first_change_of(revision);
                page.next = HistoryPosition { revision, offset };
                break;
            }
            page.items.extend(found.map(|entry| match is_previous {
                true => WatchItem::Previous(entry.into()),
                false => WatchItem::Change(entry.into(), history.minute_of(revision)),
            }));
            item = next_chunk.map_or(item + 1, |change| 2 * change);
        }
        Ok(page)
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
