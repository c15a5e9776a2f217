//! Loads the values of selected records.
//!
//! A [`Record`] has its value inline, or a [stored](crate::value_files) one. Everything else about
//! it, including the length of the value, is always in memory. A read therefore has two steps. It
//! selects records and takes the values that are in memory, which cannot fail and does no I/O. It
//! then loads the other values, which can fail, and must not wait on the event loop's thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use super::record::Caching;
use super::{EntryRef, KeyVersion, LoadedRecord, Record};

/// The values of a larger result do not enter the cache, unless it has only one. A list therefore
/// evicts nothing.
const CACHED_RESULT_BYTES_MAX: u64 = 64 << 10;

/// A stored value cannot be read. It is never reported as missing or empty instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read a stored value: {}", .0.cause)]
pub struct LoadError(Box<FailedLoad>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct FailedLoad {
    cause: String,
    /// It is not displayed, because not every reader of a message may know the key.
    version: String,
    is_lost: bool,
}

/// A result that is selected, and may lack values that are only on disk.
#[derive(Debug)]
#[must_use]
pub struct Unloaded<T> {
    selected: T,
    wanted: WantedValues,
}

/// The stored values that a result lacks.
#[derive(Debug, Default)]
pub struct WantedValues {
    /// Each record, after its position among the versions of the result.
    records: Vec<(usize, Record)>,
    next_position: usize,
}

/// Records with their values.
#[derive(Debug, Default)]
pub struct LoadedRecords(Vec<Record>);

/// The loaded records of a result, each paired with its position, in ascending order.
pub type FetchedValues = Vec<(usize, LoadedRecord<'static>)>;

/// Loaded values, for a reader that selects its records a second time.
#[derive(Debug, Default)]
pub struct LoadedValues {
    /// The position in `records` for the address of each stored value. The record next to it keeps
    /// the address from being reused.
    positions: BTreeMap<usize, (usize, Record)>,
    records: LoadedRecords,
}

/// A result that contains versions of keys in a fixed order.
pub trait HasValues {
    /// Fills in the missing values.
    fn set_values(&mut self, loaded: FetchedValues);
}

impl LoadError {
    #[cold]
    pub(super) fn of(record: &Record, cause: impl fmt::Display) -> LoadError {
        let is_lost = record.stored().is_some_and(|value| value.is_lost());
        LoadError(Box::new(FailedLoad {
            cause: cause.to_string(),
            version: record.label(),
            is_lost,
        }))
    }

    /// The key and the revision of the value.
    pub(crate) fn version(&self) -> &str {
        &self.0.version
    }

    /// Whether the repair has failed, so that a retry is unlikely to succeed.
    pub(crate) fn is_lost(&self) -> bool {
        self.0.is_lost
    }
}

impl Unloaded<KeyVersion> {
    /// Prepares to load the value of one record.
    pub fn version(record: &Record) -> Self {
        let mut wanted = WantedValues::default();
        let version = wanted.version(record);
        wanted.of(version)
    }
}

impl Unloaded<LoadedRecords> {
    /// Prepares to load the values of these records.
    pub fn records(mut records: Vec<Record>) -> Self {
        let mut wanted = WantedValues { next_position: records.len(), records: Vec::new() };
        for (position, record) in records.iter_mut().enumerate().filter(|(_, it)| it.is_stored()) {
            match record.cached() {
                Some(cached) => *record = cached.into_record().into_owned(),
                None => wanted.records.push((position, record.clone())),
            }
        }
        wanted.of(LoadedRecords(records))
    }
}

impl Unloaded<LoadedValues> {
    /// Prepares to load the values of these records, for lookups by record.
    pub(super) fn by_record<'a>(records: impl Iterator<Item = &'a Record>) -> Self {
        let records: Vec<Record> = records.filter(|it| it.is_stored()).cloned().collect();
        let position = |(position, it): (_, &Record)| Some((address(it)?, (position, it.clone())));
        let positions = records.iter().enumerate().filter_map(position).collect();
        Unloaded::records(records).map(|records| LoadedValues { positions, records })
    }
}

fn address(record: &Record) -> Option<usize> {
    record.stored().map(|value| Arc::as_ptr(value).addr())
}

impl WantedValues {
    /// Returns the next version of the result. A value on disk is empty until it is loaded.
    pub fn version(&mut self, record: &Record) -> KeyVersion {
        let Some(cached) = record.cached() else {
            self.records.push((self.next_position, record.clone()));
            return self.version_without_value(record);
        };
        self.next_position += 1;
        cached.entry().into()
    }

    /// Returns the next version of the result, which is to have no value.
    pub(crate) fn version_without_value(&mut self, record: &Record) -> KeyVersion {
        self.next_position += 1;
        record.without_value().into()
    }

    /// Joins them with the result, which must have its versions in the order of their creation.
    pub fn of<T>(self, selected: T) -> Unloaded<T> {
        Unloaded { selected, wanted: self }
    }
}

impl<T> Unloaded<T> {
    /// A result that lacks no value.
    pub fn complete(selected: T) -> Unloaded<T> {
        WantedValues::default().of(selected)
    }

    /// The result without the values that it lacks.
    pub fn selected(&self) -> &T {
        &self.selected
    }

    /// Wraps the result in another type, which must keep the order of its versions.
    pub fn map<U>(self, wrap: impl FnOnce(T) -> U) -> Unloaded<U> {
        self.wanted.of(wrap(self.selected))
    }

    /// The size of the keys and values that must be loaded.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.wanted.records.iter().map(|(_, record)| record.live_bytes()).sum()
    }

    /// Returns the result if it is complete without waiting.
    ///
    /// # Errors
    /// Some values must be [loaded](Self::load).
    pub fn ready(self) -> Result<T, Unloaded<T>> {
        if self.wanted.records.is_empty() { Ok(self.selected) } else { Err(self) }
    }

    /// Like [`ready`](Self::ready), but one short value may come from the page cache. That read
    /// costs much less than a hand-off to another thread.
    ///
    /// # Errors
    /// Some values must be [loaded](Self::load).
    pub fn without_wait(mut self) -> Result<T, Unloaded<T>>
    where
        T: HasValues,
    {
        if let [(position, record)] = self.wanted.records.as_slice()
            && record.live_bytes() <= CACHED_RESULT_BYTES_MAX
            && let Some(loaded) = record.load_without_wait()
        {
            self.selected.set_values(vec![(*position, loaded)]);
            return Ok(self.selected);
        }
        self.ready()
    }

    /// Waits for the values that it lacks, and returns the complete result.
    ///
    /// # Errors
    /// A value cannot be read.
    pub fn load(mut self) -> Result<T, LoadError>
    where
        T: HasValues,
    {
        self.fill().map(|()| self.selected)
    }

    fn fill(&mut self) -> Result<(), LoadError>
    where
        T: HasValues,
    {
        let may_cache =
            self.wanted.next_position <= 1 || self.stored_bytes() <= CACHED_RESULT_BYTES_MAX;
        let records = std::mem::take(&mut self.wanted.records);
        let caching = if may_cache { Caching::Offer } else { Caching::Bypass };
        let loaded = Record::load_all(&Vec::from_iter(records.iter().map(|it| &it.1)), caching)?;
        let fetched = records.iter().zip(loaded).map(|(it, loaded)| (it.0, loaded.into_owned()));
        self.selected.set_values(fetched.collect());
        Ok(())
    }
}

