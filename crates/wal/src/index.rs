//! The in-memory index, which maps an entry's index to a segment and to an offset within it.
//!
//! The index is sparse. It stores one offset per extent of about [`EXTENT_BYTES`], and a reader
//! scans forward from there. Its memory use is therefore a small fraction of the log's size,
//! regardless of the size of the entries.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};

use crate::disk::File;
use crate::error::{Damage, ReadError};
use crate::segment::Seed;
use crate::source::Source;

/// A batch starts a new extent if it is at least this far from the start of the current one.
const EXTENT_BYTES: u64 = 32 * 1024;

/// A run of adjacent batches in one segment whose entries have consecutive indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Extent {
    first: u64,
    offset: u64,
}

/// The extents of one segment, in the order in which they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extents {
    extents: Vec<Extent>,
    /// The index that would continue the newest extent, or `None` after a truncation.
    next: Option<u64>,
}

impl Extents {
    /// Records a batch at `offset` with `count` entries, starting at index `first`.
    pub(crate) fn push(&mut self, first: u64, count: u64, offset: u64) {
        if count == 0 {
            return;
        }
        let near = self.extents.last().is_some_and(|newest| {
            self.next == Some(first) && offset.saturating_sub(newest.offset) < EXTENT_BYTES
        });
        if !near {
            self.extents.push(Extent { first, offset });
        }
        self.next = first.checked_add(count);
    }

    /// Records a truncation of the entries after `index`.
    pub(crate) fn truncate_after(&mut self, index: u64) {
        while self.extents.last().is_some_and(|newest| newest.first > index) {
            self.extents.pop();
        }
        self.next = None;
    }

    /// Returns the offset and the last valid index of the extent that contains entry `index`.
    ///
    /// A reader must stop at that index. Later entries at this location may have been truncated:
    /// they are still in the file, but their replacements are in a later extent.
    pub(crate) fn find(&self, index: u64) -> Option<(u64, u64)> {
        let after = self.extents.partition_point(|extent| extent.first <= index);
        let extent = self.extents.get(after.checked_sub(1)?)?;
        let last = self.extents.get(after).map_or(u64::MAX, |next| next.first.saturating_sub(1));
        Some((extent.offset, last))
    }

    /// The end offset of the extent that contains entry `index`, or `None` for the newest extent.
    pub(crate) fn end_of(&self, index: u64) -> Option<u64> {
        let after = self.extents.partition_point(|extent| extent.first <= index);
        self.extents.get(after).map(|next| next.offset)
    }

    /// Updates this copy of `original`. An offset is never used twice, so if both have the same
    /// extent at one place, they also agree on all earlier ones.
    fn follow(&mut self, original: &Extents) {
        let differs = |at: &usize| self.extents.get(*at) != original.extents.get(*at);
        let stale = (0..self.extents.len()).rev().take_while(differs).count();
        self.extents.truncate(self.extents.len().saturating_sub(stale));
        self.extents.extend(original.extents.get(self.extents.len()..).unwrap_or_default());
    }
}

/// A cache of the position of the latest read in a segment, from which a sequential reader resumes.
/// Without it, reading an extent one entry at a time would take time quadratic in the number of its
/// batches.
///
/// The cache is only an optimization and is never invalidated. It refers to batches within one
/// extent, and segments are append-only, so an offset always identifies the same extent.
#[derive(Debug, Default)]
pub(crate) struct Walked(Mutex<Option<Walk>>);

#[derive(Clone, Copy, Debug)]
struct Walk {
    /// The offset of the extent in which the read began.
    begin: u64,
    /// The batch that contains the first requested entry. A caller that used only part of the
    /// result resumes here.
    found: Step,
    /// The last batch that the read reached.
    reached: Step,
}

/// A batch that a read has visited.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    /// The first index of the batch, or of the next one if it has none.
    pub(crate) first: u64,
    pub(crate) offset: u64,
}

