//! The data types of the log's API: positions, entries, metadata, appends and tickets.

use bytes::Bytes;
use thiserror::Error;

/// The maximum size of a metadata record, in bytes.
pub const METADATA_MAX: usize = 64;

/// The index and term of an entry, which together identify it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The index. Entries are numbered consecutively.
    pub index: u64,
    /// The term, which never decreases from one entry to the next.
    pub term: u64,
}

impl Position {
    /// Creates a position.
    pub const fn new(index: u64, term: u64) -> Position {
        Position { index, term }
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}@{}", self.index, self.term)
    }
}

/// A log entry.
///
/// The checksum is the CRC-32 (IEEE) of the payload alone. It can therefore be computed once, when
/// the payload is encoded, and then verify every copy on any disk or server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The index of the entry.
    pub index: u64,
    /// The term of the entry.
    pub term: u64,
    /// An application-defined byte, which the log does not interpret.
    pub tag: u8,
    payload: Bytes,
    /// The CRC-32 of the payload. Both fields are private so that they stay consistent. An entry
    /// with a wrong checksum would be acknowledged, and after a restart it would be corrupt and
    /// impossible to repair.
    checksum: u32,
}

impl Entry {
    /// Creates an entry and computes the checksum of its payload.
    pub fn new(index: u64, term: u64, tag: u8, payload: impl Into<Bytes>) -> Entry {
        let payload = payload.into();
        let checksum = crc32fast::hash(&payload);
        Entry { index, term, tag, payload, checksum }
    }

    /// Creates an entry with a checksum that the caller has already computed or verified.
    ///
    /// The checksum is trusted. If it is wrong, the entry is reported as corrupt when it is read
    /// from disk.
    ///
    /// # Panics
    ///
    /// Panics if debug assertions are enabled and the checksum does not match the payload.
    pub fn with_checksum(
        index: u64,
        term: u64,
        tag: u8,
        payload: impl Into<Bytes>,
        checksum: u32,
    ) -> Entry {
        let payload = payload.into();
        debug_assert_eq!(
            crc32fast::hash(&payload),
            checksum,
            "entry {index} came with a checksum of another payload"
        );
        Entry { index, term, tag, payload, checksum }
    }

    /// The payload, which the log does not interpret.
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Consumes the entry and returns its payload.
    pub fn into_payload(self) -> Bytes {
        self.payload
    }

    /// The CRC-32 of the payload.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    /// The index and term of the entry.
    pub fn position(&self) -> Position {
        Position { index: self.index, term: self.term }
    }

    /// An append of this payload as the entry after `last`, in the same term.
    pub(crate) fn into_append_after(self, last: Position) -> Append {
        let entry = Entry { index: last.index.saturating_add(1), term: last.term, ..self };
        Append { entries: vec![entry], ..Append::default() }
    }

    /// The length of the payload in bytes.
    pub(crate) fn payload_bytes(&self) -> u64 {
        self.payload.len() as u64
    }

    /// The memory use of the entry, including the struct itself.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.payload_bytes().saturating_add(size_of::<Entry>() as u64)
    }
}

/// A small opaque record, such as a term and a vote. Only the latest version is in effect.
#[derive(Clone, Copy)]
pub struct Metadata {
    length: u8,
    bytes: [u8; METADATA_MAX],
}

/// The error for metadata that is longer than [`METADATA_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the metadata is too large: {bytes} bytes (limit {METADATA_MAX})")]
pub struct MetadataTooLong {
    /// The length of the rejected metadata.
    pub bytes: usize,
}

impl Metadata {
    /// Copies `bytes` into a metadata record. Fails if they are longer than [`METADATA_MAX`].
    pub fn new(bytes: &[u8]) -> Result<Metadata, MetadataTooLong> {
        let too_long = MetadataTooLong { bytes: bytes.len() };
        let mut metadata = Metadata {
            length: u8::try_from(bytes.len()).map_err(|_| too_long)?,
            bytes: [0; METADATA_MAX],
        };
        metadata.bytes.get_mut(..bytes.len()).ok_or(too_long)?.copy_from_slice(bytes);
        Ok(metadata)
    }

    /// The contents of the record.
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..usize::from(self.length)).unwrap_or_default()
    }
}

impl AsRef<[u8]> for Metadata {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl PartialEq for Metadata {
    fn eq(&self, other: &Metadata) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Metadata {}

impl std::fmt::Debug for Metadata {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Metadata(")?;
        for byte in self.as_bytes() {
            write!(formatter, "{byte:02x}")?;
        }
        formatter.write_str(")")
    }
}

/// An atomic change to the log: after a crash, either all of it or none of it is present.
///
/// Its parts are applied in this order: reset, metadata, truncation, entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append<E = Vec<Entry>> {
    /// Replaces the metadata.
    pub metadata: Option<Metadata>,
    /// Empties the log, which then continues after this position.
    pub reset: Option<Position>,
    /// Removes all entries after this index.
    pub truncate_after: Option<u64>,
    /// The entries to append. Their indexes must be consecutive, and their terms must not decrease.
    pub entries: E,
}

/// The sequence number of a staged append or prefix removal. The change is durable once a commit
/// returns an equal or higher ticket.
///
/// A ticket does not mean that the change is durable: pass it to
/// [`Committer::wait`](crate::Committer::wait), or call [`Wal::commit`](crate::Wal::commit). The
/// ticket that a commit returns is durable, and can be discarded with `let _ =`.
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// fn enqueue(log: &wal::Committer) -> Result<(), wal::AppendError> {
///     log.append(|_| wal::Append::default())?;
///     Ok(())
/// }
/// ```
#[must_use = "a staged change is durable only after `Committer::wait` or `Wal::commit` returns"]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_of_another_payload_is_noticed_where_assertions_are_on() {
        let given = Entry::with_checksum(1, 1, 0, "hi", crc32fast::hash(b"hi"));
        assert_eq!(given, Entry::new(1, 1, 0, "hi"));
        let wrong = std::panic::catch_unwind(|| Entry::with_checksum(1, 1, 0, "hi", 0));
        assert_eq!(wrong.is_err(), cfg!(debug_assertions));
    }
}
