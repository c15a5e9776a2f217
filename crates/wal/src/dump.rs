//! Lists every record of a log in the order of writing, including the invalid regions.
//!
//! A dump does not check the CRC chain, and does not distinguish corruption from a torn tail. After
//! an invalid region, it continues at the next intact batch header.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, Before};
use crate::checked_reader::CheckedReader;
use crate::entry::{Metadata, Position};
use crate::error::{Damage, OpenError};
use crate::inspect::Inspector;
use crate::inventory::take_inventory;
use crate::record::{Boundary, EntryRow, Link, Row, Rows, Seal};
use crate::scan::read_directory;
use crate::search::search;
use crate::segment::{SEGMENT_HEADER_BYTES, segment_name};
use crate::source::Source;

/// One element of a dump.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A segment file begins.
    Segment {
        /// The sequence number.
        sequence: u64,
        /// The path of the file.
        path: String,
        /// The damage that makes the whole file unusable. If it is set, no batches follow.
        problem: Option<Damage>,
    },
    /// Segment files are missing between two existing ones.
    Missing {
        /// The first missing sequence number.
        first: u64,
        /// The last missing sequence number.
        last: u64,
    },
    /// A batch begins; its records follow.
    Batch {
        /// The offset in the segment.
        offset: u64,
        /// The size of the batch.
        bytes: u64,
        /// The index of the first entry, or the next index if the batch has no entries.
        first_index: u64,
        /// Whether the header states that all earlier data was durable when it was written.
        claims_synced: bool,
    },
    /// A record of the batch.
    Record(Record),
    /// No valid batch exists where one should begin.
    Broken {
        /// The offset in the segment.
        offset: u64,
        /// The kind of damage.
        damage: Damage,
        /// The size of the region, up to the next intact header or the last nonzero byte.
        bytes: u64,
        /// The first index in the batch header, if that header is intact.
        first_index: Option<u64>,
    },
}

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Links the segment to the previous one.
    Link {
        /// The position before the first entry of the log.
        start: Position,
        /// The last entry before this segment.
        last: Position,
        /// The oldest segment that was needed.
        first_sequence: u64,
        /// The metadata at that time.
        metadata: Option<Metadata>,
    },
    /// The log was reset, which discarded all its entries.
    Reset {
        /// The position after which the log continues.
        position: Position,
        /// The metadata at that time.
        metadata: Option<Metadata>,
    },
    /// New metadata.
    Metadata(Metadata),
    /// The entries after this position were truncated.
    Truncate(Position),
    /// An entry.
    Entry {
        /// The entry's index and term.
        position: Position,
        /// Its tag.
        tag: u8,
        /// The offset of its payload in the segment.
        offset: u64,
        /// The length of its payload.
        bytes: u64,
        /// The CRC-32 of its payload.
        checksum: u32,
        /// The payload, or the reason why it is unavailable.
        payload: Payload,
    },
    /// A prefix of the log was dropped.
    Prefix {
        /// The last dropped entry.
        start: Position,
        /// The oldest segment that is still needed.
        first_sequence: u64,
    },
    /// The segment is full.
    Seal {
        /// The last entry in it.
        last: Position,
        /// The number of terms in the segment, if the seal lists them.
        terms: Option<u64>,
    },
    /// The log was closed cleanly.
    Close,
}

/// The condition of a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The payload is intact.
    Whole(Bytes),
    /// The payload does not match its checksum.
    Damaged,
    /// Reading the payload failed with an I/O error.
    Unreadable,
}

