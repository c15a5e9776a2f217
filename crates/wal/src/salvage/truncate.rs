//! The rules that decide what a salvage discards.
//!
//! The [`Truncator`] works in rounds on an overlay. Each round examines the log as opening would,
//! and applies the first matching rule to the reported damage, until the log opens:
//!
//! 1. **A segment file is too short.** It is padded with zeros to its original length, so that its
//!    remaining batches become readable. The next round handles the missing ones. This rule is
//!    skipped for the oldest needed segment if a later one has an intact link: only one side of the
//!    gap can be kept, and the newer side has the log's latest entries and metadata.
//! 2. **The oldest needed segment is missing, or its length, header or link is invalid.** Nothing
//!    precedes the damage, so the segment is removed and a prefix record advances the start of the
//!    log past it.
//! 3. **A later segment is missing, invalid in the same way, or does not continue its
//!    predecessor.** It is removed with all segments after it. An empty segment replaces it,
//!    because a sealed segment without a successor would count as lost history again.
//! 4. **A batch after a segment's link is corrupt.** The segment is zeroed from that batch on, and
//!    all later segments are removed. This also erases the later batch headers that proved the
//!    batch durable, so the zeros read as the normal end of the log. If the preceding batch has a
//!    corrupt payload, it loses its proof too, and is erased as a torn tail.
//!
//! The rounds ignore the caller's floor, because the salvaged log may have to end below it.
//! The caller must open the salvaged log without that floor.

use std::sync::Arc;

use crate::active::{Active, PreparedSegment};
use crate::batch::Before;
use crate::checked_reader::CheckedReader;
use crate::disk::{Disk, read_exact_at, write_all_at};
use crate::entry::Position;
use crate::error::{Damage, Failure, OpenError};
use crate::inventory::{Head, Inventory, sequences, take_inventory};
use crate::open::read_segments::{OpenChecks, SegmentReader};
use crate::open::{Examined, examine};
use crate::options::SEGMENT_BYTES_MAX;
use crate::salvage::overlay::OverlayDisk;
use crate::scan::{Begin, Depth, Scan, Stop, scan};
use crate::segment::{
    HeaderReading, SEGMENT_HEADER_BYTES, SegmentHeader, segment_name, write_segment, write_zeros,
};
use crate::source::Source;
use crate::staged::Staged;

/// Discards parts of a log until it opens. The files under the overlay are not modified.
#[derive(Debug)]
pub(crate) struct Truncator {
    disk: Arc<OverlayDisk>,
}

/// Whether a round changed the overlay.
enum Progress {
    Made,
    Nothing,
}

impl Truncator {
    pub(crate) fn on(disk: Arc<OverlayDisk>) -> Truncator {
        Truncator { disk }
    }

    /// Applies the rules until the log opens, and returns the remaining log. Fails with the latest
    /// damage if no rule makes progress.
    pub(crate) fn run(&self) -> Result<Examined, OpenError> {
        let mut reader = CheckedReader::default();
        // The limit guarantees termination. It allows for padding, relinking, zeroing and removing
        // every segment, and for the extra rounds of `advance_start`.
        let mut rounds = sequences(&*self.disk)?.len().saturating_mul(4).saturating_add(3);
        loop {
            let error = match examine(&*self.disk, OpenChecks::default(), &mut reader) {
                Ok(Some(examined)) => return Ok(examined),
                Ok(None) => return Err(OpenError::NoLog { path: self.disk.path("") }),
                Err(error) => error,
            };
            let OpenError::Corrupt { sequence, offset, damage, .. } = error else {
                return Err(error);
            };
            rounds = rounds.saturating_sub(1);
            let progress = self.discard_damage(sequence, offset, damage, &mut reader)?;
            if rounds == 0 || matches!(progress, Progress::Nothing) {
                return Err(error);
            }
        }
    }

    fn inventory(&self, reader: &mut CheckedReader) -> Result<Inventory, OpenError> {
        let inventory = take_inventory(&*self.disk, reader)?;
        inventory.ok_or_else(|| OpenError::NoLog { path: self.disk.path("") })
    }

