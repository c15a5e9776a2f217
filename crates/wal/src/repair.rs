//! Repairs corrupt payloads in place, with copies from the caller.
//!
//! The batch directory still has the length and checksum of each payload, and a copy is accepted
//! only if it matches both. A repair never truncates, moves or renumbers entries.
//!
//! # Crash safety
//!
//! A repair writes only the bytes that were originally at that location, so an interrupted repair
//! cannot damage other data. An entry counts as lost until its payload has been synced. After a
//! crash, a partly written payload still fails its checksum and can be repaired again.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::batch::padding;
use crate::disk::{File, uninterrupted, write_all_at};
use crate::entry::Position;
use crate::error::{Failure, RepairError, WalError};
use crate::index::Segment;
use crate::reader::{Chunk, Cursor};
use crate::record::{EntryRow, Row, Rows};
use crate::sync::locked;
use crate::wal::Wal;

/// The directory information about an entry whose payload is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostPayload {
    /// The entry's index and term.
    pub position: Position,
    /// Its tag.
    pub tag: u8,
    /// The length of its payload.
    pub bytes: u32,
    /// CRC-32 of its payload.
    pub checksum: u32,
}

/// The repairs to one segment file.
#[derive(Debug)]
struct SegmentRepair<'p> {
    file: Arc<dyn File>,
    path: Arc<str>,
    /// The payloads to write, by file offset.
    payloads: BTreeMap<u64, Replacement<'p>>,
}

/// A verified replacement for a corrupt payload.
#[derive(Debug)]
struct Replacement<'p> {
    position: Position,
    payload: &'p Bytes,
    /// The number of padding bytes after the payload. It is zero unless the payload ends its batch.
    padding: usize,
}

impl SegmentRepair<'_> {
    /// Writes and syncs the payloads. Adjacent payloads and their padding go into one write,
    /// because an unreadable page can only be overwritten as a whole: for a partial write, the
    /// kernel must first read the rest of the page.
    fn write(&self) -> io::Result<()> {
        let mut run: Vec<u8> = Vec::new();
        let mut begin: u64 = 0;
        for (offset, Replacement { payload, padding: filled, .. }) in &self.payloads {
            if begin.saturating_add(run.len() as u64) != *offset {
                write_all_at(&*self.file, &run, begin)?;
                run.clear();
                begin = *offset;
            }
            run.extend_from_slice(payload);
            run.extend(padding(*filled));
        }
        write_all_at(&*self.file, &run, begin)?;
        uninterrupted(|| self.file.sync_data())
    }
}

/// The location of a committed entry.
struct Found<'w> {
    segment: &'w Segment,
    row: EntryRow,
    /// The file offset of the payload.
    offset: u64,
    /// The number of padding bytes after the payload. It is zero unless the payload ends its batch.
    padding: usize,
}

impl Wal {
    /// Marks an entry as lost, and returns its directory information. The entry is either already
    /// in [`lost`](Wal::lost), or an attempt to [read](Wal::read) it has failed.
    ///
    /// Fails with [`RepairError::NotLost`] if the log does not have that entry on disk.
    pub fn note_lost(&mut self, position: Position) -> Result<LostPayload, RepairError> {
        let row = self.find_row(position)?.row;
        self.lost.insert(position.index, position);
        let EntryRow { tag, length, checksum, .. } = row;
        Ok(LostPayload { position, tag, bytes: length, checksum })
    }

    /// Rewrites the payload of a corrupt entry. The repair is durable when this returns.
    ///
    /// Fails with [`RepairError::WrongPayload`] if the length or checksum differs from the
    /// original.
    pub fn repair(&mut self, position: Position, payload: &Bytes) -> Result<(), RepairError> {
        self.repair_all([(position, payload)])
    }

    /// Rewrites the payloads of corrupt entries, with one sync per segment. All repairs are durable
    /// when this returns.
    ///
    /// Fails without writing anything if an entry is not lost or a payload differs from the
    /// original. A failed write or sync poisons the log.
    pub fn repair_all<'p>(
        &mut self,
        payloads: impl IntoIterator<Item = (Position, &'p Bytes)>,
    ) -> Result<(), RepairError> {
        if let Err(WalError::Poisoned(failure)) = self.check_poison() {
            return Err(RepairError::Poisoned(failure));
        }
        let mut touched: BTreeMap<u64, SegmentRepair<'p>> = BTreeMap::new();
        for (position, payload) in payloads {
            if self.lost.get(&position.index) != Some(&position) {
                return Err(RepairError::NotLost(position));
            }
            let Found { segment, row, offset, padding } = self.find_row(position)?;
            let is_same = payload.len() as u64 == u64::from(row.length)
                && crc32fast::hash(payload) == row.checksum;
            if !is_same {
                return Err(RepairError::WrongPayload(position));
            }
            let touched = touched.entry(segment.sequence).or_insert_with(|| SegmentRepair {
                file: Arc::clone(&segment.file),
                path: Arc::clone(&segment.path),
                payloads: BTreeMap::new(),
            });
            touched.payloads.insert(offset, Replacement { position, payload, padding });
        }
        // A repair rewrites whole cached pages. It would undo a batch that bypasses the cache and
        // is written to one of these pages at the same time.
        let writer = Arc::clone(&self.writer);
        let _no_batch = locked(&writer);
        for (sequence, touched) in touched {
            if let Err(error) = touched.write() {
                let failure = Failure::new("repair", &touched.path, error).of_segment(sequence);
                return Err(self.poisoned_by_repair(failure));
            }
            for Replacement { position, .. } in touched.payloads.into_values() {
                self.lost.remove(&position.index);
            }
        }
        Ok(())
    }

    fn poisoned_by_repair(&mut self, failure: Failure) -> RepairError {
        RepairError::Poisoned(self.set_poison(failure))
    }

    fn find_row(&self, position: Position) -> Result<Found<'_>, RepairError> {
        if position.index <= self.start.index || self.term(position.index) != Some(position.term) {
            return Err(RepairError::NotLost(position));
        }
        let Some(segment) = self.segments.find(position.index) else {
            return Err(RepairError::NotLost(position));
        };
        let mut chunk = Chunk::new(segment, 0);
        let (offset, last) = self.find_offset(segment, position.index)?;
        if position.index > last {
            return Err(RepairError::NotLost(position));
        }
        let mut cursor = Cursor::new(offset);
        loop {
            let header = cursor.enter(&mut chunk)?;
            let mut index = header.first_index;
            let mut at = cursor.payloads;
            let mut found = None;
            for row in Rows::new(&cursor.directory) {
                let Ok(Row::Entry(row)) = row else { continue };
                if index == position.index && row.term == position.term {
                    found = Some((row, at));
                }
                index = index.saturating_add(1);
                at = at.saturating_add(u64::from(row.length));
            }
            let batch_end = cursor.offset.saturating_add(u64::from(header.total_bytes));
            if let Some((row, offset)) = found {
                let is_last = offset.saturating_add(u64::from(row.length)) == at;
                let behind = if is_last { batch_end.saturating_sub(at) } else { 0 };
                let padding = usize::try_from(behind).unwrap_or(0);
                return Ok(Found { segment, row, offset, padding });
            }
            cursor.offset = batch_end;
        }
    }
}
