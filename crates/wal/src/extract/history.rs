//! Replays the verified batches of a log to find the entries that are still part of it.
//!
//! The first index in a batch header reveals a truncation even if its record is lost. A torn tail
//! may never have taken effect, so its records remove no earlier entry. They only make the entries
//! that they would remove uncertain.

use std::collections::VecDeque;

use crate::batch::{ALIGNMENT, BatchHeader, Before};
use crate::disk::Disk;
use crate::entry::Metadata;
use crate::error::Damage;
use crate::extract::batches::{Batch, Slot};
use crate::extract::holes::{Hole, OpenHole, Region};
use crate::extract::report::{Cause, Certainty, Gap, Missing, Readable, Report};
use crate::open::read_segments::Location;
use crate::record::{Boundary, Link, Row};
use crate::segment::segment_name;
use crate::source::Source;

/// Consecutive entries in adjacent batches of one segment.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) sequence: u64,
    /// The offset and the header of the span's first batch. That header may be reconstructed.
    pub(super) offset: u64,
    pub(super) header: BatchHeader,
    /// Set if the payloads are lost.
    lost: Option<Box<Gap>>,
}

impl Span {
    pub(super) fn location(&self) -> Location {
        (self.sequence, self.offset)
    }
}

/// The effect that the torn tail would have on the entries before it.
#[derive(Debug)]
struct Tail {
    /// The last index before the tail. Entries of the tail are used only above it.
    after: u64,
    kept_through: u64,
    dropped_through: u64,
}

/// The state of a log after the batches that were replayed so far.
///
/// Invariant: spans ascend in both index and location, and all their indexes are above `start`.
#[derive(Debug)]
pub(super) struct History {
    floor: u64,
    /// Whether the log ended below the floor before the current batch. The batch's own truncation
    /// or reset does not count, because it may be torn.
    is_below_floor: bool,
    spans: VecDeque<Span>,
    /// Whether the next entry directly follows the last span on the disk.
    is_span_open: bool,
    start: u64,
    last: u64,
    first_sequence: u64,
    metadata: (Option<Metadata>, Certainty),
    /// The latest hole that may hide a prefix drop, unless a later record stated the start.
    hidden_prefix: Option<Location>,
    open_hole: OpenHole,
    holes: Vec<Hole>,
    /// Gaps that hide no record.
    harmless: Vec<Gap>,
    /// Whether the batch that is being replayed was reconstructed.
    is_rebuilt: bool,
    /// The first damage that no later batch proves to have been durable.
    unproven_damage: Option<Location>,
    /// The newest segment with such damage.
    unproven_sequence: u64,
    /// The start of the torn tail, from an earlier replay.
    torn: Option<Location>,
    tail: Option<Tail>,
}

impl History {
    pub(super) fn new(floor: Option<u64>, torn: Option<Location>) -> History {
        let floor = floor.unwrap_or(0);
        History {
            floor,
            is_below_floor: floor > 0,
            spans: VecDeque::new(),
            is_span_open: false,
            start: 0,
            last: 0,
            first_sequence: 0,
            metadata: (None, Certainty::Certain),
            hidden_prefix: None,
            open_hole: OpenHole::default(),
            holes: Vec::new(),
            harmless: Vec::new(),
            is_rebuilt: false,
            unproven_damage: None,
            unproven_sequence: 0,
            torn,
            tail: None,
        }
    }

    pub(super) fn unproven_damage(&self) -> Option<Location> {
        self.unproven_damage
    }

    /// Records damage that hides no record.
    pub(super) fn note(&mut self, gap: Gap) {
        self.harmless.push(gap);
    }

    /// Records that the next batch was reconstructed.
    pub(super) fn note_rebuilt(&mut self, gap: Gap) {
        self.note(gap);
        self.is_rebuilt = true;
        self.is_span_open = false;
    }

    /// Records a region without an intact batch header.
    pub(super) fn skip(&mut self, region: Region) {
        self.open_hole.push(region);
        self.is_span_open = false;
    }

    /// Records a batch of which only the header is usable.
    pub(super) fn lost_directory(&mut self, region: Region, header: BatchHeader) {
        let (sequence, offset) = region.gap.location();
        self.header((&region.gap.path, sequence, offset), &header, None);
        self.open_hole.push_lost_directory(region, header);
        self.is_span_open = false;
    }

    /// Replays what precedes the entries of a batch.
    pub(super) fn begin_batch(&mut self, source: &Source, batch: &Batch) {
        let (link, is_reset) = match batch.rows().next() {
            Some(Row::Link(link)) => (Some(link), false),
            Some(Row::Reset(link)) => (Some(link), true),
            _ => (None, false),
        };
        self.header((&source.path, source.sequence, batch.offset), &batch.header, link);
        if is_reset {
            self.truncate_after(0);
        }
    }

