//! The seam between records and the bytes of their values.
//!
//! A [`Record`] has its value inline, or names one in a [`ValueStore`]. Everything else about it,
//! including the length of the value, is always in memory. A read therefore has two steps. It
//! selects records, which cannot fail and does no I/O. It then loads the values that its response
//! contains, which can fail and must not run on the thread of the event loop.
//!
//! The released methods that return an [`EntryRef`] cannot fail. They serve a
//! store without a `ValueStore`, whose values are all inline.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use super::{EntryRef, KeyVersion, Record};

/// Names a value in a [`ValueStore`]. It is not replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueId(pub u64);

/// Keeps values outside their records. Members may differ in which values they keep there.
pub trait ValueStore: fmt::Debug + Send + Sync + std::panic::RefUnwindSafe {
    /// Takes a value that is being written, or returns `None` to leave it inline. It must not
    /// wait, because the event loop may call it. The write may still be undone.
    fn insert(&self, value: &[u8]) -> Option<ValueId>;

    /// Fills `value`, which has the length of the value that was inserted. It may wait.
    ///
    /// # Errors
    /// The value cannot be read, or is corrupt.
    fn read(&self, id: ValueId, value: &mut [u8]) -> io::Result<()>;
}

/// A stored value cannot be read. It is never reported as missing or empty instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read a stored value: {0}")]
pub struct LoadError(Box<str>);

/// Loads the values of a store's records. It keeps no record in memory.
#[derive(Clone, Debug, Default)]
pub struct Values(pub(super) Option<Arc<dyn ValueStore>>);

/// A result that is selected, and whose stored values are not loaded yet.
#[derive(Debug)]
#[must_use]
pub struct Unloaded<T> {
    selected: T,
    wanted: WantedValues,
}

/// The stored values that a result lacks.
#[derive(Debug, Default)]
pub struct WantedValues {
    values: Values,
    /// Each record, after its position among the versions of the result.
    records: Vec<(usize, Record)>,
    next_position: usize,
}

/// Loaded values, for a reader that selects its records a second time.
#[derive(Debug, Default)]
pub(crate) struct LoadedValues {
    /// The position of each value in `records`.
    positions: BTreeMap<ValueId, usize>,
    records: Vec<Record>,
}

/// A result that contains versions of keys in a fixed order.
pub trait HasValues {
    /// Takes the loaded records, each after its position, in ascending order.
    fn set_values(&mut self, loaded: Vec<(usize, Record)>);
}

impl Values {
    #[inline]
    pub(super) fn insert(&self, value: &[u8]) -> Option<ValueId> {
        self.0.as_ref().filter(|_| !value.is_empty())?.insert(value)
    }

    /// Returns the record with its value inline, and waits if that is stored.
    ///
    /// # Errors
    /// The value cannot be read.
    #[inline]
    pub fn load<'a>(&self, record: &'a Record) -> Result<Cow<'a, Record>, LoadError> {
        match record.stored_id() {
            None => Ok(Cow::Borrowed(record)),
            Some(id) => self.read(record, id).map(Cow::Owned),
        }
    }

    #[cold]
    fn read(&self, record: &Record, id: ValueId) -> Result<Record, LoadError> {
        let read = |value: &mut [u8]| match &self.0 {
            Some(store) => store.read(id, value),
            None => Err(io::Error::other("its record belongs to another store")),
        };
        record.with_inline_value(read).map_err(|error| LoadError(error.to_string().into()))
    }

    /// Starts to collect the stored values of a result.
    #[must_use]
    pub fn wanted(&self) -> WantedValues {
        WantedValues { values: self.clone(), ..WantedValues::default() }
    }

    /// Prepares to load the values of these records.
    pub fn of_all(&self, records: Vec<Record>) -> Unloaded<Vec<Record>> {
        let mut wanted = self.wanted();
        records.iter().for_each(|record| wanted.add(record));
        wanted.of(records)
    }

    /// The same, for lookups by record.
    pub(super) fn by_id<'a>(
        &self,
        records: impl Iterator<Item = &'a Record>,
    ) -> Unloaded<LoadedValues> {
        let records: Vec<Record> = records.filter(|it| it.is_stored()).cloned().collect();
        let positions = records.iter().filter_map(Record::stored_id).zip(0..).collect();
        self.of_all(records).map(|records| LoadedValues { positions, records })
    }

    /// Prepares to load the value of one record.
    pub fn of(&self, record: &Record) -> Unloaded<KeyVersion> {
        let mut wanted = self.wanted();
        let version = wanted.version(record);
        wanted.of(version)
    }
}

