//! One version of a key. The metadata and a small value are in one piece of memory, so that a
//! command that has found the key needs no further cache miss. A large value is a [`StoredValue`].

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use super::lease::LeaseId;
use super::reply::{EntryRef, KeyState, Revision};
use super::tree::LINE_BYTES;
use super::value::LoadError;
use crate::value_files::{Name, StoredValue, ValueFiles, ValueImport, load_all};

/// The numbers that a piece begins with: create revision, mod revision, version, the layout, and
/// the number of the change that wrote it. The layout has the length of the key in its low 32 bits,
/// and that of the lease above them.
const HEADER_WORDS: usize = 5;
const HEADER_BYTES: usize = HEADER_WORDS * size_of::<u64>();

/// So many lines of the processor's cache are touched of each record: its numbers and its key.
const TOUCHED_LINES: usize = 2;

/// One version of a key. It owns its bytes: a slice of the command would keep the whole network
/// buffer alive that the command came in, for as long as the key lives.
///
/// A clone shares them, and they never change.
#[derive(Clone, Debug)]
pub struct Record(Form);

/// A piece has the numbers, little endian; the key; the id of a lease, if there is one; the value.
#[derive(Clone, Debug)]
enum Form {
    Inline(Arc<[u8]>),
    /// Its head is the piece without the value.
    Stored(Arc<StoredValue>),
}

/// A record whose value is inline. Only this type can return the value unconditionally.
#[derive(Clone, Debug)]
pub struct LoadedRecord<'a>(Cow<'a, Record>);

/// Whether loaded values may enter the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caching {
    Offer,
    Bypass,
}

// The second form must not make the leaves of the tree larger.
const _: () = assert!(size_of::<Record>() == size_of::<Arc<[u8]>>());

/// The name of the value of `entry`, with this length and CRC-32, on every member.
pub(super) fn catalog_name(entry: EntryRef<'_>, (length, checksum): (u32, u32)) -> Name {
    let numbers = [entry.state.mod_revision.0, length.into(), checksum.into()];
    let mut hasher = blake3::Hasher::new();
    hasher.update(numbers.map(u64::to_le_bytes).as_flattened()).update(entry.key);
    hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
}

impl Record {
    #[inline]
    pub(super) fn new(entry: EntryRef<'_>, change: u64) -> Record {
        Record(Form::Inline(piece(entry, change)))
    }

    /// Like [`new`](Self::new), but `files` take the value if it is large.
    #[inline]
    pub(super) fn new_in(
        files: Option<&Arc<ValueFiles>>,
        entry: EntryRef<'_>,
        change: u64,
    ) -> Record {
        let piece = piece(entry, change);
        match files.filter(|it| entry.value.len() as u64 > it.options().inline_bytes_max) {
            Some(files) => {
                let head_bytes = piece.len() - entry.value.len();
                Record::of_stored(files.insert(piece, head_bytes))
            }
            None => Record(Form::Inline(piece)),
        }
    }

    /// Like [`new_in`](Self::new_in), for a version that another store has made.
    pub(super) fn imported(values: &mut ValueImport, entry: EntryRef<'_>, change: u64) -> Record {
        if entry.value.len() as u64 <= values.files().options().inline_bytes_max {
            return Record::new(entry, change);
        }
        let head = Record::head(EntryRef { value: &[], ..entry }, change);
        Record::of_stored(values.add(head, entry.value, |content| catalog_name(entry, content)))
    }

    /// The head of a stored value for `entry`, whose own value must be empty.
    pub(super) fn head(entry: EntryRef<'_>, change: u64) -> Box<[u8]> {
        Box::from(&*piece(entry, change))
    }

    /// A version for `entry`, whose own value must be empty, with the value of this record.
    pub(super) fn with_same_value(&self, entry: EntryRef<'_>, change: u64) -> Record {
        match self.stored() {
            Some(value) => Record::of_stored(value.share(Record::head(entry, change))),
            None => Record::new(EntryRef { value: self.inline_value(), ..entry }, change),
        }
    }

