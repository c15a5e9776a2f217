//! A key with all that the store keeps under it, in one piece of memory: a command that has found
//! the key has the rest at hand.

use std::sync::Arc;

use super::lease::LeaseId;
use super::reply::{EntryRef, KeyState, Revision};
use super::tree::LINE_BYTES;
use super::value::{IN_MEMORY, ValueId};

/// The numbers that a piece begins with: create revision, mod revision, version, the layout, and
/// the number of the change that wrote it.
const HEADER_WORDS: usize = 5;
const HEADER_BYTES: usize = HEADER_WORDS * size_of::<u64>();

/// The layout has the length of the key in its low 32 bits, that of the lease in the next 8, and
/// this bit if the value is stored elsewhere.
const STORED: u64 = 1 << 63;

/// So many lines of the processor's cache are touched of each record: its numbers and its key.
const TOUCHED_LINES: usize = 2;

/// One version of a key. It owns its bytes: a slice of the command would keep the whole network
/// buffer alive that the command came in, for as long as the key lives.
///
/// A clone shares the piece, which never changes.
#[derive(Clone, Debug)]
pub struct Record {
    /// The numbers, little endian; the key; the value; the id of a lease, if it has one. A stored
    /// value is replaced with its [`ValueId`] and its length.
    piece: Arc<[u8]>,
}

impl Record {
    #[inline]
    pub(super) fn new(entry: EntryRef<'_>, change: u64) -> Record {
        let fill = |place: &mut [u8]| place.copy_from_slice(entry.value);
        Record::build(entry, (0, entry.value.len()), change, fill).0
    }

    /// A record whose value is in a [`ValueStore`](super::ValueStore).
    #[cold]
    pub(super) fn stored(entry: EntryRef<'_>, id: ValueId, change: u64) -> Record {
        let words = [id.0, entry.value.len() as u64].map(u64::to_le_bytes);
        let fill = |place: &mut [u8]| place.copy_from_slice(words.as_flattened());
        Record::build(entry, (STORED, size_of_val(&words)), change, fill).0
    }

    /// A copy of a stored record, whose value `read` fills in.
    pub(super) fn with_inline_value<E>(
        &self,
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Record, E> {
        let (record, result) =
            Record::build(self.without_value(), (0, self.value_len()), self.change(), read);
        result.map(|()| record)
    }

    /// Ignores the value of `entry`, and lets `fill` write `value_bytes` in its place.
    #[inline]
    fn build<T>(
        EntryRef { key, state, lease, .. }: EntryRef<'_>,
        (flags, value_bytes): (u64, usize),
        change: u64,
        fill: impl FnOnce(&mut [u8]) -> T,
    ) -> (Record, T) {
        let lease_bytes = lease.map_or(0, |_| size_of::<LeaseId>());
        let mut piece: Arc<[u8]> =
            std::iter::repeat_n(0, HEADER_BYTES + key.len() + value_bytes + lease_bytes).collect();
        let (header, rest) = Arc::make_mut(&mut piece).split_at_mut(HEADER_BYTES);
        write_header(header, state, flags | (lease_bytes as u64) << 32 | key.len() as u64, change);
        let (key_place, rest) = rest.split_at_mut(key.len());
        let (value_place, lease_place) = rest.split_at_mut(value_bytes);
        key_place.copy_from_slice(key);
        if let Some(lease) = lease {
            lease_place.copy_from_slice(&lease.get().to_le_bytes());
        }
        let filled = fill(value_place);
        (Record { piece }, filled)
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
        let key_and_value = self.piece.split_at(HEADER_BYTES).1;
        key_and_value.split_at(self.key_length()).0
    }

    /// The key with its value, which must be inline or [loaded](super::Values::load).
    #[must_use]
    #[inline]
    pub fn entry(&self) -> EntryRef<'_> {
        assert!(!self.is_stored(), "{IN_MEMORY}");
        EntryRef { value: self.value_place(), ..self.without_value() }
    }

    /// The key with an empty value.
    #[must_use]
    #[inline]
    pub fn without_value(&self) -> EntryRef<'_> {
        EntryRef { key: self.key(), value: &[], state: self.state(), lease: self.lease() }
    }

    /// Whether the value must be loaded.
    #[must_use]
    #[inline]
    pub fn is_stored(&self) -> bool {
        self.word(3) & STORED != 0
    }

    #[inline]
    pub(super) fn stored_id(&self) -> Option<ValueId> {
        let id = self.is_stored().then(|| self.value_place().first_chunk())??;
        Some(ValueId(u64::from_le_bytes(*id)))
    }

    /// The length of the value, wherever it is.
    #[must_use]
    #[inline]
    pub fn value_len(&self) -> usize {
        match self.value_place().last_chunk() {
            Some(length) if self.is_stored() => u64::from_le_bytes(*length) as usize,
            _ => self.value_place().len(),
        }
    }

    #[inline]
    fn value_place(&self) -> &[u8] {
        let rest = self.piece.split_at(HEADER_BYTES + self.key_length()).1;
        rest.split_at(rest.len() - self.lease_length()).0
    }

    /// The lease of the key.
    #[must_use]
    #[inline]
    pub fn lease(&self) -> Option<LeaseId> {
        let id = self.piece.last_chunk().filter(|_| self.lease_length() > 0)?;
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
        let every_line = self.piece.iter().step_by(LINE_BYTES).take(TOUCHED_LINES);
        every_line.fold(0, |sum, byte| sum ^ byte)
    }

    /// The same for a read of the value too, if that is short.
    pub(super) fn touch_value(&self) -> u8 {
        let every_line = self.piece.iter().step_by(LINE_BYTES).take(2 * TOUCHED_LINES);
        every_line.chain(self.piece.last()).fold(0, |sum, byte| sum ^ byte)
    }

    /// The number of the change in the history that wrote this version; 0 if there is none.
    pub(super) fn change(&self) -> u64 {
        self.word(4)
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
        let (words, _) = self.piece.as_chunks();
        words.get(at).map_or(0, |word| u64::from_le_bytes(*word))
    }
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
        let state =
            KeyState { create_revision: Revision(1), mod_revision: Revision(3), version: 2 };
        for (value, lease) in [(&b"4"[..], None), (b"", None), (b"4", LeaseId::new(9))] {
            let entry = EntryRef { key: b"ana", value, state, lease };
            let record = Record::new(entry, 7);
            assert_eq!((record.entry(), record.stored_id()), (entry, None));
            let stored = Record::stored(entry, ValueId(5), 7);
            assert_eq!(stored.stored_id(), Some(ValueId(5)));
            for record in [&record, &stored] {
                assert_eq!(record.without_value(), EntryRef { value: &[], ..entry });
                assert_eq!((record.live_bytes() as usize, record.change()), (3 + value.len(), 7));
            }
            let read = |place: &mut [u8]| std::io::Read::read_exact(&mut &*value, place);
            assert_eq!(stored.with_inline_value(read).unwrap().piece, record.piece);
        }
        assert!(Record::tombstone(b"ana", Revision(4), 8).live().is_none());
    }
}