impl Walked {
    /// Returns the offset from which to scan for entry `index` in the extent at offset `begin`.
    pub(crate) fn resume(&self, begin: u64, index: u64) -> u64 {
        // If the mutex is contended, the reader scans from the start of the extent instead of
        // waiting.
        let walk = self.0.try_lock().ok().and_then(|walk| *walk);
        let steps = walk.filter(|walk| walk.begin == begin).map(|it| [it.reached, it.found]);
        let mut before = steps.into_iter().flatten().filter(|step| step.first <= index);
        before.next().map_or(begin, |step| step.offset)
    }

    /// Records that a read of entry `index` in the extent at offset `begin` has reached `step`.
    pub(crate) fn note(&self, begin: u64, index: u64, step: Step) {
        if let Ok(mut walk) = self.0.try_lock() {
            let found = match *walk {
                Some(walk) if walk.begin == begin && step.first > index => walk.found,
                _ => step,
            };
            *walk = Some(Walk { begin, found, reached: step });
        }
    }
}

/// A segment as readers see it.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: Arc<str>,
    pub(crate) capacity: u64,
    pub(crate) seed: Seed,
    /// The segment holds the valid entries `first..=last`. It holds none if `last < first`.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The end offset of the last batch.
    pub(crate) end: u64,
    /// The extents. They are built while appending, or by the first read if recovery read only the
    /// segment's seal.
    pub(crate) extents: OnceLock<Extents>,
    pub(crate) walked: Walked,
}

/// What a reader needs to read an entry without access to the index.
#[derive(Debug)]
pub(crate) struct Location {
    /// A copy of the segment without its extents. Its `end` is the end of the entry's extent.
    pub(crate) segment: Segment,
    /// The offset and the last index of the extent that contains the entry. `None` if the segment
    /// must be scanned for its extents first.
    pub(crate) stretch: Option<Result<(u64, u64), ReadError>>,
}

impl Segment {
    /// A copy that shares the file, with no extents.
    fn bare_copy(&self) -> Segment {
        let Source { sequence, file, path, capacity, seed } = self.source();
        let Segment { first, last, end, .. } = *self;
        let (extents, walked) = Default::default();
        Segment { sequence, file, path, capacity, seed, first, last, end, extents, walked }
    }

    /// Locates entry `index`, which this segment must contain.
    pub(crate) fn locate(&self, index: u64) -> Location {
        let extents = self.extents.get();
        let end = extents.and_then(|extents| extents.end_of(index)).unwrap_or(self.end);
        let stretch = extents.map(|extents| {
            let (begin, last) = extents.find(index).ok_or_else(|| self.malformed())?;
            Ok((begin, last.min(self.last)))
        });
        Location { segment: Segment { end, ..self.bare_copy() }, stretch }
    }

    /// The error for an entry that is missing from the batches of this segment.
    pub(crate) fn malformed(&self) -> ReadError {
        let (segment, sequence) = (self.path.to_string(), self.sequence);
        ReadError::Corrupt { segment, sequence, offset: 0, damage: Damage::Malformed }
    }

    /// Returns the segment as a [`Source`] for a scan.
    pub(crate) fn source(&self) -> Source {
        Source {
            sequence: self.sequence,
            file: Arc::clone(&self.file),
            path: Arc::clone(&self.path),
            capacity: self.capacity,
            seed: self.seed.clone(),
        }
    }
}

/// All segments that may still be read, oldest first. The last one is the active segment.
///
/// There may be thousands of segments, so lookups use binary search.
///
/// Invariant: sequence numbers ascend, and each index range starts after the end of all earlier
/// ranges. A segment without valid entries has an empty range whose `last` still keeps the list
/// sorted by `last`.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    list: VecDeque<Segment>,
}

impl Segments {
    /// Adds a newer segment. Its entries supersede those of older segments from its first index on.
    pub(crate) fn push(&mut self, mut segment: Segment) {
        if let Some(newest) = self.list.back() {
            assert!(newest.sequence < segment.sequence, "segments were added out of order");
        }
        let before = segment.first.saturating_sub(1);
        self.end_at(before);
        segment.last = segment.last.max(before);
        self.list.push_back(segment);
    }

