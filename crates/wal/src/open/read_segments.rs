//! Reads the segments of a log, and verifies that each one continues its predecessor.
//!
//! The newest segment is read first, because it determines which older ones are still needed. An
//! older segment is scanned in full unless the caller allows skipping it and the next link confirms
//! its seal. A corrupt seal or link is reconstructed from the adjacent data, and accepted only if
//! the CRC in the following batch header matches.
//!
//! This module does not write. It collects proof of durability, with which `classify` distinguishes
//! corruption from a torn tail.

use crate::batch::{BatchContext, Before, encode_control};
use crate::checked_reader::CheckedReader;
use crate::disk::Disk;
use crate::entry::Position;
use crate::error::{Damage, LostRange, OpenError};
use crate::inventory::{Head, Inventory, WholeLink, encode_link, take_inventory};
use crate::options::LogId;
use crate::record::{Boundary, Link, Row, Seal};
use crate::scan::{Begin, Depth, Scan, Stop, read_control, scan};
use crate::search::search;
use crate::segment::{SEGMENT_HEADER_BYTES, segment_name};
use crate::source::Source;

/// The checks that [`Wal::open`](crate::Wal::open) performs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenChecks<'a> {
    /// Every payload from this index on is verified before `open` returns. For sealed segments that
    /// end below it, only the header, link and seal are read.
    pub verify_from: u64,
    /// An index that is known to have been durable in this log. A log that ends below it has lost
    /// history.
    pub floor: Option<u64>,
    /// The sequence numbers of segments in which a read has failed before. They are read in full,
    /// regardless of `verify_from`.
    pub suspects: &'a [u64],
}

impl OpenChecks<'_> {
    /// Whether the batches of a segment can be skipped, given the link of the next segment.
    pub(crate) fn can_skip(&self, sequence: u64, next: &WholeLink) -> bool {
        !self.suspects.contains(&sequence) && next.is_enough_for(self.verify_from)
    }
}

/// The result of reading a segment of the log.
#[derive(Debug)]
pub(crate) enum Content {
    /// Every batch was read.
    Scanned(Box<Scan>),
    /// The batches were skipped, because the next segment's link confirms the seal.
    Sealed(Box<Sealed>),
}

/// A segment of which only the header, link and seal were read.
#[derive(Debug)]
pub(crate) struct Sealed {
    link: WholeLink,
    pub(crate) seal: Seal,
    seal_offset: u64,
    pub(crate) end: u64,
    crc: u32,
}

/// A segment that is part of the log.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) source: Source,
    pub(crate) content: Content,
}

/// Reconstructed bytes that recovery writes over a corrupt link, seal or padding.
#[derive(Debug)]
pub(crate) struct RewriteBytes {
    pub(crate) source: Source,
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
}

impl Part {
    /// The state of the log at the end of this segment.
    pub(crate) fn boundary(&self) -> Boundary {
        match &self.content {
            Content::Scanned(scan) => scan.log_state.boundary,
            Content::Sealed(sealed) => sealed.seal.boundary,
        }
    }

    /// The link and the previous-batch CRC that the next segment must begin with, if this one is
    /// sealed.
    fn next_link(&self) -> Option<(Link, u32)> {
        let boundary = self.boundary();
        let (seal_offset, seal_end, crc) = match &self.content {
            Content::Scanned(scan) => (scan.seal_offset?, scan.end, scan.last_crc),
            Content::Sealed(sealed) => (sealed.seal_offset, sealed.end, sealed.crc),
        };
        Some((Link { boundary, seal_offset, seal_end }, crc))
    }

    /// The state of the log at the beginning of this segment.
    pub(crate) fn link_boundary(&self) -> Boundary {
        self.link().0.boundary
    }

    /// This segment's link, and the CRC that it stores for the predecessor's seal.
    fn link(&self) -> (Link, u32) {
        match &self.content {
            Content::Scanned(scan) => (scan.link, scan.link_previous_crc),
            Content::Sealed(sealed) => (sealed.link.link, sealed.link.previous_crc),
        }
    }
}

/// A segment's sequence number and an offset in it. Locations compare in the order of writing.
pub(crate) type Location = (u64, u64);

/// Why the segments of a log could not all be read.
#[derive(Debug)]
pub(crate) enum ReadFailure {
    Fatal(OpenError),
    /// The link of a segment before the newest is invalid. If it is proven durable, this is
    /// corruption and `error` is reported. Otherwise the torn tail starts there.
    BrokenLink {
        sequence: u64,
        error: OpenError,
    },
}

impl From<OpenError> for ReadFailure {
    fn from(error: OpenError) -> ReadFailure {
        ReadFailure::Fatal(error)
    }
}

