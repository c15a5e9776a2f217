//! Distinguishes corruption from a torn tail, and produces the recovery plan.
//!
//! An invalid batch is corruption if there is proof that it was durable. Otherwise it is the torn
//! tail: a write that a crash interrupted, and that was therefore never acknowledged. There are two
//! kinds of proof:
//!
//! - An intact batch header with the *synced* flag follows it, in the same or a later segment. The
//!   flag states that all earlier data was durable when that batch was written. Links and seals are
//!   batches too.
//! - The log before the invalid batch ends below the caller's floor.
//!
//! A later batch without the flag proves nothing, because unsynced sectors can reach the disk in
//! any order.
//!
//! Corruption that affects only payloads or padding is recorded in the plan, and the log opens. Any
//! other corruption is lost history. Two cases are never treated as torn, because a crash cannot
//! cause them: an unreadable sector, and invalid rows in a directory with a valid checksum.
//!
//! This module does not write. All changes are returned in the [`RecoveryPlan`].

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, Before, padding};
use crate::checked_reader::CheckedReader;
use crate::disk::Disk;
use crate::entry::Position;
use crate::error::{Damage, Failure, LostRange, OpenError};
use crate::inventory::Head;
use crate::open::read_segments::{
    Content, Location, OpenChecks, Part, ReadFailure, RewriteBytes, SegmentReader, corrupt,
    loss_up_to, unknown_loss,
};
use crate::options::LogId;
use crate::scan::{Broken, Scan, Stop};
use crate::search::search;
use crate::segment::SEGMENT_HEADER_BYTES;
use crate::source::Source;

/// An incomplete write at the end of the log that nothing proves durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The sequence number of the segment.
    pub segment: u64,
    /// The offset at which the torn data begins.
    pub offset: u64,
    /// The length of the torn data, up to its last nonzero byte.
    pub bytes: u64,
    /// The last entry before the torn data.
    pub after: Position,
}

/// A byte range of a segment that recovery overwrites with zeros.
#[derive(Debug)]
pub(crate) struct ZeroRange {
    pub(crate) source: Source,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// The result of searching a segment that has no intact link.
enum Unlinked {
    /// The end of the nonzero data that the search found.
    DirtyUpTo(u64),
    /// Some sectors are unreadable, and the readable ones are zero from `dirty_end` on. If the
    /// location of the link is readable and zero, the segment was never used.
    Unreadable { failure: Failure, dirty_end: u64, is_link_readable: bool },
}

/// The state of a log, and the changes that recovery must make to its files.
#[derive(Debug)]
pub(crate) struct RecoveryPlan {
    pub(crate) log_id: LogId,
    /// The segments of the log, oldest first.
    pub(crate) parts: Vec<Part>,
    /// The segment in which writing continues, if the last part is sealed.
    pub(crate) successor: Option<Source>,
    /// A preallocated, empty segment after the one in which writing continues.
    pub(crate) spare: Option<Source>,
    pub(crate) torn: Option<TornTail>,
    pub(crate) zero_ranges: Vec<ZeroRange>,
    pub(crate) rewrites: Vec<RewriteBytes>,
    /// The sequence numbers of the segments that the log does not need.
    pub(crate) remove: Vec<u64>,
    /// The durable entries with corrupt payloads, each with the sequence number of its segment.
    pub(crate) lost: Vec<(u64, Position)>,
}

impl RecoveryPlan {
    /// Schedules the removal of a spare whose size differs from `segment_bytes`, so that it is
    /// recreated. A smaller spare might not fit the largest record that the options allow.
    ///
    /// The spare is kept if the disk, with `room` free bytes, has no space for its replacement.
    pub(crate) fn replace_spare(&mut self, segment_bytes: u64, room: u64) {
        let is_replaceable = |spare: &mut Source| {
            let room = room.saturating_add(spare.capacity);
            spare.capacity != segment_bytes && room >= segment_bytes
        };
        if let Some(spare) = self.spare.take_if(is_replaceable) {
            self.zero_ranges.retain(|wipe| wipe.source.sequence != spare.sequence);
            self.remove.push(spare.sequence);
        }
    }

