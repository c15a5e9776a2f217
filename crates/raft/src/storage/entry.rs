//! Converts entries and positions between the types of the node and those of the write-ahead log.

use super::log_store::LogError;
use crate::node::{Entry, EntryKind, Index, Payload, Position, Term};

pub(super) fn to_wal(entry: &Entry) -> wal::Entry {
    let tag = match entry.kind {
        EntryKind::Empty => 0,
        EntryKind::Command => 1,
        EntryKind::Configuration => 2,
    };
    let Payload { bytes: payload, checksum } = entry.payload.clone();
    wal::Entry::with_checksum(entry.index.0, entry.term.0, tag, payload, checksum)
}

/// The kind of an entry with this tag; `None` if the tag is unknown.
#[must_use]
pub fn entry_kind(tag: u8) -> Option<EntryKind> {
    match tag {
        0 => Some(EntryKind::Empty),
        1 => Some(EntryKind::Command),
        2 => Some(EntryKind::Configuration),
        _ => None,
    }
}

pub(super) fn kind_of(tag: u8, index: Index) -> Result<EntryKind, LogError> {
    entry_kind(tag)
        .ok_or_else(|| LogError::InvalidContent(format!("entry {index} has unknown kind {tag}")))
}

pub(super) fn from_wal(entry: wal::Entry) -> Result<Entry, LogError> {
    let kind = kind_of(entry.tag, Index(entry.index))?;
    let (index, term) = (Index(entry.index), Term(entry.term));
    let checksum = entry.checksum();
    let payload = Payload { bytes: entry.into_payload(), checksum };
    Ok(Entry { index, term, kind, payload })
}

pub(super) fn to_position(position: Position) -> wal::Position {
    wal::Position::new(position.index.0, position.term.0)
}

pub(super) fn from_position(position: wal::Position) -> Position {
    Position { index: Index(position.index), term: Term(position.term) }
}