/// Reads the segments of a log and collects proof of durability.
pub(crate) struct SegmentReader<'a> {
    disk: &'a dyn Disk,
    pub(crate) reader: &'a mut CheckedReader,
    pub(crate) check: OpenChecks<'a>,
    pub(crate) log_id: LogId,
    pub(crate) heads: Vec<Head>,
    pub(crate) rewrites: Vec<RewriteBytes>,
    /// All data before this location is known to have been durable.
    pub(crate) proof: Location,
    /// The start of the torn tail, once it is known.
    pub(crate) end: Option<Location>,
    /// The segments after the one in which the torn tail starts.
    pub(crate) behind: Vec<Head>,
}

pub(crate) fn corrupt(source: &Source, offset: u64, damage: Damage, lost: LostRange) -> OpenError {
    let (segment, sequence) = (source.path.to_string(), source.sequence);
    OpenError::Corrupt { segment, sequence, offset, damage, lost }
}

pub(crate) fn unknown_loss(after: Position) -> LostRange {
    LostRange { after, through: None, term_max: None }
}

pub(crate) fn loss_up_to(after: Position, last: Position) -> LostRange {
    LostRange { after, through: Some(last.index), term_max: Some(last.term) }
}

impl<'a> SegmentReader<'a> {
    /// Reads the header and link of every segment. Returns `None` if there is no segment.
    pub(crate) fn begin(
        disk: &'a dyn Disk,
        check: OpenChecks<'a>,
        reader: &'a mut CheckedReader,
    ) -> Result<Option<SegmentReader<'a>>, OpenError> {
        let Some(Inventory { log_id, heads }) = take_inventory(disk, reader)? else {
            return Ok(None);
        };
        Ok(Some(SegmentReader {
            disk,
            reader,
            check,
            log_id,
            heads,
            rewrites: Vec::new(),
            proof: (0, 0),
            end: None,
            behind: Vec::new(),
        }))
    }

    /// Makes the log end at a torn write. Later reads ignore everything from `end` on, including
    /// later segments.
    pub(crate) fn cut_at(&mut self, end: Location) {
        let (sequence, offset) = end;
        self.end = Some(end);
        self.rewrites.clear();
        let behind = self.heads.extract_if(.., |head| head.source.sequence > sequence);
        self.behind.extend(behind);
        self.behind.sort_by_key(|head| head.source.sequence);
        if offset <= SEGMENT_HEADER_BYTES {
            self.forget_link(sequence);
        }
    }

    fn forget_link(&mut self, sequence: u64) {
        let heads = self.heads.iter_mut();
        heads.filter(|head| head.source.sequence == sequence).for_each(|head| head.link = None);
    }

    pub(crate) fn head(&self, sequence: u64) -> Option<&Head> {
        let at = self.heads.binary_search_by_key(&sequence, |head| head.source.sequence);
        self.heads.get(at.ok()?)
    }

    pub(crate) fn note_proof(&mut self, sequence: u64, offset: u64) {
        if offset > 0 {
            self.proof = self.proof.max((sequence, offset));
        }
    }

    /// Reads all segments that the log still needs, oldest first. `tail` contains the newest ones,
    /// which have already been read.
    pub(crate) fn read(&mut self, tail: Vec<Part>) -> Result<Vec<Part>, ReadFailure> {
        let (Some(oldest), Some(newest)) = (tail.first(), tail.last()) else {
            return Err(self.no_link().into());
        };
        let Boundary { start, first_sequence: first, .. } = newest.boundary();
        let mut parts: Vec<Part> = Vec::new();
        for sequence in first..oldest.source.sequence {
            let part = self.read_part(sequence, start, parts.last())?;
            check_chain(parts.last(), &part)?;
            parts.push(part);
        }
        for part in tail {
            if part.source.sequence >= first {
                check_chain(parts.last(), &part)?;
                parts.push(part);
            }
        }
        Ok(parts)
    }

    /// Reads the newest segment with an intact link, and any later segments whose corrupt links can
    /// be reconstructed from the preceding seal.
    pub(crate) fn read_tail(&mut self) -> Result<Vec<Part>, OpenError> {
        let oldest = loop {
            let newest = self.heads.iter_mut().rev().find(|head| head.link.is_some());
            let Some(newest) = newest else { return Err(self.no_link()) };
            let source = newest.source.clone();
            let part = self.scan_part(source, Begin::Link)?;
            if !self.is_torn_at_link(&part)? {
                break part;
            }
            self.forget_link(part.source.sequence);
        };
        let mut next = self.successor_with_rebuilt_link(&oldest);
        let mut tail = vec![oldest];
        while let Some((source, begin)) = next {
            let part = self.scan_part(source, begin)?;
            next = self.successor_with_rebuilt_link(&part);
            tail.push(part);
        }
        Ok(tail)
    }

    /// Whether the batch that contains the link is torn, so that the segment counts as unused.
    ///
    /// The floor is not consulted. It covers entries, and a link has none. The previous segment is
    /// then read as the last one, and the floor is checked against that.
    fn is_torn_at_link(&self, part: &Part) -> Result<bool, OpenError> {
        let Content::Scanned(scanned) = &part.content else { return Ok(false) };
        let first = scanned.damaged.first();
        let Some(damaged) = first.filter(|first| first.offset == SEGMENT_HEADER_BYTES) else {
            return Ok(false);
        };
        if (part.source.sequence, damaged.offset) < self.proof {
            return Ok(false);
        }
        match &damaged.unreadable {
            Some(failure) => Err(OpenError::unreadable_end(damaged.offset, failure)),
            None => Ok(true),
        }
    }

    /// Whether a later synced batch or the floor proves that the batch at this location was
    /// durable. `last_before` is the last index before the batch, and `start` is the log's start
    /// index.
    pub(crate) fn is_proven(
        &self,
        sequence: u64,
        offset: u64,
        last_before: u64,
        start: u64,
    ) -> bool {
        let by_floor = self.check.floor.is_some_and(|floor| last_before < floor && start < floor);
        (sequence, offset) < self.proof || by_floor
    }

    fn scan_part(&mut self, source: Source, begin: Begin) -> Result<Part, OpenError> {
        let end = self.end.filter(|(sequence, _)| *sequence == source.sequence);
        let until = end.map(|(_, offset)| offset);
        let scanned = scan(&source, self.reader, begin, until, Depth::Payloads);
        let scanned = scanned.map_err(|broken| {
            let loss = unknown_loss(Position::default());
            corrupt(&source, SEGMENT_HEADER_BYTES, broken.damage, loss)
        })?;
        self.note_proof(source.sequence, scanned.proof);
        Ok(Part { source, content: Content::Scanned(Box::new(scanned)) })
    }

    /// The error for a log in which no segment has an intact link, so that its state is unknown.
    fn no_link(&mut self) -> OpenError {
        let Some(oldest) = self.heads.first() else {
            return OpenError::NoLog { path: self.disk.path("") };
        };
        let loss = unknown_loss(Position::default());
        let (source, problem) = (oldest.source.clone(), oldest.problem);
        // The first segment of a log is created with its link. A later segment without a link and
        // without batches is a spare, so the segment before it is missing.
        let may_be_a_spare = problem.is_none() && source.sequence > 1;
        if may_be_a_spare && search(&source, self.reader, SEGMENT_HEADER_BYTES).beyond.is_none() {
            return self.missing(source.sequence.saturating_sub(1), loss);
        }
        corrupt(&source, SEGMENT_HEADER_BYTES, problem.unwrap_or(Damage::Link), loss)
    }

    /// The successor of a sealed segment, if its link is corrupt and can be reconstructed.
    fn successor_with_rebuilt_link(&mut self, part: &Part) -> Option<(Source, Begin)> {
        let (link, crc) = part.next_link()?;
        let next = self.head(part.source.sequence.saturating_add(1))?;
        if next.problem.is_some() || next.link.is_some() {
            return None;
        }
        let source = next.source.clone();
        let begin = self.rebuild_link(&source, link, crc)?;
        Some((source, begin))
    }

    /// Reconstructs the oldest corrupt link whose predecessor is intact.
    pub(crate) fn oldest_rebuilt_link(mut self) -> Option<RewriteBytes> {
        let pairs = self.heads.array_windows();
        let pairs = pairs.filter(|[head, next]| head.link.is_some() && next.link.is_none());
        for source in Vec::from_iter(pairs.map(|[head, _]| head.source.clone())) {
            let Ok(part) = self.scan_part(source, Begin::Link) else { continue };
            if self.successor_with_rebuilt_link(&part).is_some() {
                break;
            }
        }
        self.rewrites.pop()
    }

    /// Reconstructs a corrupt link. The result is accepted only if the next batch stores its CRC.
    fn rebuild_link(&mut self, source: &Source, link: Link, previous_crc: u32) -> Option<Begin> {
        let mut bytes = Vec::new();
        let crc = encode_link(&source.seed, link, previous_crc, Before::Synced, &mut bytes);
        let end = SEGMENT_HEADER_BYTES.saturating_add(bytes.len() as u64);
        let (header, _) = read_control(source, self.reader, end).ok()?;
        if header.previous_crc != crc {
            return None;
        }
        self.note_proof(source.sequence, SEGMENT_HEADER_BYTES);
        self.rewrites.push(RewriteBytes {
            source: source.clone(),
            offset: SEGMENT_HEADER_BYTES,
            bytes,
        });
        Some(Begin::Given { link, end, crc, previous_crc })
    }

    /// Reads one segment before the tail. `start` is the position before the log's first entry.
    fn read_part(
        &mut self,
        sequence: u64,
        start: Position,
        previous: Option<&Part>,
    ) -> Result<Part, ReadFailure> {
        // Dropped entries are not reported as lost.
        let after = previous.map_or(start, |part| part.boundary().last.max(start));
        let next = self.head(sequence.saturating_add(1)).and_then(|head| head.link);
        let loss =
            next.map_or(unknown_loss(after), |next| loss_up_to(after, next.link.boundary.last));
        let Some(head) = self.head(sequence) else {
            return Err(self.missing(sequence, loss).into());
        };
        let source = head.source.clone();
        let link = head.link;
        if let Some(problem) = head.problem {
            return Err(corrupt(&source, 0, problem, loss).into());
        }
        let begin = match link {
            Some(_) => Some(Begin::Link),
            None => previous
                .and_then(Part::next_link)
                .and_then(|(link, crc)| self.rebuild_link(&source, link, crc)),
        };
        let Some(begin) = begin else {
            let error = corrupt(&source, SEGMENT_HEADER_BYTES, Damage::Link, loss);
            return Err(ReadFailure::BrokenLink { sequence, error });
        };
        if let (Some(link), Some(next)) = (link, next)
            && let Some(sealed) = self.read_matching_seal(&source, link, &next)
        {
            self.note_proof(next_sequence(sequence), SEGMENT_HEADER_BYTES);
            return Ok(Part { source, content: Content::Sealed(Box::new(sealed)) });
        }
        let mut part = self.scan_part(source, begin)?;
        if let (Some(next), Content::Scanned(scanned)) = (next, &mut part.content) {
            self.rewrites.extend(rebuild_seal(&part.source, scanned, &next));
        }
        Ok(part)
    }

    pub(crate) fn missing(&self, sequence: u64, lost: LostRange) -> OpenError {
        let segment = self.disk.path(&segment_name(sequence));
        OpenError::Corrupt { segment, sequence, offset: 0, damage: Damage::Missing, lost }
    }

    /// Reads the seal of a segment whose batches can be skipped. Returns `None` unless the seal is
    /// intact, lists its terms, and matches the next link.
    fn read_matching_seal(
        &mut self,
        source: &Source,
        link: WholeLink,
        next: &WholeLink,
    ) -> Option<Sealed> {
        if !self.check.can_skip(source.sequence, next) {
            return None;
        }
        let seal_offset = next.link.seal_offset;
        let (header, row) = read_control(source, self.reader, seal_offset).ok()?;
        let Row::Seal(seal) = row else { return None };
        let end = seal_offset.saturating_add(u64::from(header.total_bytes));
        let confirmed = header.crc == next.previous_crc
            && seal.boundary == next.link.boundary
            && end == next.link.seal_end;
        let crc = header.crc;
        (confirmed && seal.runs.is_some()).then_some(Sealed { link, seal, seal_offset, end, crc })
    }
}

