//! Visits every batch of a log in the order of writing, and continues after damage.
//!
//! A batch with a known size is always skipped as a whole, so its payloads are never searched for
//! headers. Every byte is read a bounded number of times.

use std::ops::{Range, RangeInclusive};

use crate::active::SEAL_RESERVE_BYTES;
use crate::batch::is_padding;
use crate::checked_reader::CheckedReader;
use crate::disk::Disk;
use crate::error::Damage;
use crate::extract::batches::{Batch, Predecessor, read_batch, read_header};
use crate::extract::history::History;
use crate::extract::holes::{Kind, Region};
use crate::extract::rebuild::Rebuilder;
use crate::extract::report::{Cause, Gap};
use crate::inventory::Head;
use crate::record::{Link, Row};
use crate::search::{Found, next_header};
use crate::segment::{SEGMENT_HEADER_BYTES, segment_name};
use crate::source::Source;

/// Passes all batches and all damaged regions to `history`.
pub(super) fn walk(
    disk: &dyn Disk,
    heads: &[Head],
    reader: &mut CheckedReader,
    history: History,
) -> History {
    let mut walk = Walk { reader, history, previous: Some(Predecessor::OF_FIRST_BATCH) };
    let mut expected = 1;
    let mut is_sealed = false;
    for head in heads {
        let sequence = head.source.sequence;
        if expected < sequence {
            walk.skip(missing(disk, expected..=sequence.saturating_sub(1)));
        }
        is_sealed = walk.segment(head);
        expected = sequence.saturating_add(1);
    }
    // A segment is sealed only after its successor has been created.
    if is_sealed {
        walk.skip(missing(disk, expected..=expected));
    }
    walk.history.end();
    walk.history
}

fn missing(disk: &dyn Disk, segments: RangeInclusive<u64>) -> Region {
    let first = *segments.start();
    let gap =
        Gap::new(&disk.path(&segment_name(first)), first, 0..0, Cause::Damage(Damage::Missing));
    Region { gap: Gap { segments, ..gap }, kind: Kind::Lost, bytes_max: None }
}

fn gap(source: &Source, bytes: Range<u64>, damage: Damage) -> Gap {
    Gap::new(&source.path, source.sequence, bytes, Cause::Damage(damage))
}

/// A damaged region whose end is known.
fn region(source: &Source, bytes: Range<u64>, damage: Damage) -> Region {
    let is_tearable = matches!(damage, Damage::BatchHeader | Damage::Directory);
    let kind = if is_tearable { Kind::Garbage } else { Kind::Lost };
    let bytes_max = Some(bytes.end.saturating_sub(bytes.start));
    Region { gap: gap(source, bytes, damage), kind, bytes_max }
}

struct Walk<'a> {
    reader: &'a mut CheckedReader,
    history: History,
    /// The last batch, unless a damaged region followed it.
    previous: Option<Predecessor>,
}