    /// Keeps the header of the torn batch at `proof` if it is the only evidence that a damaged
    /// batch was durable. Without it, the next opening would erase that batch as torn.
    fn keep_evidence(&mut self, proof: Location) {
        if !ends_with_unproven_damage(&self.parts) {
            return;
        }
        let is_evidence = |range: &&mut ZeroRange| (range.source.sequence, range.from) == proof;
        let Some(range) = self.zero_ranges.iter_mut().find(is_evidence) else { return };
        range.from = range.from.saturating_add(BATCH_HEADER_BYTES);
        if range.to <= range.from {
            self.zero_ranges.retain(|range| range.from < range.to);
            self.torn = None;
        }
    }
}

/// Reads a log and plans its recovery. Returns `None` if there is no segment.
pub(crate) fn plan_recovery(
    disk: &dyn Disk,
    check: OpenChecks<'_>,
    reader: &mut CheckedReader,
) -> Result<Option<RecoveryPlan>, OpenError> {
    let Some(mut segments) = SegmentReader::begin(disk, check, reader)? else { return Ok(None) };
    // A torn batch may contain any record, including one that declares older segments obsolete.
    // When one is found, the log is therefore read again as if it ended before that batch.
    loop {
        let mut plan = match segments.plan() {
            Ok(plan) => plan,
            Err(ReadFailure::Fatal(error)) => return Err(error),
            Err(ReadFailure::BrokenLink { sequence, error }) => {
                let is_proof_complete = segments.search_later_segments(sequence)?;
                if !is_proof_complete || segments.proof > (sequence, SEGMENT_HEADER_BYTES) {
                    return Err(error);
                }
                segments.cut_at((sequence, SEGMENT_HEADER_BYTES));
                continue;
            }
        };
        if let Some(cut) = segments.classify_parts(&mut plan)? {
            segments.cut_at(cut);
            continue;
        }
        segments.plan_torn_tail(&mut plan)?;
        plan.keep_evidence(segments.proof);
        segments.check_floor(&plan)?;
        plan.rewrites.append(&mut segments.rewrites);
        let oldest = plan.parts.first().map_or(0, |part| part.source.sequence);
        let sequences = segments.heads.iter().map(|head| head.source.sequence);
        plan.remove.extend(sequences.filter(|sequence| *sequence < oldest));
        return Ok(Some(plan));
    }
}

/// Whether a batch stays damaged after opening, and no later batch of these parts proves that it
/// was durable.
fn ends_with_unproven_damage(parts: &[Part]) -> bool {
    for part in parts.iter().rev() {
        let Content::Scanned(scan) = &part.content else { return false };
        if scan.damaged.iter().any(|batch| !batch.is_mendable && batch.offset >= scan.proof) {
            return true;
        }
        if scan.proof > 0 {
            return false;
        }
    }
    false
}

fn last_scan(parts: &[Part]) -> Option<(&Source, &Scan)> {
    match parts.last() {
        Some(Part { source, content: Content::Scanned(scan), .. }) => Some((source, scan)),
        _ => None,
    }
}

impl SegmentReader<'_> {
    fn plan(&mut self) -> Result<RecoveryPlan, ReadFailure> {
        let tail = self.read_tail()?;
        self.check_tail(&tail)?;
        self.check_later_segments(&tail)?;
        let mut plan = RecoveryPlan {
            log_id: self.log_id,
            parts: self.read(tail)?,
            successor: None,
            spare: None,
            torn: None,
            zero_ranges: Vec::new(),
            rewrites: Vec::new(),
            remove: Vec::new(),
            lost: Vec::new(),
        };
        self.plan_later_segments(&mut plan)?;
        Ok(plan)
    }

    /// Reports corruption in the newest segments before older ones are read. The corrupt region may
    /// have contained a prefix record, and the segments that it made obsolete would otherwise be
    /// reported as missing.
    fn check_tail(&self, tail: &[Part]) -> Result<(), OpenError> {
        for part in tail {
            let Content::Scanned(scanned) = &part.content else { continue };
            if let Stop::Broken(broken) = &scanned.stop
                && (part.source.sequence, scanned.end) < self.proof
            {
                return Err(loss_at(part, scanned, broken, None));
            }
        }
        Ok(())
    }