impl Inspector {
    /// Passes every segment, batch and record to `visit`, oldest first, until `visit` returns
    /// [`ControlFlow::Break`].
    ///
    /// Only one batch directory and one payload are in memory at a time. After an interrupted
    /// salvage, the dump shows the log as it was before that salvage.
    pub fn dump(&self, mut visit: impl FnMut(Item) -> ControlFlow<()>) -> Result<(), OpenError> {
        let mut reader = CheckedReader::default();
        let original = self.original()?;
        let no_log = || OpenError::NoLog { path: self.disk.path("") };
        let mut expected = None;
        let heads = take_inventory(&*original, &mut reader)?.ok_or_else(no_log)?.heads;
        // A segment has a link only if all before it are sealed.
        let linked = heads.iter().rfind(|head| head.link.is_some());
        let unsealed = linked.map_or(0, |head| head.source.sequence);
        for head in heads {
            let mut source = head.source;
            if source.sequence < unsealed
                && let Ok(file) = original.open_sealed(&segment_name(source.sequence))
            {
                source.file = file.into();
            }
            let (path, sequence) = (source.path.to_string(), source.sequence);
            let missing = expected.filter(|first| *first < sequence);
            expected = Some(sequence.saturating_add(1));
            let mut flow = match missing {
                Some(first) => visit(Item::Missing { first, last: sequence.saturating_sub(1) }),
                None => ControlFlow::Continue(()),
            };
            if flow.is_continue() {
                flow = visit(Item::Segment { sequence, path, problem: head.problem });
            }
            if flow.is_continue() && head.problem.is_none() {
                flow = dump_segment(&source, &mut reader, &mut visit);
            }
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn dump_segment(
    source: &Source,
    reader: &mut CheckedReader,
    visit: &mut impl FnMut(Item) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let mut offset = SEGMENT_HEADER_BYTES;
    while offset < source.capacity {
        let mut flow = ControlFlow::Continue(());
        let mut guarded = |item| {
            flow = visit(item);
            flow
        };
        let dumped = dump_batch(source, reader, offset, &mut guarded);
        flow?;
        let damage = match dumped {
            Ok(end) => {
                offset = end;
                continue;
            }
            Err(damage) => damage,
        };
        let found = search(source, reader, offset);
        let next = found.beyond.map(|(next, _)| next);
        let end = next.unwrap_or(found.dirty_end);
        if end > offset {
            let bytes = end.saturating_sub(offset);
            let first_index = header(source, reader, offset).map(|header| header.first_index);
            visit(Item::Broken { offset, damage, bytes, first_index })?;
        }
        match next {
            Some(next) => offset = next,
            None => break,
        }
    }
    ControlFlow::Continue(())
}

/// Reads the batch header at `offset`, if it is intact.
fn header(source: &Source, reader: &mut CheckedReader, offset: u64) -> Option<BatchHeader> {
    let room = source.capacity.saturating_sub(offset);
    let bytes = source.view(reader, offset, BATCH_HEADER_BYTES).ok()?;
    BatchHeader::decode(bytes, &source.seed, offset, room)
}

/// Passes one batch and its records to `visit`, and returns the offset at which the batch ends.
fn dump_batch(
    source: &Source,
    reader: &mut CheckedReader,
    offset: u64,
    visit: &mut impl FnMut(Item) -> ControlFlow<()>,
) -> Result<u64, Damage> {
    let room = source.capacity.saturating_sub(offset);
    let bytes = source.view(reader, offset, BATCH_HEADER_BYTES).map_err(|_| Damage::Unreadable)?;
    let header =
        BatchHeader::decode(bytes, &source.seed, offset, room).ok_or(Damage::BatchHeader)?;
    let directory =
        read_directory(source, reader, offset, &header).map_err(|broken| broken.damage)?;
    let directory = directory.to_vec();
    let end = offset.saturating_add(u64::from(header.total_bytes));
    let batch = Item::Batch {
        offset,
        bytes: u64::from(header.total_bytes),
        first_index: header.first_index,
        claims_synced: header.before == Before::Synced,
    };
    if visit(batch).is_break() {
        return Ok(end);
    }
    let mut index = header.first_index;
    let mut at =
        offset.saturating_add(BATCH_HEADER_BYTES).saturating_add(u64::from(header.directory_bytes));
    for row in Rows::new(&directory) {
        let row = row.map_err(|_| Damage::Malformed)?;
        let record = record(row, |row| {
            let entry = entry(source, reader, &row, index, at);
            index = index.saturating_add(1);
            at = at.saturating_add(u64::from(row.length));
            entry
        });
        if visit(Item::Record(record)).is_break() {
            break;
        }
    }
    Ok(end)
}

fn entry(
    source: &Source,
    reader: &mut CheckedReader,
    row: &EntryRow,
    index: u64,
    offset: u64,
) -> Record {
    let bytes = u64::from(row.length);
    let payload = match source.view(reader, offset, bytes) {
        Ok(payload) if crc32fast::hash(payload) == row.checksum => {
            Payload::Whole(Bytes::copy_from_slice(payload))
        }
        Ok(_) => Payload::Damaged,
        Err(_) => Payload::Unreadable,
    };
    let position = Position { index, term: row.term };
    Record::Entry { position, tag: row.tag, offset, bytes, checksum: row.checksum, payload }
}

/// Converts a directory row to a record. `entry` converts entry rows, which also need a payload.
fn record(row: Row, entry: impl FnOnce(EntryRow) -> Record) -> Record {
    match row {
        Row::Entry(row) => entry(row),
        Row::Link(Link { boundary, .. }) => {
            let Boundary { start, last, first_sequence, metadata } = boundary;
            Record::Link { start, last, first_sequence, metadata }
        }
        Row::Reset(Link { boundary, .. }) => {
            Record::Reset { position: boundary.last, metadata: boundary.metadata }
        }
        Row::Metadata(metadata) => Record::Metadata(metadata),
        Row::Truncate(position) => Record::Truncate(position),
        Row::Prefix { start, first_sequence } => Record::Prefix { start, first_sequence },
        Row::Seal(Seal { boundary, runs, .. }) => {
            Record::Seal { last: boundary.last, terms: runs.map(|runs| runs.len() as u64) }
        }
        Row::Close => Record::Close,
    }
}