    /// Updates this copy of `original`, in time proportional to what has changed. A commit removes
    /// only the oldest segments, and changes or adds only the newest ones.
    pub(crate) fn follow(&mut self, original: &Segments) {
        self.drop_below(original.list.front().map_or(u64::MAX, |oldest| oldest.sequence));
        for (copy, segment) in self.list.iter_mut().zip(&original.list).rev() {
            let range = (segment.first, segment.last, segment.end);
            if (copy.first, copy.last, copy.end) == range {
                break;
            }
            (copy.first, copy.last, copy.end) = range;
            copy.file = Arc::clone(&segment.file);
            if let Some((copy, extents)) = copy.extents.get_mut().zip(segment.extents.get()) {
                copy.follow(extents);
            }
        }
        for segment in original.list.iter().skip(self.list.len()) {
            self.list
                .push_back(Segment { extents: segment.extents.clone(), ..segment.bare_copy() });
        }
    }

    /// The last index that was written.
    pub(crate) fn last_index(&self) -> u64 {
        self.list.back().map_or(0, |newest| newest.last)
    }

    /// The number of segments that end before entry `index`.
    fn count_before(&self, index: u64) -> usize {
        self.list.partition_point(|segment| segment.last < index)
    }

    /// Clamps the index range of every segment to end at `index` or earlier.
    fn end_at(&mut self, index: u64) {
        let longer = self.count_before(index.saturating_add(1));
        self.list.range_mut(longer..).for_each(|segment| segment.last = segment.last.min(index));
    }

    /// Removes the entries after `index` from all segments.
    pub(crate) fn truncate_after(&mut self, index: u64) {
        self.end_at(index);
        if let Some(extents) = self.list.back_mut().and_then(|newest| newest.extents.get_mut()) {
            extents.truncate_after(index);
        }
    }

    /// The segment that is being written.
    pub(crate) fn newest_mut(&mut self) -> Option<&mut Segment> {
        self.list.back_mut()
    }

    pub(crate) fn find(&self, index: u64) -> Option<&Segment> {
        let reaching = self.list.get(self.count_before(index))?;
        (reaching.first <= index).then_some(reaching)
    }

    pub(crate) fn get(&self, sequence: u64) -> Option<&Segment> {
        let at = self.list.binary_search_by_key(&sequence, |segment| segment.sequence);
        self.list.get(at.ok()?)
    }

    /// The oldest segment with a sequence number strictly between `after` and `before`.
    pub(crate) fn next_between(&self, after: u64, before: u64) -> Option<&Segment> {
        let next = self.list.partition_point(|segment| segment.sequence <= after);
        self.list.get(next).filter(|segment| segment.sequence < before)
    }

    /// The lowest index of `first..=last` that no segment holds.
    pub(crate) fn first_gap(&self, first: u64, last: u64) -> Option<u64> {
        let mut next = first;
        for segment in &self.list {
            if segment.first <= next && segment.last >= next {
                next = segment.last.saturating_add(1);
            }
        }
        (next <= last).then_some(next)
    }

    /// The oldest segment that is still needed after the entries up to `start` are dropped.
    pub(crate) fn first_needed(&self, start: u64) -> Option<u64> {
        let behind = self.count_before(start.saturating_add(1));
        let mut behind = self.list.range(behind..);
        let needed = behind.find(|segment| segment.first <= segment.last);
        needed.or(self.list.back()).map(|segment| segment.sequence)
    }

    /// The last index and the total capacity of the segments that end at least `distance_bytes`
    /// before the segment of entry `index`.
    pub(crate) fn before(&self, index: u64, distance_bytes: u64) -> Option<(u64, u64)> {
        let mut between_bytes = 0_u64;
        let is_near = |segment: &&Segment| {
            let is_near = between_bytes < distance_bytes;
            between_bytes = between_bytes.saturating_add(segment.end);
            is_near
        };
        let older = self.list.range(..self.count_before(index));
        let mut distant = older.rev().skip_while(is_near).peekable();
        let last = distant.peek()?.last;
        Some((last, distant.map(|segment| segment.capacity).sum()))
    }