    /// Applies one of the rules in the module documentation to the damage at `offset` of the
    /// segment `sequence`.
    fn discard_damage(
        &self,
        sequence: u64,
        offset: u64,
        damage: Damage,
        reader: &mut CheckedReader,
    ) -> Result<Progress, OpenError> {
        let existing = sequences(&*self.disk)?;
        let heads = self.inventory(reader)?.heads;
        // Older files may be obsolete segments whose removal was interrupted.
        let is_oldest = !existing.iter().any(|older| *older < sequence)
            || first_needed(&heads, reader) == Some(sequence);
        // Padding the oldest segment would lead to rule 4, which discards all later segments. If
        // any of them is in use, rule 2 applies instead and keeps the more recent data.
        let mut newer = heads.iter().filter(|head| head.source.sequence > sequence);
        let should_pad = !is_oldest || newer.all(|head| head.link.is_none());
        if damage == Damage::Length && should_pad && self.pad_to_capacity(sequence)? {
            return Ok(Progress::Made);
        }
        let is_segment_unusable = offset <= SEGMENT_HEADER_BYTES;
        if is_oldest && is_segment_unusable {
            if damage != Damage::Missing {
                self.remove_segment(sequence)?;
            }
            return self.advance_start(reader);
        }
        for later in existing.iter().rev().filter(|later| **later > sequence) {
            self.remove_segment(*later)?;
        }
        if is_segment_unusable {
            if existing.contains(&sequence) {
                self.remove_segment(sequence)?;
            }
            self.create_empty_segment(sequence, reader)?;
        } else {
            self.zero_from(sequence, offset)?;
        }
        Ok(Progress::Made)
    }

    /// Appends a prefix record that makes the log start at the oldest of its final consecutive
    /// segments.
    ///
    /// The newest segment determines which older ones are needed, so removing a file is not enough.
    /// If a link can be rebuilt, or the end of the log cannot take a record yet, this call only
    /// fixes that. The next round then reports the same missing segment and calls it again.
    fn advance_start(&self, reader: &mut CheckedReader) -> Result<Progress, OpenError> {
        if sequences(&*self.disk)?.is_empty() {
            return Ok(Progress::Nothing);
        }
        if self.rebuild_link(reader)? {
            return Ok(Progress::Made);
        }
        let inventory = self.inventory(reader)?;
        let Some(newest) = inventory.heads.iter().rposition(|head| head.link.is_some()) else {
            return Ok(Progress::Nothing);
        };
        let (used, unused) = inventory.heads.split_at(newest.saturating_add(1));
        let Some(tail) = used.last() else { return Ok(Progress::Nothing) };
        let source = &tail.source;
        let Ok(scanned) = scan(source, reader, Begin::Link, None, Depth::Payloads) else {
            return Ok(Progress::Nothing);
        };
        if matches!(scanned.stop, Stop::Broken(_)) {
            self.zero_from(source.sequence, scanned.end)?;
            return Ok(Progress::Made);
        }
        // Opening ignores everything after a torn batch, which would include the prefix record.
        if let Some(torn) = scanned.damaged.iter().find(|batch| batch.offset >= scanned.proof) {
            self.zero_from(source.sequence, torn.offset)?;
            return Ok(Progress::Made);
        }
        let next = source.sequence.saturating_add(1);
        let successor = unused.first().filter(|head| head.source.sequence == next);
        if scanned.seal_offset.is_some() && successor.is_none_or(|head| head.problem.is_some()) {
            if successor.is_some() {
                self.remove_segment(next)?;
            }
            self.create_empty_segment(next, reader)?;
            return Ok(Progress::Made);
        }
        let Some((first, before)) = oldest_consecutive(used, reader) else {
            return Ok(Progress::Nothing);
        };
        let boundary = scanned.log_state.boundary;
        // Entries that the log has already dropped stay dropped.
        let start = if before.index > boundary.start.index { before } else { boundary.start };
        if boundary.first_sequence >= first || start.index > boundary.last.index {
            return Ok(Progress::Nothing);
        }
        let log_id = inventory.log_id;
        let Some(mut active) = active_after_scan(log_id, source, scanned, unused) else {
            return Ok(Progress::Nothing);
        };
        let staged = Staged { prefix: Some(start), ..Staged::nothing_after(boundary.last.index) };
        let mut buffer = Vec::new();
        active.encode_staged(&staged, first, std::iter::empty(), &mut buffer);
        let failed = |operation, error| Failure::new(operation, &active.path, error);
        write_all_at(&*active.file, &buffer, active.end).map_err(|error| failed("write", error))?;
        Ok(Progress::Made)
    }

    /// Rewrites one corrupt link that opening would reconstruct, so that its segment counts as
    /// intact. Returns false if there is none.
    fn rebuild_link(&self, reader: &mut CheckedReader) -> Result<bool, OpenError> {
        let segments = SegmentReader::begin(&*self.disk, OpenChecks::default(), reader)?;
        let Some(link) = segments.and_then(SegmentReader::oldest_rebuilt_link) else {
            return Ok(false);
        };
        write_all_at(&*link.source.file, &link.bytes, link.offset)
            .map_err(|error| Failure::new("write", &link.source.path, error))?;
        Ok(true)
    }