    pub(super) fn of_stored(value: Arc<StoredValue>) -> Record {
        Record(Form::Stored(value))
    }

    /// What stands for a key that was deleted at `revision`.
    pub(super) fn tombstone(key: &[u8], revision: Revision, change: u64) -> Record {
        let state = KeyState { create_revision: Revision(0), mod_revision: revision, version: 0 };
        Record::new(EntryRef { key, value: &[], state, lease: None }, change)
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.state().version == 0
    }

    /// This record, unless it is a tombstone.
    pub(super) fn live(&self) -> Option<&Record> {
        (!self.is_tombstone()).then_some(self)
    }

    /// The key.
    #[must_use]
    #[inline]
    pub fn key(&self) -> &[u8] {
        let key_and_value = self.bytes().split_at(HEADER_BYTES).1;
        key_and_value.split_at(self.key_length()).0
    }

    /// The key with its value, unless that must be [loaded](Self::load) first.
    #[must_use]
    #[inline]
    pub fn inline_entry(&self) -> Option<EntryRef<'_>> {
        (!self.is_stored()).then(|| EntryRef { value: self.inline_value(), ..self.without_value() })
    }

    /// The key with its value, which must have been loaded.
    #[inline]
    pub(super) fn expect_entry(&self) -> EntryRef<'_> {
        assert!(!self.is_stored(), "this method requires that all values are inline");
        EntryRef { value: self.inline_value(), ..self.without_value() }
    }

    /// The key with an empty value.
    #[must_use]
    #[inline]
    pub fn without_value(&self) -> EntryRef<'_> {
        EntryRef { key: self.key(), value: &[], state: self.state(), lease: self.lease() }
    }

    /// Whether the value must be loaded. That needs no I/O while it is [cached](Self::cached).
    #[must_use]
    #[inline]
    pub fn is_stored(&self) -> bool {
        self.stored().is_some()
    }

    #[inline]
    pub(super) fn stored(&self) -> Option<&Arc<StoredValue>> {
        match &self.0 {
            Form::Inline(_) => None,
            Form::Stored(value) => Some(value),
        }
    }

    /// Whether [`load`](Self::load) would wait for the disk now.
    #[inline]
    pub(super) fn is_on_disk(&self) -> bool {
        self.stored().is_some_and(|value| !value.is_in_memory())
    }

    /// The record with its value inline, if that is in memory.
    #[must_use]
    #[inline]
    pub fn cached(&self) -> Option<LoadedRecord<'_>> {
        let Some(value) = self.stored() else { return Some(LoadedRecord(Cow::Borrowed(self))) };
        value.cached().map(LoadedRecord::of_piece)
    }

    /// The record with its value inline. It may wait for the disk, and does not affect the cache.
    ///
    /// # Errors
    /// The value cannot be read.
    #[inline]
    pub fn load(&self) -> Result<LoadedRecord<'_>, LoadError> {
        let Some(value) = self.stored() else { return Ok(LoadedRecord(Cow::Borrowed(self))) };
        value.load().map(LoadedRecord::of_piece).map_err(|error| LoadError::of(self, error))
    }

    /// Like [`load`](Self::load) for each record, with fewer reads.
    pub(crate) fn load_all<'a>(
        records: &[&'a Record],
        caching: Caching,
    ) -> Result<Vec<LoadedRecord<'a>>, LoadError> {
        let mut loaded = Vec::from_iter(records.iter().map(|it| Cow::Borrowed(*it)));
        let stored = records.iter().enumerate();
        let stored = stored.filter_map(|(position, it)| Some((it.stored()?, (position, *it))));
        load_all(stored, |(position, record), piece| {
            let piece = piece.map_err(|error| LoadError::of(record, error))?;
            if caching == Caching::Offer {
                record.stored().inspect(|value| value.offer_to_cache(&piece));
            }
            if let Some(place) = loaded.get_mut(position) {
                *place = Cow::Owned(Record(Form::Inline(piece)));
            }
            Ok::<_, LoadError>(())
        })?;
        Ok(loaded.into_iter().map(LoadedRecord).collect())
    }

    /// Fails if a restart could not load the value, although it may be cached or open now.
    pub(super) fn verify_file_copy(&self) -> Result<(), LoadError> {
        let verified = self.stored().map_or(Ok(()), |value| value.verify_file_copy());
        verified.map_err(|error| LoadError::of(self, error))
    }

    /// Announces a [`load`](Self::load), so that the disk can serve several at the same time.
    #[inline]
    pub(crate) fn read_ahead(&self) {
        self.stored().inspect(|value| value.read_ahead());
    }

    /// Like [`load`](Self::load), for a read that is likely to be repeated.
    pub(super) fn load_and_cache(&self) -> Result<LoadedRecord<'_>, LoadError> {
        let Some(value) = self.stored() else { return Ok(LoadedRecord(Cow::Borrowed(self))) };
        value.load_and_cache().map(LoadedRecord::of_piece).map_err(|it| LoadError::of(self, it))
    }

    /// Like [`load_and_cache`](Self::load_and_cache), if that needs no wait for the disk.
    pub(super) fn load_without_wait(&self) -> Option<LoadedRecord<'static>> {
        let value = self.stored()?;
        let piece = value.load_without_wait().inspect(|piece| value.offer_to_cache(piece))?;
        Some(LoadedRecord::of_piece(piece))
    }

    /// The length of the value, wherever it is.
    #[must_use]
    #[inline]
    pub fn value_len(&self) -> usize {
        self.stored().map_or_else(|| self.inline_value().len(), |value| value.length() as usize)
    }

    /// The length of the value if it is stored, and otherwise 0.
    #[inline]
    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored().map_or(0, |value| value.length().into())
    }

    /// The CRC-32 of the value, which is not loaded for this.
    pub(super) fn value_checksum(&self) -> u32 {
        self.stored().map_or_else(|| crc32fast::hash(self.inline_value()), |it| it.checksum())
    }

    #[inline]
    fn inline_value(&self) -> &[u8] {
        self.bytes().split_at(HEADER_BYTES + self.key_length() + self.lease_length()).1
    }

    /// The lease of the key.
    #[must_use]
    #[inline]
    pub fn lease(&self) -> Option<LeaseId> {
        if self.lease_length() == 0 {
            return None;
        }
        let id = self.bytes().split_at(HEADER_BYTES + self.key_length()).1.first_chunk()?;
        LeaseId::new(u64::from_le_bytes(*id))
    }

    /// The revisions and the version.
    #[must_use]
    #[inline]
    pub fn state(&self) -> KeyState {
        KeyState {
            create_revision: Revision(self.word(0)),
            mod_revision: Revision(self.word(1)),
            version: self.word(2),
        }
    }

    /// The length of key and value together.
    #[must_use]
    #[inline]
    pub fn live_bytes(&self) -> u64 {
        (self.key_length() + self.value_len()) as u64
    }

    /// Reads something of the first places in memory that a change of the key reads.
    pub(super) fn touch(&self) -> u8 {
        let every_line = self.bytes().iter().step_by(LINE_BYTES).take(TOUCHED_LINES);
        every_line.fold(0, |sum, byte| sum ^ byte)
    }

    /// The same for a read of the value too, if that is short.
    pub(super) fn touch_value(&self) -> u8 {
        let every_line = self.bytes().iter().step_by(LINE_BYTES).take(2 * TOUCHED_LINES);
        every_line.chain(self.bytes().last()).fold(0, |sum, byte| sum ^ byte)
    }

    /// The number of the change in the history that wrote this version; 0 if there is none.
    pub(super) fn change(&self) -> u64 {
        self.word(4)
    }

    /// The piece, or only its head.
    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            Form::Inline(piece) => piece,
            Form::Stored(value) => value.head(),
        }
    }

    #[inline]
    fn key_length(&self) -> usize {
        self.word(3) as u32 as usize
    }

    #[inline]
    fn lease_length(&self) -> usize {
        usize::from((self.word(3) >> 32) as u8)
    }

    #[inline]
    fn word(&self, at: usize) -> u64 {
        let (words, _) = self.bytes().as_chunks();
        words.get(at).map_or(0, |word| u64::from_le_bytes(*word))
    }
}