impl LoadedRecords {
    /// The keys with their values, in the order of the records.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = EntryRef<'_>> + Clone {
        self.0.iter().map(Record::expect_entry)
    }

    /// The records, whose values are all inline.
    #[must_use]
    pub fn into_records(self) -> Vec<Record> {
        self.0
    }
}

impl HasValues for LoadedRecords {
    fn set_values(&mut self, loaded: FetchedValues) {
        for (position, record) in loaded {
            if let Some(place) = self.0.get_mut(position) {
                *place = record.into_record().into_owned();
            }
        }
    }
}

impl LoadedValues {
    /// The record with its value, unless that is stored and not among these.
    #[inline]
    pub(super) fn entry<'a>(&'a self, record: &'a Record) -> Option<EntryRef<'a>> {
        let Some(address) = address(record) else { return record.inline_entry() };
        self.records.0.get(self.positions.get(&address)?.0)?.inline_entry()
    }
}

impl HasValues for LoadedValues {
    fn set_values(&mut self, loaded: FetchedValues) {
        self.records.set_values(loaded);
    }
}

impl HasValues for KeyVersion {
    fn set_values(&mut self, loaded: FetchedValues) {
        set_values_of([self], loaded);
    }
}

/// Implements [`HasValues`] for a result with these versions.
pub(crate) fn set_values_of<'a>(
    versions: impl IntoIterator<Item = &'a mut KeyVersion>,
    loaded: FetchedValues,
) {
    let mut loaded = loaded.into_iter().peekable();
    for (position, version) in versions.into_iter().enumerate() {
        if let Some((_, record)) = loaded.next_if(|(wanted, _)| *wanted == position) {
            let is_same = version.key == record.key() && version.state == record.state();
            assert!(is_same, "a result must keep the order of its versions");
            version.value = Bytes::copy_from_slice(record.entry().value);
        }
    }
    assert!(loaded.next().is_none(), "a result must keep all its versions");
}

impl From<LoadError> for io::Error {
    fn from(error: LoadError) -> io::Error {
        io::Error::other(error)
    }
}

/// Unwraps the result of a computation that has loaded no value from a file.
pub(super) fn in_memory<T: Default, E>(result: Result<T, E>) -> T {
    assert!(result.is_ok(), "this method requires that all values can be read");
    result.unwrap_or_default()
}