    /// Adds an entry. `lost` is set if its payload is corrupt or unreadable.
    pub(super) fn entry(&mut self, source: &Source, batch: &Batch, slot: &Slot, lost: Option<Gap>) {
        let (sequence, index) = (source.sequence, slot.index);
        let cause = lost.as_ref().map(|gap| gap.cause);
        if cause == Some(Cause::Payload) {
            self.suspect_tear((sequence, batch.offset));
        }
        if self.tail.as_ref().is_some_and(|tail| index <= tail.after) {
            return self.withhold(source, slot);
        }
        let open = self.spans.back_mut().filter(|span| {
            let is_alike = span.lost.as_ref().map(|gap| gap.cause) == cause;
            self.is_span_open && span.sequence == sequence && is_alike
        });
        if let Some(span) = open {
            span.last = index;
            if let (Some(gap), Some(lost)) = (&mut span.lost, lost) {
                gap.bytes.end = lost.bytes.end;
            }
            return;
        }
        let (offset, header, lost) = (batch.offset, batch.header, lost.map(Box::new));
        self.spans.push_back(Span { first: index, last: index, sequence, offset, header, lost });
        self.is_span_open = true;
    }

    /// Reports an entry of the torn tail that would replace an earlier entry.
    fn withhold(&mut self, source: &Source, slot: &Slot) {
        let end = slot.offset.saturating_add(u64::from(slot.row.length));
        if let Some(Gap { segments, bytes, missing: Missing::Withheld(indexes), .. }) =
            self.harmless.last_mut()
            && *segments.start() == source.sequence
            && indexes.end().checked_add(1) == Some(slot.index)
        {
            (bytes.end, *indexes) = (end, *indexes.start()..=slot.index);
            return;
        }
        let gap = Gap::new(&source.path, source.sequence, slot.offset..end, Cause::TornTail);
        self.note(Gap { missing: Missing::Withheld(slot.index..=slot.index), ..gap });
    }

    /// Replays the remaining records of a batch. `is_complete` is false if its padding is corrupt.
    pub(super) fn end_batch(
        &mut self,
        source: &Source,
        batch: &Batch,
        next: u64,
        is_complete: bool,
    ) {
        let location = (source.sequence, batch.offset);
        let is_rebuilt = std::mem::take(&mut self.is_rebuilt);
        // A link or a seal changes nothing, so it does not matter whether it is torn.
        let is_border = matches!(batch.rows().next(), Some(Row::Link(_) | Row::Seal(_)));
        if (is_rebuilt || !is_complete) && !is_border {
            self.suspect_tear(location);
        }
        if !is_complete {
            let bytes = batch.end().saturating_sub(ALIGNMENT)..batch.end();
            self.note(Gap::new(&source.path, source.sequence, bytes, Cause::Padding));
        }
        self.last = next.saturating_sub(1);
        for row in batch.rows() {
            match row {
                Row::Link(link) | Row::Reset(link) => self.boundary(link.boundary),
                Row::Seal(seal) => {
                    self.boundary(seal.boundary);
                    // No truncation in this segment went below the seal's lowest index.
                    let holes = self.holes.iter_mut().rev();
                    for hole in holes.take_while(|hole| hole.location.0 == source.sequence) {
                        hole.kept_through = hole.kept_through.max(seal.low.saturating_sub(1));
                    }
                }
                Row::Metadata(metadata) => self.set_metadata(Some(metadata)),
                Row::Prefix { start, first_sequence } => self.drop(start.index, first_sequence),
                Row::Entry(_) | Row::Truncate(_) | Row::Close => {}
            }
        }
        self.is_below_floor = self.last.max(self.start) < self.floor;
    }

    /// Records that no further batch exists.
    pub(super) fn end(&mut self) {
        let hole = self.open_hole.end(self.is_proven_by_floor(), &mut self.harmless);
        self.add_hole(hole);
    }

    fn header(&mut self, place: (&str, u64, u64), header: &BatchHeader, link: Option<Link>) {
        let hole = self.open_hole.close(place, header, link, &mut self.harmless);
        self.add_hole(hole);
        if header.before == Before::Synced {
            self.unproven_damage = None;
        }
        // A hole before this header can have advanced the log to the floor.
        self.is_below_floor &= header.first_index <= self.floor;
        self.reach((place.1, place.2));
        self.truncate_after(header.first_index.saturating_sub(1));
    }