impl<'a> LoadedRecord<'a> {
    fn of_piece(piece: Arc<[u8]>) -> Self {
        LoadedRecord(Cow::Owned(Record(Form::Inline(piece))))
    }

    /// The key with its value.
    #[must_use]
    #[inline]
    pub fn entry(&self) -> EntryRef<'_> {
        EntryRef { value: self.inline_value(), ..self.without_value() }
    }

    /// Ends the borrow of the original record.
    pub(super) fn into_owned(self) -> LoadedRecord<'static> {
        LoadedRecord(Cow::Owned(self.0.into_owned()))
    }

    #[inline]
    pub(super) fn into_record(self) -> Cow<'a, Record> {
        self.0
    }
}

impl Deref for LoadedRecord<'_> {
    type Target = Record;

    #[inline]
    fn deref(&self) -> &Record {
        &self.0
    }
}

#[inline]
fn piece(EntryRef { key, value, state, lease }: EntryRef<'_>, change: u64) -> Arc<[u8]> {
    let lease_bytes = lease.map_or(0, |_| size_of::<LeaseId>());
    let mut piece: Arc<[u8]> =
        bytemuck::zeroed_arc_slice(HEADER_BYTES + key.len() + lease_bytes + value.len());
    let (header, rest) = Arc::make_mut(&mut piece).split_at_mut(HEADER_BYTES);
    write_header(header, state, (lease_bytes as u64) << 32 | key.len() as u64, change);
    let (key_place, rest) = rest.split_at_mut(key.len());
    let (lease_place, value_place) = rest.split_at_mut(lease_bytes);
    key_place.copy_from_slice(key);
    if let Some(lease) = lease {
        lease_place.copy_from_slice(&lease.get().to_le_bytes());
    }
    value_place.copy_from_slice(value);
    piece
}