impl Walk<'_> {
    fn skip(&mut self, region: Region) {
        // Zeros after a seal with a corrupt directory do not separate it from the next link.
        if region.kind != Kind::Zeros {
            self.previous = None;
        }
        self.history.skip(region);
    }

    /// Returns whether the segment ends with a seal.
    fn segment(&mut self, head: &Head) -> bool {
        let source = &head.source;
        let mut rebuilder = Rebuilder::new(source);
        let mut offset = SEGMENT_HEADER_BYTES;
        loop {
            let header = read_header(source, self.reader, offset);
            let read = header.clone().and_then(|it| read_batch(source, self.reader, offset, it));
            let read = read.map_err(|broken| broken.damage).or_else(|damage| {
                let rebuilt = rebuilder.rebuild(self.reader, offset, damage, self.previous);
                let (batch, bytes) = rebuilt.ok_or(damage)?;
                self.history.note_rebuilt(gap(source, bytes, damage));
                Ok(batch)
            });
            let checked = read.and_then(|batch| {
                Ok((batch.next_index(self.previous).ok_or(Damage::Malformed)?, batch))
            });
            offset = match (checked, header) {
                (Ok((next_index, batch)), _) => {
                    if self.batch(source, &batch, next_index) {
                        self.note_problem(head);
                        return true;
                    }
                    batch.end()
                }
                (Err(damage), Ok(header)) => {
                    let end = offset.saturating_add(u64::from(header.total_bytes));
                    self.history.lost_directory(region(source, offset..end, damage), header);
                    let crc = header.crc;
                    self.previous = Some(Predecessor { crc, next_index: None, link: None });
                    end
                }
                (Err(damage), Err(_)) => {
                    let found = next_header(source, self.reader, offset);
                    let Some((next, _)) = found.beyond else {
                        self.unsealed_end(head, offset, damage, &found);
                        return false;
                    };
                    self.skip(region(source, offset..next, damage));
                    next
                }
            };
        }
    }

    /// Verifies the payloads of a batch. Returns whether the batch is a seal.
    fn batch(&mut self, source: &Source, batch: &Batch, next_index: u64) -> bool {
        self.history.begin_batch(source, batch);
        let mut padding = batch.payloads_offset();
        for slot in batch.slots() {
            let length = u64::from(slot.row.length);
            padding = slot.offset.saturating_add(length);
            let cause = match source.view(self.reader, slot.offset, length) {
                Ok(payload) if crc32fast::hash(payload) == slot.row.checksum => None,
                Ok(_) => Some(Cause::Payload),
                Err(_) => Some(Cause::Damage(Damage::Unreadable)),
            };
            let bytes = slot.offset..padding;
            let lost = cause.map(|cause| Gap::new(&source.path, source.sequence, bytes, cause));
            self.history.entry(source, batch, &slot, lost);
        }
        let padding = source.view(self.reader, padding, batch.end().saturating_sub(padding));
        // An unreadable sector here also contains the next header, which reports it.
        let is_complete = padding.map_or(true, is_padding);
        self.history.end_batch(source, batch, next_index, is_complete);
        let link = match batch.rows().next() {
            Some(Row::Seal(seal)) => {
                let (seal_offset, seal_end) = (batch.offset, batch.end());
                Some(Link { boundary: seal.boundary, seal_offset, seal_end })
            }
            _ => None,
        };
        let (crc, next_index) = (batch.header.crc, Some(next_index));
        self.previous = Some(Predecessor { crc, next_index, link });
        link.is_some()
    }

    /// Classifies the rest of a segment, from `offset`, if it contains no batch header.
    fn unsealed_end(&mut self, head: &Head, offset: u64, damage: Damage, found: &Found) {
        let source = &head.source;
        let is_zeros = found.dirty_end <= offset;
        let is_first = offset == SEGMENT_HEADER_BYTES;
        let lost = if is_first && is_zeros { Kind::UnusableSpare } else { Kind::Lost };
        let end = found.dirty_end.max(offset);
        // Without its header, a truncated file shows only in the lack of room for a seal.
        let is_cut = source.capacity.saturating_sub(end) < SEAL_RESERVE_BYTES;
        let problem = head.problem.filter(|it| is_first || is_cut || *it == Damage::Length);
        if let Some(problem) = problem {
            let start = if is_first { 0 } else { offset };
            let gap = gap(source, start..source.capacity, problem);
            return self.skip(Region { gap, kind: lost, bytes_max: None });
        }
        self.note_problem(head);
        let (end, damage, kind) = match found.unreadable_end {
            Some(unreadable_end) => (end.max(unreadable_end), Damage::Unreadable, lost),
            None if damage != Damage::BatchHeader => (end, damage, Kind::Lost),
            None if is_zeros => (source.capacity, damage, Kind::Zeros),
            None => (end, damage, Kind::Garbage),
        };
        // The length of a file whose header is damaged may be wrong too.
        let bytes_max = head.problem.is_none().then(|| source.capacity.saturating_sub(offset));
        self.skip(Region { gap: gap(source, offset..end, damage), kind, bytes_max });
    }

    /// Reports a damaged segment header or a wrong file length that cost no batch.
    fn note_problem(&mut self, head: &Head) {
        let Some(problem) = head.problem else { return };
        let length = head.source.capacity;
        let bytes =
            if problem == Damage::Length { length..length } else { 0..SEGMENT_HEADER_BYTES };
        self.history.note(gap(&head.source, bytes, problem));
    }
}