    /// Does the same as `check_tail` for later segments that are unusable as a whole, unless they
    /// are empty. Unreadable segments are left to `plan_later_segments`, which reads them again.
    fn check_later_segments(&mut self, tail: &[Part]) -> Result<(), OpenError> {
        let Some((last, scanned)) = last_scan(tail) else { return Ok(()) };
        let (last, after) = (last.sequence, scanned.log_state.boundary.last);
        let is_broken = matches!(scanned.stop, Stop::Broken(_));
        let unusable = |head: &Head| {
            let problem = head.problem.filter(|problem| *problem != Damage::Unreadable)?;
            Some((head.source.clone(), problem))
        };
        let behind = self.heads.iter().filter(|head| head.source.sequence > last);
        let behind: Vec<(Source, Damage)> = behind.filter_map(unusable).collect();
        for (source, problem) in behind {
            if !self.is_empty_segment(&source, problem, is_broken)? {
                return Err(corrupt(&source, 0, problem, unknown_loss(after)));
            }
        }
        Ok(())
    }

    /// Classifies the segments after the last one with batches: its successor, if it is sealed, and
    /// a spare. If syncing is disabled, further segments without an intact link can follow.
    fn plan_later_segments(&mut self, plan: &mut RecoveryPlan) -> Result<(), OpenError> {
        let Some((last, scanned)) = last_scan(&plan.parts) else { return Ok(()) };
        let after = scanned.log_state.boundary.last;
        let is_sealed = scanned.seal_offset.is_some();
        // The invalid batch may have been the seal, in which case the next segment was in use.
        let is_broken = matches!(scanned.stop, Stop::Broken(_));
        let last = last.sequence;
        let mut next = last.saturating_add(1);
        let behind: Vec<(Source, Option<Damage>)> = self
            .heads
            .iter()
            .filter(|head| head.source.sequence > last)
            .map(|head| (head.source.clone(), head.problem))
            .collect();
        let is_missing = match behind.first() {
            Some((source, _)) => source.sequence > next,
            None => is_sealed,
        };
        if is_missing {
            return Err(self.missing(next, unknown_loss(after)));
        }
        for (source, problem) in behind {
            let sequence = source.sequence;
            let is_successor = is_sealed && sequence == next && plan.successor.is_none();
            if let Some(problem) = problem {
                if is_successor || !self.is_empty_segment(&source, problem, is_broken)? {
                    return Err(corrupt(&source, 0, problem, unknown_loss(after)));
                }
                plan.remove.push(sequence);
                continue;
            }
            let from = SEGMENT_HEADER_BYTES;
            let to = match self.search_unlinked(&source) {
                Unlinked::DirtyUpTo(to) => to,
                // A spare contains no data, so an unreadable one can be removed and recreated.
                Unlinked::Unreadable { dirty_end, is_link_readable, .. }
                    if !is_successor && dirty_end <= from && (is_link_readable || !is_broken) =>
                {
                    plan.remove.push(sequence);
                    continue;
                }
                Unlinked::Unreadable { failure, .. } => {
                    return Err(OpenError::unreadable_end(from, &failure));
                }
            };
            if is_successor {
                next = next.saturating_add(1);
                if to > from {
                    let bytes = to.saturating_sub(from);
                    plan.torn = Some(TornTail { segment: sequence, offset: from, bytes, after });
                }
                plan.successor = Some(source.clone());
            } else if sequence == next {
                plan.spare = Some(source.clone());
            } else {
                plan.remove.push(sequence);
                continue;
            }
            if to > from {
                plan.zero_ranges.push(ZeroRange { source, from, to });
            }
        }
        match &plan.successor {
            Some(successor) if self.proof > (successor.sequence, SEGMENT_HEADER_BYTES) => {
                let lost = unknown_loss(after);
                Err(corrupt(successor, SEGMENT_HEADER_BYTES, Damage::Link, lost))
            }
            _ => Ok(()),
        }
    }