fn write_header(header: &mut [u8], state: KeyState, lengths: u64, change: u64) {
    let KeyState { create_revision, mod_revision, version } = state;
    let words: [u64; HEADER_WORDS] = [create_revision.0, mod_revision.0, version, lengths, change];
    for (place, word) in header.as_chunks_mut().0.iter_mut().zip(words) {
        *place = word.to_le_bytes();
    }
}

impl KeyState {
    /// Whether a key can have come to these numbers: each write to it took a revision.
    pub(super) fn is_possible(self) -> bool {
        let later = self.mod_revision.0.checked_sub(self.create_revision.0);
        later.is_some_and(|later| (1..=later.saturating_add(1)).contains(&self.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_holds_what_it_was_given() {
        let files = crate::value_files::tests::Directory::new(1000, 0).files();
        let state =
            KeyState { create_revision: Revision(1), mod_revision: Revision(3), version: 2 };
        for (value, lease) in [(&b"4"[..], None), (b"", None), (b"4", LeaseId::new(9))] {
            let entry = EntryRef { key: b"ana", value, state, lease };
            let (record, stored) = (Record::new(entry, 7), Record::new_in(Some(&files), entry, 7));
            assert_eq!((record.is_stored(), stored.is_stored()), (false, !value.is_empty()));
            for record in [&record, &stored] {
                assert_eq!(record.load().unwrap().entry(), entry);
                assert_eq!(record.without_value(), EntryRef { value: &[], ..entry });
                assert_eq!((record.live_bytes() as usize, record.change()), (3 + value.len(), 7));
                assert_eq!(record.value_checksum(), crc32fast::hash(value));
            }
        }
        assert!(Record::tombstone(b"ana", Revision(4), 8).live().is_none());
    }
}