fn next_sequence(sequence: u64) -> u64 {
    sequence.saturating_add(1)
}

/// Reconstructs a corrupt seal. The result is accepted only if the next link stores its CRC.
fn rebuild_seal(source: &Source, scanned: &mut Scan, next: &WholeLink) -> Option<RewriteBytes> {
    let offset = scanned.end;
    if scanned.seal_offset.is_some() || offset != next.link.seal_offset || next.is_reset {
        return None;
    }
    let next_index = scanned.log_state.boundary.last.index.saturating_add(1);
    let seal = Row::Seal(scanned.log_state.seal());
    let previous_crc = scanned.last_crc;
    // A seal that was written together with its segment's link lacks the synced flag. Both variants
    // are tried, and the CRC in the next link identifies the original.
    let (bytes, crc) = [Before::Synced, Before::Unsynced].into_iter().find_map(|before| {
        let mut bytes = Vec::new();
        let context = BatchContext { seed: &source.seed, offset, previous_crc, before };
        let crc = encode_control(&mut bytes, context, &seal, next_index);
        (crc == next.previous_crc).then_some((bytes, crc))
    })?;
    scanned.seal_offset = Some(offset);
    scanned.end = offset.saturating_add(bytes.len() as u64);
    scanned.last_crc = crc;
    scanned.stop = Stop::Sealed;
    Some(RewriteBytes { source: source.clone(), offset, bytes })
}

/// Checks that a link matches the seal of the previous segment. A missing seal is not reported
/// here, because `classify` decides whether it is corruption or a torn tail.
fn check_chain(previous: Option<&Part>, part: &Part) -> Result<(), OpenError> {
    match previous.and_then(Part::next_link) {
        Some(expected) if part.link() != expected => {
            let lost = unknown_loss(expected.0.boundary.last);
            Err(corrupt(&part.source, SEGMENT_HEADER_BYTES, Damage::Chain, lost))
        }
        _ => Ok(()),
    }
}
