//! Reads of the past: keys as they were at a revision, and the changes between two.

use super::cursor::Paging;
use super::{FIRST_REVISION, History, HistoryStart};
use crate::store::Order;
use crate::store::action::Rejection;
use crate::store::keyspace::Keyspace;
use crate::store::range::{KeyRange, Keys};
use crate::store::record::Record;
use crate::store::reply::Revision;
use crate::store::tree::Tree;
use crate::store::value::{FetchedValues, HasValues, Unloaded, set_values_of};
use crate::store::version::{HistoryPage, HistoryPosition, PageBudget};
use crate::store::view::ScannedKey;
use crate::store::watch::WatchFilter;

impl Keyspace {
    /// Without a history only the present can be read.
    pub(in crate::store) fn history_start(&self) -> HistoryStart {
        self.history().map_or(HistoryStart::after(self.revision()), History::start)
    }

    /// The revision of the latest compaction, if there was one.
    pub(in crate::store) fn last_compaction(&self) -> Option<Revision> {
        let compacted = Some(self.history_start().compacted).filter(|it| *it > FIRST_REVISION);
        compacted.or_else(|| self.history()?.empty_compaction())
    }

    pub(in crate::store) fn check_reached(&self, revision: Revision) -> Result<(), Rejection> {
        let current = self.revision();
        if revision > current { Err(Rejection::Future { revision, current }) } else { Ok(()) }
    }

    pub(in crate::store) fn check_readable(&self, revision: Revision) -> Result<(), Rejection> {
        self.check_reached(revision)?;
        let oldest = self.history_start().compacted;
        if revision < oldest { Err(Rejection::Compacted { revision, oldest }) } else { Ok(()) }
    }

    /// Whether the changes from this revision on are kept, and so the state before it.
    pub(in crate::store) fn check_changes_kept(&self, revision: Revision) -> Result<(), Rejection> {
        let oldest = self.history_start().changes_from;
        if revision < oldest { Err(Rejection::Compacted { revision, oldest }) } else { Ok(()) }
    }

    /// A key as it was at a revision after which all changes are kept.
    pub(in crate::store) fn get_at(&self, key: &[u8], revision: Revision) -> Option<&Record> {
        let newest = self.records().get(key).or_else(|| self.history()?.tombstones.get(key))?;
        self.version_at(newest, revision).record
    }

    /// The same, from the newest version of the key.
    pub(in crate::store) fn version_at<'a>(
        &'a self,
        newest: &'a Record,
        revision: Revision,
    ) -> ScannedKey<'a> {
        let is_later = |version: &Record| version.state().mod_revision > revision;
        let (version, later_versions) = match self.history() {
            Some(history) => history.last_version_before(newest, is_later),
            None => {
                assert!(!is_later(newest), "without a history only the present is readable");
                (Some(newest), 0)
            }
        };
        ScannedKey { key: newest.key(), record: version.and_then(Record::live), later_versions }
    }

    /// The newest version of every key of a range that is there, or was within the history.
    pub(in crate::store) fn newest_versions<'a>(
        &'a self,
        range: &KeyRange,
        order: Order,
    ) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.candidates(range, order, true)
    }

    /// The newest version of every key of a range that a read of the present or the past may find.
    pub(in crate::store) fn candidates<'a>(
        &'a self,
        range: &KeyRange,
        order: Order,
        is_past: bool,
    ) -> impl Iterator<Item = &'a Record> + use<'a> {
        let past = self.history().filter(|_| is_past);
        merge(self.records(), past.map(|history| &history.tombstones), range, order)
    }

    /// The keys of a range, each as it was at a revision.
    pub(in crate::store) fn scan_at<'a>(
        &'a self,
        range: &KeyRange,
        order: Order,
        revision: Revision,
    ) -> impl Iterator<Item = ScannedKey<'a>> + use<'a> {
        self.candidates(range, order, revision < self.revision())
            .map(move |newest| self.version_at(newest, revision))
    }

    /// The changes of some keys from a position on, or from the oldest, up to a revision.
    pub(in crate::store) fn changes(
        &self,
        keys: &Keys,
        from: Option<HistoryPosition>,
        through: Revision,
        budget: PageBudget,
    ) -> Result<Unloaded<HistoryPage>, Rejection> {
        let oldest = self.history_start().changes_from;
        let from = from.unwrap_or(HistoryPosition { revision: oldest, offset: 0 });
        let cursor = self.cursor((from, through), Paging::Changes)?;
        // A reader that has seen everything asks for the next revision.
        if from.revision != self.next_revision() {
            self.check_reached(from.revision)?;
        }
        let filter = WatchFilter { keys: keys.clone(), puts: true, deletes: true, previous: false };
        let selected = cursor.select(&filter, budget);
        let next = selected.is_full.then_some(selected.next);
        Ok(selected.to_changes().map(|changes| HistoryPage { oldest, through, changes, next }))
    }
}

impl HasValues for HistoryPage {
    fn set_values(&mut self, loaded: FetchedValues) {
        set_values_of(self.changes.iter_mut().map(|(version, _)| version), loaded);
    }
}

/// The records of a range from two trees that share no key.
fn merge<'a>(
    live: &'a Tree,
    tombstones: Option<&'a Tree>,
    range: &KeyRange,
    order: Order,
) -> impl Iterator<Item = &'a Record> + use<'a> {
    let [mut live, mut tombstones] = [Some(live), tombstones].map(|tree| {
        let mut records = tree.zip(range.bounds()).map(|(tree, bounds)| tree.range(bounds));
        let next = move || match order {
            Order::Ascending => records.as_mut()?.next(),
            Order::Descending => records.as_mut()?.next_back(),
        };
        std::iter::from_fn(next).peekable()
    });
    std::iter::from_fn(move || {
        let comes_first = |tombstone: &&Record| {
            live.peek().is_none_or(|it| (tombstone.key() < it.key()) == (order == Order::Ascending))
        };
        tombstones.next_if(comes_first).or_else(|| live.next())
    })
}