    /// Searches a segment without an intact link for proof that earlier data was durable.
    fn search_unlinked(&mut self, source: &Source) -> Unlinked {
        let found = search(source, self.reader, SEGMENT_HEADER_BYTES);
        if let Some(proof) = found.proof {
            self.note_proof(source.sequence, proof);
        }
        // `search` skips the header at the link's offset. That header proves nothing about this
        // segment, but its synced flag covers all earlier segments.
        let room = source.capacity.saturating_sub(SEGMENT_HEADER_BYTES);
        let bytes = source.view(self.reader, SEGMENT_HEADER_BYTES, BATCH_HEADER_BYTES);
        let is_link_readable = bytes.is_ok();
        let header = bytes
            .ok()
            .and_then(|bytes| BatchHeader::decode(bytes, &source.seed, SEGMENT_HEADER_BYTES, room));
        if header.is_some_and(|header| header.before == Before::Synced) {
            self.note_proof(source.sequence, SEGMENT_HEADER_BYTES);
        }
        let dirty_end = found.dirty_end;
        match (found.proof, found.unreadable) {
            (None, Some(failure)) => Unlinked::Unreadable { failure, dirty_end, is_link_readable },
            _ => Unlinked::DirtyUpTo(dirty_end),
        }
    }

    /// Whether an unusable segment is empty, and can therefore be removed. A crash cannot make a
    /// segment unusable, because it is complete and durable before the log uses it. An unusable
    /// segment with data is therefore lost history.
    ///
    /// If the link's bytes are missing or unreadable, they are assumed to be zero only if the
    /// previous segment does not end with an invalid batch, which could have been its seal.
    fn is_empty_segment(
        &mut self,
        source: &Source,
        problem: Damage,
        is_broken_before: bool,
    ) -> Result<bool, OpenError> {
        let link_end = SEGMENT_HEADER_BYTES.saturating_add(BATCH_HEADER_BYTES);
        let is_cut = problem == Damage::Length && source.capacity < link_end;
        match self.search_unlinked(source) {
            Unlinked::DirtyUpTo(to) => {
                Ok(to <= SEGMENT_HEADER_BYTES && !(is_cut && is_broken_before))
            }
            Unlinked::Unreadable { dirty_end, .. } if dirty_end > SEGMENT_HEADER_BYTES => Ok(false),
            Unlinked::Unreadable { is_link_readable: false, failure, .. } if is_broken_before => {
                Err(OpenError::unreadable_end(SEGMENT_HEADER_BYTES, &failure))
            }
            Unlinked::Unreadable { .. } => Ok(true),
        }
    }

    /// Collects proof of durability from the segments after `sequence`. Returns false if one of
    /// them is unusable and was in use, because it may have contained such proof.
    fn search_later_segments(&mut self, sequence: u64) -> Result<bool, OpenError> {
        let behind = self.heads.iter().filter(|head| head.source.sequence > sequence);
        let behind: Vec<(Source, Option<Damage>)> =
            behind.map(|head| (head.source.clone(), head.problem)).collect();
        for (source, problem) in behind {
            if let Some(problem) = problem {
                if !self.is_empty_segment(&source, problem, true)? {
                    return Ok(false);
                }
            } else if let Unlinked::Unreadable { failure, .. } = self.search_unlinked(&source) {
                return Err(OpenError::unreadable_end(SEGMENT_HEADER_BYTES, &failure));
            }
        }
        Ok(true)
    }

    /// Classifies the invalid batches in log order. Returns the location of the first one that is
    /// not proven durable, which is the start of the torn tail. Fails if history is lost before it.
    fn classify_parts(&self, plan: &mut RecoveryPlan) -> Result<Option<Location>, OpenError> {
        let start = plan.parts.last().map_or(0, |part| part.boundary().start.index);
        let count = plan.parts.len();
        for (number, part) in plan.parts.iter().enumerate() {
            let Content::Scanned(scanned) = &part.content else { continue };
            let sequence = part.source.sequence;
            for damaged in &scanned.damaged {
                if !self.is_proven(sequence, damaged.offset, damaged.last_before, start) {
                    return match &damaged.unreadable {
                        Some(failure) => Err(OpenError::unreadable_end(damaged.offset, failure)),
                        None => Ok(Some((sequence, damaged.offset))),
                    };
                }
                plan.lost.extend(damaged.lost.iter().map(|lost| (sequence, *lost)));
                if let Some((offset, end)) = damaged.padding {
                    let length = usize::try_from(end.saturating_sub(offset)).unwrap_or(0);
                    let bytes = padding(length);
                    plan.rewrites.push(RewriteBytes { source: part.source.clone(), offset, bytes });
                }
            }
            let is_last = number.saturating_add(1) == count;
            let next = plan.parts.get(number.saturating_add(1));
            let last = scanned.log_state.boundary.last.index;
            let (broken, proven) = match &scanned.stop {
                Stop::Sealed => continue,
                // Zeros after the last batch are the normal end. `check_floor` runs later.
                Stop::End | Stop::Limit => {
                    let proven = (sequence, scanned.end) < self.proof;
                    if is_last && !proven {
                        continue;
                    }
                    (Broken::at(Damage::BatchHeader), proven)
                }
                Stop::Broken(broken) => {
                    let proven = self.is_proven(sequence, scanned.end, last, start);
                    (broken.clone(), proven || broken.damage == Damage::Malformed)
                }
            };
            if proven {
                return Err(loss_at(part, scanned, &broken, next));
            }
            return match broken.unreadable {
                Some(failure) => Err(OpenError::unreadable_end(scanned.end, &failure)),
                None => Ok(Some((sequence, scanned.end))),
            };
        }
        Ok(None)
    }