    fn add_hole(&mut self, hole: Option<Hole>) {
        let Some(mut hole) = hole else { return };
        self.is_span_open = false;
        if hole.may_be_torn {
            hole.gaps.iter().for_each(|gap| self.suspect_tear(gap.location()));
        } else {
            self.unproven_damage = None;
        }
        self.reach(hole.location);
        if self.tail.is_some() && hole.may_be_torn {
            hole.kept_through = u64::MAX;
            hole.gaps.iter_mut().for_each(|gap| gap.cause = Cause::TornTail);
        } else {
            if hole.may_hide_metadata() {
                self.metadata.1 = Certainty::MaybeReplaced;
            }
            if hole.may_hide_prefix() {
                self.hidden_prefix = Some(hole.location);
            }
        }
        self.holes.push(hole);
    }

    /// Whether the floor proves that the current position was durable. After unproven damage it
    /// does not: the log had reached the floor there, and may end there.
    fn is_proven_by_floor(&self) -> bool {
        self.is_below_floor && self.unproven_damage.is_none()
    }

    fn suspect_tear(&mut self, location: Location) {
        if !self.is_proven_by_floor() {
            self.unproven_damage.get_or_insert(location);
            self.unproven_sequence = location.0;
        }
    }

    /// Starts the torn tail when the replay arrives there.
    fn reach(&mut self, location: Location) {
        if self.tail.is_none() && self.torn.is_some_and(|torn| torn <= location) {
            let after = self.spans.back().map_or(self.start, |span| span.last);
            self.tail = Some(Tail { after, kept_through: u64::MAX, dropped_through: 0 });
            self.is_span_open = false;
        }
    }

    fn truncate_after(&mut self, index: u64) {
        if index != self.last {
            self.is_span_open = false;
        }
        self.last = index;
        let mut keep = index;
        if let Some(tail) = &mut self.tail {
            tail.kept_through = tail.kept_through.min(index);
            keep = keep.max(tail.after);
        } else if index < self.start {
            // Only a reset goes below the start. If its record is lost, the new start is unknown.
            self.start = 0;
        }
        while self.spans.back().is_some_and(|span| span.first > keep) {
            self.spans.pop_back();
        }
        if let Some(span) = self.spans.back_mut() {
            span.last = span.last.min(keep);
        }
    }

    fn boundary(&mut self, boundary: Boundary) {
        self.drop(boundary.start.index, boundary.first_sequence);
        self.set_metadata(boundary.metadata);
    }

    fn set_metadata(&mut self, metadata: Option<Metadata>) {
        if self.tail.is_none() {
            self.metadata = (metadata, Certainty::Certain);
        } else if metadata != self.metadata.0 {
            self.metadata = (metadata, Certainty::Unconfirmed);
        }
    }

    /// Drops the entries through `start`, and all entries in segments before `first_sequence`.
    fn drop(&mut self, start: u64, first_sequence: u64) {
        // Opening does not read obsolete segments, so damage in them does not end the log.
        if self.unproven_sequence < first_sequence {
            self.unproven_damage = None;
        }
        if let Some(tail) = &mut self.tail {
            tail.dropped_through = tail.dropped_through.max(start);
            return;
        }
        (self.start, self.first_sequence, self.hidden_prefix) = (start, first_sequence, None);
        let is_dropped = |span: &Span| span.last <= start || span.sequence < first_sequence;
        while self.spans.front().is_some_and(is_dropped) {
            self.spans.pop_front();
        }
        if let Some(span) = self.spans.front_mut() {
            span.first = span.first.max(start.saturating_add(1));
        }
    }

    /// The spans of the readable entries, and the report.
    pub(super) fn finish(mut self, disk: &dyn Disk) -> (VecDeque<Span>, Report) {
        let oldest = self.first_sequence;
        self.holes.retain(|hole| hole.gaps.iter().any(|gap| is_needed(gap, oldest)));
        self.apply_implied_truncation();
        self.assign_missing();
        let gaps = self.take_gaps(disk);
        self.spans.retain(|span| span.lost.is_none());
        // Two intact batches that contradict each other belong to different versions of the log,
        // and nothing shows which version is the current one.
        let is_forked = gaps
            .iter()
            .any(|gap| matches!(gap.cause, Cause::Damage(Damage::Chain | Damage::Splice)));
        let readable = self.readable(is_forked);
        let (metadata, certainty) = self.metadata;
        let metadata_certainty = if is_forked { Certainty::MaybeReplaced } else { certainty };
        (self.spans, Report { readable, gaps, metadata, metadata_certainty })
    }