    /// Removes all segments before `sequence` from the index, and returns their sequence numbers.
    pub(crate) fn drop_below(&mut self, sequence: u64) -> Vec<u64> {
        let mut dropped = Vec::new();
        while self.list.front().is_some_and(|oldest| oldest.sequence < sequence) {
            dropped.extend(self.list.pop_front().map(|oldest| oldest.sequence));
        }
        dropped
    }

    pub(crate) fn oldest_sequence(&self) -> Option<u64> {
        self.list.front().map(|oldest| oldest.sequence)
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_point_never_lies_behind_a_cut_or_beyond_the_entry() {
        let mut extents = Extents::default();
        extents.push(1, 10, 100);
        extents.push(11, 10, 200);
        assert_eq!(extents.find(15), Some((100, u64::MAX)), "both batches belong to one stretch");
        extents.truncate_after(12);
        extents.push(13, 5, 300);
        assert_eq!(extents.find(12), Some((100, 12)), "the old entry 13 at 200 no longer counts");
        assert_eq!(extents.find(13), Some((300, u64::MAX)));
        extents.truncate_after(4);
        extents.push(5, 1, 400);
        assert_eq!(extents.find(5), Some((400, u64::MAX)));
        assert_eq!(extents.find(4), Some((100, 4)));
        assert_eq!(extents.find(0), None);
    }

    #[test]
    fn reading_points_are_a_fixed_distance_apart() {
        let mut extents = Extents::default();
        for number in 0..10_000 {
            extents.push(number, 1, number * 128);
        }
        assert!(extents.extents.len() <= 1 + 10_000 * 128 / EXTENT_BYTES as usize);
        let newest = extents.extents.last().map(|extent| (extent.offset, u64::MAX));
        assert_eq!(extents.find(9_999), newest);
    }

    /// Compares the binary search with a linear search from the newest segment.
    #[cfg(feature = "sim")]
    #[test]
    fn every_entry_is_found_in_the_newest_segment_that_holds_it() {
        use crate::options::LogId;
        use crate::sim_disk::{Random, SimDisk};

        let disk = SimDisk::new().disk();
        let file: Arc<dyn File> = disk.create("any").unwrap().into();
        let mut random = Random::new(1);
        for _ in 0..300 {
            let mut segments = Segments::default();
            let mut ranges: Vec<(u64, u64)> = Vec::new();
            let mut end = 0;
            for sequence in 1..=random.below(12) {
                // The segment is empty, continues the log, or replaces a suffix of it.
                let first = end + 1 - random.below(end.min(9) + 1);
                let last = first - 1 + random.below(6);
                end = last;
                segments.push(Segment {
                    sequence,
                    file: Arc::clone(&file),
                    path: "any".into(),
                    capacity: 0,
                    seed: Seed::new(LogId(1), sequence),
                    first,
                    last,
                    end: 0,
                    extents: OnceLock::new(),
                    walked: Walked::default(),
                });
                ranges.iter_mut().for_each(|(_, older)| *older = (*older).min(first - 1));
                ranges.push((first, last));
                if random.below(4) == 0 {
                    end -= random.below(end.min(9) + 1);
                    segments.truncate_after(end);
                    ranges.iter_mut().for_each(|(_, last)| *last = (*last).min(end));
                }
            }
            for index in 0..=end + 2 {
                let holder =
                    ranges.iter().rposition(|(first, last)| (first..=last).contains(&&index));
                let found = segments.find(index).map(|segment| segment.sequence);
                assert_eq!(found, holder.map(|at| at as u64 + 1), "{index} in {ranges:?}");
                let needed = ranges.iter().position(|(first, last)| first <= last && *last > index);
                let expected = needed.map_or(ranges.len() as u64, |at| at as u64 + 1);
                assert_eq!(
                    segments.first_needed(index).unwrap_or(0),
                    expected,
                    "{index} {ranges:?}"
                );
            }
        }
    }
}