    /// Records the torn tail in the plan, and schedules the erasure of everything from its start
    /// on.
    fn plan_torn_tail(&mut self, plan: &mut RecoveryPlan) -> Result<(), OpenError> {
        let Some((sequence, offset)) = self.end else { return Ok(()) };
        if let Some(part) = plan.parts.last().filter(|part| part.source.sequence == sequence) {
            let source = part.source.clone();
            let after = part.boundary().last;
            let to = self.dirty_end(&source, offset)?;
            let bytes = to.saturating_sub(offset);
            plan.torn = Some(TornTail { segment: sequence, offset, bytes, after });
            plan.zero_ranges.push(ZeroRange { source, from: offset, to });
        }
        // The next segment can be kept as the spare, after it has been zeroed.
        let in_use = plan.parts.last().map_or(0, |part| part.source.sequence);
        let in_use = plan.successor.as_ref().map_or(in_use, |successor| successor.sequence);
        for head in std::mem::take(&mut self.behind) {
            let source = head.source;
            let is_next = source.sequence == in_use.saturating_add(1);
            let from = SEGMENT_HEADER_BYTES;
            // If it is unreadable, it is removed and recreated instead.
            if is_next
                && head.problem.is_none()
                && let Ok(to) = self.dirty_end(&source, from)
            {
                plan.zero_ranges.push(ZeroRange { source: source.clone(), from, to });
                plan.spare = Some(source);
            } else {
                plan.remove.push(source.sequence);
            }
        }
        Ok(())
    }

    /// The offset after the last nonzero byte of a segment, or `from` if only zeros follow.
    fn dirty_end(&mut self, source: &Source, from: u64) -> Result<u64, OpenError> {
        let mut end = from;
        let mut offset = from;
        while offset < source.capacity {
            let piece = (64 * 1024).min(source.capacity.saturating_sub(offset));
            let bytes = source
                .view(self.reader, offset, piece)
                .map_err(|failure| OpenError::unreadable_end(offset, &failure))?;
            if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
                end = offset.saturating_add(last as u64).saturating_add(1);
            }
            offset = offset.saturating_add(piece);
        }
        Ok(end)
    }

    fn check_floor(&self, plan: &RecoveryPlan) -> Result<(), OpenError> {
        let (Some(floor), Some(part)) = (self.check.floor, plan.parts.last()) else {
            return Ok(());
        };
        let boundary = part.boundary();
        if boundary.last.index >= floor || boundary.start.index >= floor {
            return Ok(());
        }
        let offset = last_scan(&plan.parts).map_or(0, |(_, scanned)| scanned.end);
        let lost = LostRange { after: boundary.last, through: Some(floor), term_max: None };
        Err(corrupt(&part.source, offset, Damage::BelowFloor, lost))
    }
}

/// The error for an invalid batch that was durable. The next intact batch header or link, if there
/// is one, bounds the range of lost entries.
fn loss_at(part: &Part, scanned: &Scan, broken: &Broken, next: Option<&Part>) -> OpenError {
    let after = scanned.log_state.boundary.last;
    let lost = match (&broken.beyond, next) {
        (Some(beyond), _) => LostRange {
            after,
            through: Some(beyond.first_index.saturating_sub(1)),
            term_max: beyond.term,
        },
        (None, Some(next)) => loss_up_to(after, next.link_boundary().last),
        (None, None) => unknown_loss(after),
    };
    corrupt(&part.source, scanned.end, broken.damage, lost)
}
