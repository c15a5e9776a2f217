//! Reads a single batch at any offset, without the state of the log that precedes it.

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, batch_bytes};
use crate::checked_reader::CheckedReader;
use crate::error::Damage;
use crate::record::{EntryRow, Link, Row, Rows};
use crate::scan::{Broken, read_directory};
use crate::source::Source;

/// What a batch determines about the batch after it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Predecessor {
    pub(super) crc: u32,
    /// Unknown if the batch's directory is lost.
    pub(super) next_index: Option<u64>,
    /// If the batch is a seal, the link that continues it.
    pub(super) link: Option<Link>,
}

impl Predecessor {
    pub(super) const OF_FIRST_BATCH: Predecessor =
        Predecessor { crc: 0, next_index: None, link: None };
}

/// A batch whose header and directory are verified.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) offset: u64,
    pub(super) header: BatchHeader,
    pub(super) directory: Vec<u8>,
}

/// An entry of a batch, and the offset of its payload.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) index: u64,
    pub(super) row: EntryRow,
    pub(super) offset: u64,
}

/// The header fields that follow from the rows of a directory.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) first_index: Option<u64>,
    pub(super) payload_bytes: u64,
    entries: u64,
}

impl Shape {
    /// An empty batch in a log whose next index is `first_index`, if that is known.
    pub(super) fn new(first_index: Option<u64>) -> Shape {
        Shape { first_index, payload_bytes: 0, entries: 0 }
    }

    pub(super) fn add(&mut self, row: &Row) {
        match row {
            Row::Entry(entry) => {
                self.payload_bytes = self.payload_bytes.saturating_add(u64::from(entry.length));
                self.entries = self.entries.saturating_add(1);
            }
            Row::Link(link) | Row::Reset(link) => {
                self.first_index = Some(link.boundary.last.index.saturating_add(1));
            }
            Row::Truncate(keep) => self.first_index = Some(keep.index.saturating_add(1)),
            Row::Metadata(_) | Row::Prefix { .. } | Row::Seal(_) | Row::Close => {}
        }
    }
}

impl Batch {
    pub(super) fn end(&self) -> u64 {
        self.offset.saturating_add(u64::from(self.header.total_bytes))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        Rows::new(&self.directory).flatten()
    }

    pub(super) fn payloads_offset(&self) -> u64 {
        self.offset.saturating_add(BATCH_HEADER_BYTES).saturating_add(self.directory.len() as u64)
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        let (mut index, mut offset) = (self.header.first_index, self.payloads_offset());
        self.rows().filter_map(move |row| {
            let Row::Entry(row) = row else { return None };
            let slot = Slot { index, row, offset };
            index = index.saturating_add(1);
            offset = offset.saturating_add(u64::from(row.length));
            Some(slot)
        })
    }

    /// The index after the batch, if its rows agree with its header and with its predecessor.
    pub(super) fn next_index(&self, previous: Option<Predecessor>) -> Option<u64> {
        let header = &self.header;
        let previous = previous.filter(|previous| previous.crc == header.previous_crc);
        let mut shape = Shape::new(previous.and_then(|previous| previous.next_index));
        for row in Rows::new(&self.directory) {
            shape.add(&row.ok()?);
        }
        let total = batch_bytes(self.directory.len() as u64, shape.payload_bytes);
        let is_valid = total == u64::from(header.total_bytes)
            && header.first_index > 0
            && shape.first_index.is_none_or(|first| first == header.first_index);
        header.first_index.checked_add(shape.entries).filter(|_| is_valid)
    }
}

pub(super) fn read_header(
    source: &Source,
    reader: &mut CheckedReader,
    offset: u64,
) -> Result<BatchHeader, Broken> {
    let room = source.capacity.saturating_sub(offset);
    if room < BATCH_HEADER_BYTES {
        return Err(Broken::at(Damage::Length));
    }
    let bytes = source.view(reader, offset, BATCH_HEADER_BYTES).map_err(Broken::unreadable)?;
    BatchHeader::decode(bytes, &source.seed, offset, room)
        .ok_or_else(|| Broken::at(Damage::BatchHeader))
}

pub(super) fn read_batch(
    source: &Source,
    reader: &mut CheckedReader,
    offset: u64,
    header: BatchHeader,
) -> Result<Batch, Broken> {
    let directory = read_directory(source, reader, offset, &header)?.to_vec();
    Ok(Batch { offset, header, directory })
}