impl WantedValues {
    /// Returns the next version of the result. A stored value is empty until it is loaded.
    pub fn version(&mut self, record: &Record) -> KeyVersion {
        self.add(record);
        KeyVersion::from(if record.is_stored() { record.without_value() } else { record.entry() })
    }

    /// Returns the next version of the result, which is to have no value.
    pub fn version_without_value(&mut self, record: &Record) -> KeyVersion {
        self.next_position += 1;
        record.without_value().into()
    }

    fn add(&mut self, record: &Record) {
        if record.is_stored() {
            self.records.push((self.next_position, record.clone()));
        }
        self.next_position += 1;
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

    /// The result without its stored values.
    pub fn selected(&self) -> &T {
        &self.selected
    }

    /// Wraps the result in another type, which must keep the order of its versions.
    pub fn map<U>(self, wrap: impl FnOnce(T) -> U) -> Unloaded<U> {
        self.wanted.of(wrap(self.selected))
    }

    /// The size of the keys and values that must be loaded.
    pub fn stored_bytes(&self) -> u64 {
        self.wanted.records.iter().map(|(_, record)| record.live_bytes()).sum()
    }

    /// Returns the result if it is complete without waiting.
    ///
    /// # Errors
    /// Some values must be [loaded](Self::load).
    pub fn ready(self) -> Result<T, Unloaded<T>> {
        if self.wanted.records.is_empty() { Ok(self.selected) } else { Err(self) }
    }

    /// The result of a store whose values are all inline.
    pub(super) fn in_memory(self) -> T {
        assert!(self.wanted.records.is_empty(), "{IN_MEMORY}");
        self.selected
    }

    /// Waits for the stored values, and returns the complete result.
    ///
    /// # Errors
    /// A value cannot be read.
    pub fn load(self) -> Result<T, LoadError>
    where
        T: HasValues,
    {
        let Unloaded { mut selected, wanted: WantedValues { values, mut records, .. } } = self;
        for (_, record) in &mut records {
            *record = values.load(record)?.into_owned();
        }
        selected.set_values(records);
        Ok(selected)
    }
}

impl HasValues for Vec<Record> {
    fn set_values(&mut self, loaded: Vec<(usize, Record)>) {
        for (position, record) in loaded {
            if let Some(place) = self.get_mut(position) {
                *place = record;
            }
        }
    }
}

impl LoadedValues {
    /// The record with its value, unless that is stored and not among these.
    #[inline]
    pub(super) fn entry<'a>(&'a self, record: &'a Record) -> Option<EntryRef<'a>> {
        let Some(id) = record.stored_id() else { return Some(record.entry()) };
        self.records.get(*self.positions.get(&id)?).map(Record::entry)
    }
}

impl HasValues for LoadedValues {
    fn set_values(&mut self, loaded: Vec<(usize, Record)>) {
        self.records.set_values(loaded);
    }
}

impl HasValues for KeyVersion {
    fn set_values(&mut self, loaded: Vec<(usize, Record)>) {
        set_values_of([self], loaded);
    }
}

/// Implements [`HasValues`] for a result with these versions.
pub(crate) fn set_values_of<'a>(
    versions: impl IntoIterator<Item = &'a mut KeyVersion>,
    loaded: Vec<(usize, Record)>,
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

pub(super) const IN_MEMORY: &str = "this method requires that all values are inline";

/// Unwraps the result of a released method. Only a store with a [`ValueStore`] can have an error.
pub(super) fn in_memory<T: Default, E>(result: Result<T, E>) -> T {
    assert!(result.is_ok(), "{IN_MEMORY}");
    result.unwrap_or_default()
}
