//! The cursor that reads the changes of some keys, for watches and for the list of changes.
//!
//! A page is read in two steps. [`Cursor::select`] chooses its versions by their metadata, and
//! [`SelectedPage::load`] then reads their values.

use super::History;
use crate::store::action::Rejection;
use crate::store::keyspace::Keyspace;
use crate::store::record::Record;
use crate::store::value::{LoadedValues, Unloaded, WantedValues};
use crate::store::watch::{WatchFilter, WatchItem, WatchPage};
use crate::store::{EntryRef, HistoryPosition, KeyVersion, PageBudget, Revision};

/// Where a page may end, and what the offset of its position counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Paging {
    /// The page ends after any change, and offsets count changes. No change is skipped, so all
    /// servers return the same pages.
    Changes,
    /// The page ends after a whole revision, unless its first revision does not fit. Offsets count
    /// changes.
    Revisions,
    /// The page may also end between a previous version and its change. Offsets count two items for
    /// each change.
    Items,
}

/// A position in the history from which all changes are kept.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor<'a> {
    history: &'a History,
    from: HistoryPosition,
    /// The first revision that is not read.
    end: Revision,
    paging: Paging,
}

/// A version in a page. A previous version comes directly before the change that replaced it.
#[derive(Clone, Copy, Debug)]
enum Item<V> {
    Previous(V),
    Change(V),
}

/// A page whose values have not been read.
#[derive(Debug)]
pub struct SelectedPage<'a> {
    history: &'a History,
    items: Vec<Item<&'a Record>>,
    /// Where the next page begins.
    pub(crate) next: HistoryPosition,
    /// Whether the budget ran out before the end of the cursor.
    pub(super) is_full: bool,
}

/// A page with its values.
#[derive(Debug)]
pub struct LoadedPage<'a> {
    history: &'a History,
    items: Vec<Item<EntryRef<'a>>>,
    /// Where the next page begins.
    pub(crate) next: HistoryPosition,
}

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

impl Keyspace {
    /// A cursor over the changes from `from` up to revision `through`.
    pub(super) fn cursor(
        &self,
        (from, through): (HistoryPosition, Revision),
        paging: Paging,
    ) -> Result<Cursor<'_>, Rejection> {
        let history = self.history().ok_or(Rejection::LevelTooLow)?;
        self.check_changes_kept(from.revision)?;
        let end = self.next_revision().min(Revision(through.0.saturating_add(1)));
        Ok(Cursor { history, from, end, paging })
    }
}

impl<'a> Cursor<'a> {
    /// An empty page that moves to the end. A cursor that is beyond the end stays where it is: its
    /// position may come from a server that is ahead of this one.
    pub(super) fn skip_to_end(self) -> SelectedPage<'a> {
        let next = HistoryPosition::start_of(self.end).max(self.from);
        SelectedPage { history: self.history, items: Vec::new(), next, is_full: false }
    }

    /// Selects the versions of one page. It reads no value.
    pub(super) fn select(self, filter: &WatchFilter, mut budget: PageBudget) -> SelectedPage<'a> {
        let Cursor { history, from, end, paging, .. } = self;
        let mut page = self.skip_to_end();
        // Each change has `width` places. The first has its previous version, the last the change.
        let width = if paging == Paging::Items { 2 } else { 1 };
        let first_place_of = |revision| width * history.first_change_of(revision);
        let mut place = first_place_of(from.revision).saturating_add(from.offset);
        while let Some(change) = history.kept(place / width).filter(|it| it.revision() < end) {
            let (is_first, is_last) = (place % width == 0, place % width == width - 1);
            let wants_kind = if change.after.is_tombstone() { filter.deletes } else { filter.puts };
            let is_wanted = wants_kind && filter.keys.contains(change.after.key());
            let current = (is_wanted && is_last).then_some(&change.after);
            let may_skip = is_first && !is_wanted && paging != Paging::Changes;
            let skip = may_skip.then(|| history.log.skip(place / width, &filter.keys));
            let steps = skip.map_or(1, |skip| skip.steps);
            if !budget.take(steps, current.map(Record::live_bytes)) {
                let revision = change.revision();
                let offset = place - first_place_of(revision);
                (page.next, page.is_full) = (HistoryPosition { revision, offset }, true);
                break;
            }
            let wants_previous = is_wanted && is_first && filter.previous;
            if wants_previous && let Some(previous) = history.previous_for_watch(change) {
                budget.take(0, Some(previous.live_bytes()));
                page.items.push(Item::Previous(previous));
            }
            page.items.extend(current.map(Item::Change));
            place = skip.map_or(place + 1, |skip| width * skip.to);
        }
        if paging == Paging::Revisions && page.next.revision > from.revision {
            page.drop_incomplete_revision();
        }
        page
    }
}

impl<'a> SelectedPage<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Prepares to load the stored values of the page, unless `loaded` has them all.
    pub fn wanted(&self, loaded: &LoadedValues) -> Option<Unloaded<LoadedValues>> {
        let records = || self.items.iter().map(|(Item::Previous(it) | Item::Change(it))| *it);
        let is_lacking = |record: &Record| record.is_stored() && loaded.entry(record).is_none();
        records().any(is_lacking).then(|| Unloaded::by_record(records()))
    }

    /// Joins the page with its current and previous values. Returns `None` if some are
    /// [wanted](Self::wanted).
    pub fn join(self, loaded: &'a LoadedValues) -> Option<LoadedPage<'a>> {
        let items = self.items.iter().map(|item| match item {
            Item::Previous(record) => loaded.entry(record).map(Item::Previous),
            Item::Change(record) => loaded.entry(record).map(Item::Change),
        });
        let items = items.collect::<Option<_>>()?;
        Some(LoadedPage { history: self.history, items, next: self.next })
    }

    /// Copies the changes of a page without previous versions, each with its minute.
    pub(super) fn to_changes(&self) -> Unloaded<Vec<(KeyVersion, Option<u32>)>> {
        let mut wanted = WantedValues::default();
        let changes = self.items.iter().map(|(Item::Previous(record) | Item::Change(record))| {
            (wanted.version(record), self.history.minute_of(record.state().mod_revision))
        });
        let changes = changes.collect();
        wanted.of(changes)
    }

    /// Leaves the revision in which the page ends to the next page, in which it may fit.
    fn drop_incomplete_revision(&mut self) {
        self.next.offset = 0;
        let last_complete = self.items.iter().rposition(
            |item| matches!(item, Item::Change(it) if it.state().mod_revision < self.next.revision),
        );
        self.items.truncate(last_complete.map_or(0, |at| at + 1));
    }
}

impl<'a> LoadedPage<'a> {
    /// The events, for a front end that encodes them without a copy.
    pub(crate) fn events(&self) -> impl Iterator<Item = EventRef<'a>> {
        let mut previous = None;
        self.items.iter().filter_map(move |item| match *item {
            Item::Previous(entry) => {
                previous = Some(entry);
                None
            }
            Item::Change(entry) => {
                let is_delete = entry.state.version == 0;
                Some(EventRef { entry, is_delete, previous: previous.take() })
            }
        })
    }

    /// Copies the page for a long poll.
    pub fn to_watch_page(&self) -> WatchPage {
        let items = self.items.iter().map(|item| match *item {
            Item::Previous(entry) => WatchItem::Previous(entry.into()),
            Item::Change(entry) => WatchItem::Change(entry.into(), self.minute_of(entry)),
        });
        WatchPage { next: self.next, items: items.collect() }
    }

    fn minute_of(&self, entry: EntryRef<'_>) -> Option<u32> {
        self.history.minute_of(entry.state.mod_revision)
    }
}