    fn remove_segment(&self, sequence: u64) -> Result<(), Failure> {
        let name = segment_name(sequence);
        let removed = self.disk.remove(&name);
        removed.map_err(|error| Failure::new("set aside", self.disk.path(&name), error))
    }

    /// Pads a segment file that is too short with zeros, up to the capacity in its header. Returns
    /// false if the header is unusable or the file is not too short.
    fn pad_to_capacity(&self, sequence: u64) -> Result<bool, Failure> {
        let name = segment_name(sequence);
        let lengthened = || {
            let file = self.disk.open(&name)?;
            let length = file.len()?;
            let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
            if length < SEGMENT_HEADER_BYTES {
                return Ok(false);
            }
            read_exact_at(&*file, &mut bytes, 0)?;
            match SegmentHeader::decode(&bytes) {
                HeaderReading::Whole(SegmentHeader { capacity, .. })
                    if (length..=SEGMENT_BYTES_MAX).contains(&capacity) && capacity > length =>
                {
                    write_zeros(&*file, length, capacity)?;
                    Ok(true)
                }
                _ => Ok(false),
            }
        };
        lengthened().map_err(|error| Failure::new("lengthen", self.disk.path(&name), error))
    }

    fn zero_from(&self, sequence: u64, offset: u64) -> Result<(), Failure> {
        let name = segment_name(sequence);
        let zeroed = || {
            let file = self.disk.open(&name)?;
            write_zeros(&*file, offset, file.len()?)
        };
        zeroed().map_err(|error| Failure::new("wipe", self.disk.path(&name), error))
    }

    /// Creates the empty successor that a sealed segment must have.
    fn create_empty_segment(
        &self,
        sequence: u64,
        reader: &mut CheckedReader,
    ) -> Result<(), OpenError> {
        let inventory = self.inventory(reader)?;
        let Some(head) = inventory.heads.iter().rfind(|head| head.problem.is_none()) else {
            return Ok(());
        };
        let (log_id, capacity) = (inventory.log_id, head.source.capacity);
        let name = segment_name(sequence);
        let header = SegmentHeader { log_id, sequence, capacity };
        write_segment(&*self.disk, &name, &header, &[])
            .map_err(|error| Failure::new("make", self.disk.path(&name), error))?;
        Ok(())
    }
}

/// The oldest segment that the log needs, according to the newest segment with an intact link.
fn first_needed(heads: &[Head], reader: &mut CheckedReader) -> Option<u64> {
    let newest = heads.iter().rfind(|head| head.link.is_some())?;
    let scanned = scan(&newest.source, reader, Begin::Link, None, Depth::Directories).ok()?;
    Some(scanned.log_state.boundary.first_sequence)
}

/// Finds the consecutive segments with intact links at the end of `heads`. Returns the sequence
/// number of the oldest one, and the position before the first entry that they contain. That is
/// below the position in the oldest link if one of them has truncated the log further.
fn oldest_consecutive(heads: &[Head], reader: &mut CheckedReader) -> Option<(u64, Position)> {
    let mut oldest: Option<(u64, Position)> = None;
    let mut expected = heads.last()?.source.sequence;
    for head in heads.iter().rev() {
        if head.link.is_none() || head.source.sequence != expected {
            break;
        }
        let scanned = scan(&head.source, reader, Begin::Link, None, Depth::Directories).ok()?;
        let own = scanned.log_state.before_low;
        let later = oldest.map(|(_, later)| later).filter(|later| later.index <= own.index);
        oldest = Some((expected, later.unwrap_or(own)));
        expected = expected.saturating_sub(1);
    }
    oldest
}

/// The write state for appending after a scanned segment: at its end, or in its successor if it is
/// sealed. Returns `None` if that successor is missing.
fn active_after_scan(
    log_id: crate::LogId,
    source: &Source,
    scanned: Scan,
    unused: &[Head],
) -> Option<Active> {
    let boundary = scanned.log_state.boundary;
    if let Some(seal_offset) = scanned.seal_offset {
        let successor = &unused.first()?.source;
        let spare = PreparedSegment {
            sequence: successor.sequence,
            file: successor.file.clone(),
            path: successor.path.clone(),
            capacity: successor.capacity,
        };
        let seal = (seal_offset, scanned.end);
        let crc = scanned.last_crc;
        return Some(Active::unlinked(log_id, spare, boundary, seal, crc, Before::Unsynced));
    }
    Some(Active {
        sequence: source.sequence,
        file: source.file.clone(),
        path: source.path.clone(),
        capacity: source.capacity,
        seed: source.seed.clone(),
        end: scanned.end,
        last_crc: scanned.last_crc,
        log_state: scanned.log_state,
        unlinked: None,
        before: Before::Unsynced,
        is_closed: false,
    })
}
