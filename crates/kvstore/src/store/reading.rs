//! The keys at one position in the history: after a revision, or between two changes of one.

use std::fmt;

use super::keyspace::Keyspace;
use super::record::{LoadedRecord, Record};
use super::{Keys, LoadError, Order, Rejection, Revision, View};

/// The keys as they were after some change.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    keyspace: &'a Keyspace,
    /// The number of the first change that is not visible. It and all later ones are kept.
    next_change: u64,
}

/// The work that a read may still do. One unit is a key, version or change that is looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Work {
    units: u64,
    /// Whether the read runs on a thread that may wait for stored values.
    may_wait: bool,
}

/// Why a read has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The store rejects it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// It compares or sorts a value that cannot be loaded.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// It needs more [`Work`] than it was given, or a stored value although it may not wait.
    #[error("the read needs more work than its limit allows")]
    TooMuchWork,
}

impl View {
    /// The keys at a revision, or at the revision of the view.
    ///
    /// # Errors
    /// The revision is compacted, or in the future.
    pub fn reading(&self, revision: Option<Revision>) -> Result<Reading<'_>, Rejection> {
        let revision = revision.unwrap_or(self.revision);
        self.keyspace.check_readable(revision)?;
        Ok(self.keyspace.reading_unchecked(revision))
    }

    /// The revision of the latest compaction, if there was one.
    pub fn last_compaction(&self) -> Option<Revision> {
        self.keyspace.last_compaction()
    }
}

impl Keyspace {
    pub(super) fn present(&self) -> Reading<'_> {
        let next_change = self.history().map_or(u64::MAX, |history| history.next_change());
        Reading { keyspace: self, next_change }
    }

    /// The keys at a revision after which all changes are kept.
    pub(super) fn reading_unchecked(&self, revision: Revision) -> Reading<'_> {
        let Some(history) = self.history().filter(|_| revision < self.revision()) else {
            return self.present();
        };
        Reading { keyspace: self, next_change: history.first_change_of(Revision(revision.0 + 1)) }
    }
}

impl<'a> Reading<'a> {
    /// The record of one key.
    pub fn get(&self, key: &[u8]) -> Option<&'a Record> {
        self.find(key).0
    }

    /// Loads a value that the read needs in order to select records.
    pub(super) fn load<'r>(
        &self,
        record: &'r Record,
        work: &Work,
    ) -> Result<LoadedRecord<'r>, ReadError> {
        match record.is_on_disk() && !work.may_wait {
            true => Err(ReadError::TooMuchWork),
            false => Ok(record.load()?),
        }
    }

    /// The number of keys. For the present it takes logarithmic time. For the past it looks at the
    /// later changes or at the keys themselves, whichever are fewer.
    ///
    /// # Errors
    /// It takes more than `work`.
    pub fn count(&self, keys: &Keys, work: &mut Work) -> Result<u64, ReadError> {
        let range = keys.to_range();
        let Some(bounds) = range.bounds() else { return Ok(0) };
        let live = self.keyspace.records().count(bounds);
        let Some(history) = self.keyspace.history().filter(|_| self.is_past()) else {
            return Ok(live);
        };
        let later_changes = history.next_change() - self.next_change;
        if later_changes <= live + history.count_tombstones(bounds) {
            work.spend(later_changes)?;
            let (created, deleted) = history.created_and_deleted(keys, self.next_change);
            return Ok(live + deleted - created);
        }
        self.scan(keys, Order::Ascending).try_fold(0, |count, (record, steps)| {
            work.spend(steps).map(|()| count + u64::from(record.is_some()))
        })
    }

    /// Yields each key that may have existed: its version if it did, and the work of finding that.
    pub(super) fn scan(
        &self,
        keys: &Keys,
        order: Order,
    ) -> impl Iterator<Item = (Option<&'a Record>, u64)> + use<'a> {
        let (single, range) = match keys {
            Keys::Key(key) => (Some(self.find(key)), None),
            _ => (None, Some(self.keyspace.candidates(&keys.to_range(), order, self.is_past()))),
        };
        let reading = *self;
        single.into_iter().chain(range.into_iter().flatten().map(move |it| reading.version(it)))
    }

    /// The keys after `changes` more changes.
    pub(super) fn advanced_by(self, changes: u64) -> Reading<'a> {
        Reading { next_change: self.next_change + changes, ..self }
    }

    /// How many of the next changes are deletes of `keys` in `revision`.
    pub(super) fn next_deletes(&self, keys: &Keys, revision: Revision) -> u64 {
        let history = self.keyspace.history();
        history.map_or(0, |history| history.count_deletes(keys, revision, self.next_change))
    }

    fn is_past(&self) -> bool {
        self.next_change < self.keyspace.present().next_change
    }

    fn find(&self, key: &[u8]) -> (Option<&'a Record>, u64) {
        let tombstone = || self.keyspace.history().filter(|_| self.is_past())?.tombstone(key);
        let newest = self.keyspace.records().get(key).or_else(tombstone);
        newest.map_or((None, 1), |newest| self.version(newest))
    }

    fn version(&self, newest: &'a Record) -> (Option<&'a Record>, u64) {
        let (version, later_versions) = match self.keyspace.history() {
            Some(history) => history.version_before_change(newest, self.next_change),
            None => (Some(newest), 0),
        };
        (version.filter(|version| !version.is_tombstone()), 1 + later_versions)
    }
}

impl fmt::Debug for Reading<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Reading before change {}", self.next_change)
    }
}

impl Work {
    /// The limit for a read on the thread of a worker, which must not wait for stored values.
    #[must_use]
    pub fn inline(units: u64) -> Work {
        Work { units, may_wait: false }
    }

    /// The limit for a read on a thread of its own.
    #[must_use]
    pub fn blocking(units: u64) -> Work {
        Work { units, may_wait: true }
    }

    /// No limit.
    #[must_use]
    pub fn unlimited() -> Work {
        Work::blocking(u64::MAX)
    }

    /// Deducts `units`.
    ///
    /// # Errors
    /// Fewer are left.
    pub fn spend(&mut self, units: u64) -> Result<(), ReadError> {
        self.units = self.units.checked_sub(units).ok_or(ReadError::TooMuchWork)?;
        Ok(())
    }
}