    /// If the log's first entry was only found in an obsolete segment, a hole must have truncated
    /// it. That truncation also removed all entries between it and the hole.
    fn apply_implied_truncation(&mut self) {
        let Some(front) = self.spans.front() else { return };
        let before = front.first.saturating_sub(1);
        let is_explained = self.holes.first().is_some_and(|it| it.location <= front.location());
        if before <= self.start || is_explained {
            return;
        }
        if let Some(hole) = self.holes.iter().find(|hole| hole.kept_through < before) {
            self.spans.retain(|span| span.location() >= hole.location);
        }
    }

    /// Attributes the indexes between two spans to the holes between them.
    fn assign_missing(&mut self) {
        let mut spans = self.spans.iter().peekable();
        let mut first = self.start.saturating_add(1);
        for hole in &mut self.holes {
            while let Some(span) = spans.next_if(|span| span.location() < hole.location) {
                first = span.last.saturating_add(1);
            }
            let last = spans.peek().map_or(self.last, |span| span.first.saturating_sub(1));
            let is_torn = hole.gaps.iter().any(|gap| gap.cause == Cause::TornTail);
            let missing = match hole.is_last {
                true => Missing::From(first),
                false if first <= last => Missing::Range(first..=last),
                false if is_torn || hole.kept_through.max(self.start) < last => Missing::Unknown,
                false => Missing::Nothing,
            };
            hole.gaps.iter_mut().for_each(|gap| gap.missing = missing.clone());
        }
    }

    /// All gaps in the segments that the log still needs.
    fn take_gaps(&mut self, disk: &dyn Disk) -> Vec<Gap> {
        let mut gaps = std::mem::take(&mut self.harmless);
        gaps.extend(self.holes.iter_mut().flat_map(|hole| std::mem::take(&mut hole.gaps)));
        gaps.extend(self.spans.iter().filter_map(|span| {
            let missing = Missing::Range(span.first..=span.last);
            Some(Gap { missing, ..Gap::clone(span.lost.as_ref()?) })
        }));
        let oldest = self.first_sequence;
        gaps.retain(|gap| is_needed(gap, oldest));
        for gap in &mut gaps {
            if *gap.segments.start() < oldest {
                gap.segments = oldest..=*gap.segments.end();
                gap.path = disk.path(&segment_name(oldest));
            }
            let is_tearable = matches!(
                gap.cause,
                Cause::Payload | Cause::Padding | Cause::Damage(Damage::BatchHeader)
            );
            if is_tearable && self.torn.is_some_and(|torn| torn <= gap.location()) {
                gap.cause = Cause::TornTail;
            }
        }
        gaps.sort_by_key(Gap::location);
        gaps
    }

    /// The certainty of every span. It depends on the holes after the span, so this goes backward.
    fn readable(&self, is_forked: bool) -> Vec<Readable> {
        let tail = self.tail.as_ref();
        let mut kept = if is_forked { 0 } else { tail.map_or(u64::MAX, |it| it.kept_through) };
        let mut holes = self.holes.iter().rev().peekable();
        let mut readable: Vec<Readable> = Vec::new();
        for span in self.spans.iter().rev() {
            while let Some(hole) = holes.next_if(|hole| hole.location > span.location()) {
                kept = kept.min(hole.kept_through);
            }
            let may_be_dropped = self.hidden_prefix.is_some_and(|hole| hole > span.location());
            let dropped =
                if may_be_dropped { u64::MAX } else { tail.map_or(0, |it| it.dropped_through) };
            let mut last = span.last;
            for (above, certainty) in [
                (tail.map_or(u64::MAX, |tail| tail.after), Certainty::Unconfirmed),
                (kept, Certainty::MaybeReplaced),
                (dropped, Certainty::Certain),
                (0, Certainty::MaybeDropped),
            ] {
                let first = span.first.max(above.saturating_add(1));
                if first <= last {
                    prepend(&mut readable, Readable { indexes: first..=last, certainty });
                    last = first.saturating_sub(1);
                }
            }
        }
        readable.reverse();
        readable
    }
}

/// Whether a gap affects a log whose oldest needed segment is `oldest`.
fn is_needed(gap: &Gap, oldest: u64) -> bool {
    match gap.cause {
        Cause::Damage(Damage::Chain) => *gap.segments.end() > oldest,
        _ => *gap.segments.end() >= oldest,
    }
}

/// Adds a range to a list in descending order, and merges it with its neighbor if possible.
fn prepend(descending: &mut Vec<Readable>, range: Readable) {
    let next_index = range.indexes.end().saturating_add(1);
    match descending.last_mut() {
        Some(next) if next.certainty == range.certainty && *next.indexes.start() == next_index => {
            next.indexes = *range.indexes.start()..=*next.indexes.end();
        }
        _ => descending.push(range),
    }
}
