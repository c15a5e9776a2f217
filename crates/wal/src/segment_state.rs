//! The log state that results from applying the records of a segment in order.
//!
//! The writer and recovery both use this code. Recovery can therefore verify a seal against the
//! records before it, and can rebuild a corrupt seal or link byte for byte.

use crate::entry::{Metadata, Position};
use crate::record::{Boundary, SEAL_RUNS_MAX, Seal};
use crate::terms::TermRuns;

/// The state of the log at some point in a segment.
///
/// Invariants: `start <= last`; `low <= last.index + 1`; `runs` has the terms of this segment's
/// entries that have not been truncated or dropped.
#[derive(Clone, Debug)]
pub(crate) struct SegmentState {
    pub(crate) boundary: Boundary,
    /// The first index of the entries in this segment, which supersede those of earlier segments
    /// from that index on.
    pub(crate) low: u64,
    /// The position before `low`: the last one in the link, or the lowest that a truncation kept.
    pub(crate) before_low: Position,
    pub(crate) runs: TermRuns,
}

impl SegmentState {
    /// The state at the start of a segment, given the boundary in its link.
    pub(crate) fn begin(boundary: Boundary) -> SegmentState {
        let low = boundary.last.index.saturating_add(1);
        SegmentState { boundary, low, before_low: boundary.last, runs: TermRuns::default() }
    }

    /// Applies an entry and returns its position, or `None` if the term decreases or the index
    /// overflows.
    pub(crate) fn entry(&mut self, term: u64) -> Option<Position> {
        let last = self.boundary.last;
        let position = Position { index: last.index.checked_add(1)?, term };
        if position.term < last.term {
            return None;
        }
        self.runs.push(position)?;
        self.boundary.last = position;
        Some(position)
    }

    /// Applies several entries like [`entry`](SegmentState::entry), but updates `runs` only once
    /// per term.
    pub(crate) fn entries(&mut self, terms: impl Iterator<Item = u64>) -> Option<()> {
        let mut counted = None;
        for term in terms {
            if counted == Some(term) {
                let index = &mut self.boundary.last.index;
                *index = index.checked_add(1)?;
            } else {
                self.entry(term)?;
                counted = Some(term);
            }
        }
        Some(())
    }

    pub(crate) fn metadata(&mut self, metadata: Metadata) {
        self.boundary.metadata = Some(metadata);
    }

    /// Removes the entries after `keep`. Returns `None` if `keep` is not a position in the log.
    pub(crate) fn truncate(&mut self, keep: Position) -> Option<()> {
        let boundary = &mut self.boundary;
        let within = (boundary.start.index..=boundary.last.index).contains(&keep.index);
        if !within || keep.term > boundary.last.term {
            return None;
        }
        boundary.last = keep;
        self.runs.truncate_after(keep.index);
        // If the entry at `keep.index` is in this segment, its term must match.
        if self.runs.term(keep.index).is_some_and(|term| term != keep.term) {
            return None;
        }
        if keep.index < self.low {
            (self.low, self.before_low) = (keep.index.checked_add(1)?, keep);
        }
        Some(())
    }

    /// Applies a prefix record of segment `sequence`, which drops the entries up to and including
    /// `start`. Returns `None` if `start` is outside the log, or if `first_sequence` decreases or
    /// exceeds `sequence`.
    pub(crate) fn prefix(
        &mut self,
        start: Position,
        first_sequence: u64,
        sequence: u64,
    ) -> Option<()> {
        let boundary = &mut self.boundary;
        let within = (boundary.start.index..=boundary.last.index).contains(&start.index);
        let sequences = boundary.first_sequence..=sequence;
        if !within || !sequences.contains(&first_sequence) {
            return None;
        }
        boundary.start = start;
        boundary.first_sequence = first_sequence;
        self.runs.drop_through(start.index, boundary.last.index);
        Some(())
    }

    /// The seal that ends a segment in this state.
    pub(crate) fn seal(&self) -> Seal {
        let listed = self.runs.len() <= SEAL_RUNS_MAX;
        Seal {
            boundary: self.boundary,
            low: self.low,
            runs: listed.then(|| self.runs.iter().collect()),
        }
    }
}
