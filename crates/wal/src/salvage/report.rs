//! Determines which readable entries a salvage would discard, so that an operator can save them
//! first.

use std::ops::ControlFlow;

use crate::dump::{Item, Payload, Record};
use crate::entry::Position;
use crate::terms::TermRuns;

/// The entries with an intact payload that, according to the readable records, the log has neither
/// truncated nor dropped.
///
/// Invariant: the ranges in `rows` ascend, do not overlap, and have one term each.
#[derive(Debug, Default)]
pub(crate) struct ReadableEntries {
    rows: Vec<EntryRange>,
    /// The last index that was dropped with a prefix.
    dropped: u64,
}

/// Consecutive entries of one term.
#[derive(Clone, Copy, Debug)]
struct EntryRange {
    first: u64,
    last: u64,
    term: u64,
}

impl ReadableEntries {
    /// Processes one item of a dump. Items must arrive in the order of writing.
    pub(crate) fn note(&mut self, item: &Item) -> ControlFlow<()> {
        match item {
            // A batch continues from the end of the log at the time of writing. Earlier entries at
            // or above its first index were therefore truncated, even if that record is lost.
            Item::Batch { first_index, .. }
            | Item::Broken { first_index: Some(first_index), .. } => {
                self.truncate_from(*first_index);
            }
            Item::Record(Record::Entry { position, payload: Payload::Whole(_), .. }) => {
                self.add(*position);
            }
            Item::Record(Record::Link { start, .. } | Record::Prefix { start, .. }) => {
                self.dropped = start.index;
            }
            Item::Record(Record::Reset { position, .. }) => {
                self.rows.clear();
                self.dropped = position.index;
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn truncate_from(&mut self, index: u64) {
        self.rows.retain(|row| row.first < index);
        if let Some(newest) = self.rows.last_mut() {
            newest.last = newest.last.min(index.saturating_sub(1));
        }
    }

    fn add(&mut self, position: Position) {
        let Position { index, term } = position;
        match self.rows.last_mut() {
            Some(row) if row.last.saturating_add(1) == index && row.term == term => {
                row.last = index;
            }
            _ => self.rows.push(EntryRange { first: index, last: index, term }),
        }
    }

    /// The readable entries that are not in the salvaged log, as the first and last position of
    /// each range. That log starts after `start`, ends at `last`, and has the terms in `runs`. An
    /// entry counts as kept only if both its index and its term match.
    pub(crate) fn without(
        &self,
        start: Position,
        last: Position,
        runs: &TermRuns,
    ) -> Vec<(Position, Position)> {
        let runs: Vec<Position> = runs.iter().collect();
        let mut rows = Vec::new();
        for row in &self.rows {
            let row = EntryRange { first: row.first.max(self.dropped.saturating_add(1)), ..*row };
            let kept = runs.iter().position(|run| run.term == row.term).and_then(|number| {
                let next = runs.get(number.saturating_add(1));
                let end = next.map_or(last.index, |next| next.index.saturating_sub(1));
                let first = runs.get(number)?.index.max(start.index.saturating_add(1));
                (first <= end).then_some((first, end))
            });
            match kept {
                Some((first, end)) => {
                    join(
                        &mut rows,
                        EntryRange { last: row.last.min(first.saturating_sub(1)), ..row },
                    );
                    join(
                        &mut rows,
                        EntryRange { first: row.first.max(end.saturating_add(1)), ..row },
                    );
                }
                None => join(&mut rows, row),
            }
        }
        rows
    }
}

/// Appends a range unless it is empty, and merges it with the previous one if they are adjacent.
fn join(rows: &mut Vec<(Position, Position)>, row: EntryRange) {
    if row.first > row.last {
        return;
    }
    let (first, last) = (Position::new(row.first, row.term), Position::new(row.last, row.term));
    match rows.last_mut() {
        Some((_, newest)) if newest.index.saturating_add(1) == row.first => *newest = last,
        _ => rows.push((first, last)),
    }
}
