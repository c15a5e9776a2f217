//! The in-memory view of the log: the term of every entry, and a window of the most recent entries.
//! Older entries are read from the disk with a fetch.

use std::collections::VecDeque;

use crate::node::replication::Entries;
use crate::node::types::{Entry, Index, Position, Term};

/// The log of a node.
///
/// These invariants are asserted by the methods that could break them:
/// - Indexes are contiguous from `start.index + 1` to `last`, and terms never decrease.
/// - `runs` lists the first index of each term in ascending order, and covers every entry.
/// - `window` is a suffix of the log: unless it is empty, it ends with the last entry.
/// - No batch in `window` is empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Log {
    /// The position before the first entry that still exists.
    start: Position,
    /// The first position of each run of equal terms.
    runs: Vec<Position>,
    /// The last position of the log, or `start` if the log is empty.
    last: Position,
    /// The most recent entries, in the batches in which they were appended.
    window: VecDeque<Entries>,
    /// The total size of the entries in `window`.
    window_bytes: u64,
    /// A committed entry that this log contained before the server started. The disk may have lost
    /// that entry since.
    pub(in crate::node) floor: Position,
}

impl Log {
    /// Creates the log from its stored state, without validating it; see [`Log::check`].
    pub(in crate::node) fn restore(
        start: Position,
        runs: Vec<Position>,
        last: Position,
        recent: Vec<Entry>,
    ) -> Self {
        let window_bytes = recent.iter().map(Entry::bytes).sum();
        let window = Some(Entries::from(recent)).filter(|recent| !recent.is_empty());
        let (window, floor) = (window.into_iter().collect(), Position::default());
        Self { start, runs, last, window, window_bytes, floor }
    }

    /// Checks the invariants of a restored log, and describes the first violation.
    pub(in crate::node) fn check(&self) -> Result<(), String> {
        let mut previous = self.start;
        for (number, run) in self.runs.iter().enumerate() {
            let follows = run.index > previous.index && run.term > previous.term
                || number == 0 && run.index == self.start.index.next();
            if !follows || run.term < previous.term {
                return Err(format!("the entries of term {} cannot follow {previous}", run.term));
            }
            previous = *run;
        }
        match self.runs.first() {
            None if self.last != self.start => {
                return Err(format!("the log ends at {} but has no entries", self.last));
            }
            Some(run) if run.index != self.start.index.next() => {
                return Err(format!(
                    "the log starts at {}, but its entries start at {run}",
                    self.start
                ));
            }
            _ => {}
        }
        if previous.term != self.last.term || previous.index > self.last.index {
            return Err(format!(
                "the log ends at {}, but its last term starts at {previous}",
                self.last
            ));
        }
        let recent = self.window.iter().map(|batch| batch.len() as u64).sum::<u64>();
        let mut expected = Index(self.last.index.0.saturating_sub(recent));
        for entry in self.window.iter().flatten() {
            expected = expected.next();
            if entry.index != expected || self.term(entry.index) != Some(entry.term) {
                return Err(format!(
                    "found entry {} where {expected} was expected",
                    entry.position()
                ));
            }
        }
        Ok(())
    }

    pub(in crate::node) fn start(&self) -> Position {
        self.start
    }

    pub(in crate::node) fn runs(&self) -> &[Position] {
        &self.runs
    }

    pub(in crate::node) fn last(&self) -> Position {
        self.last
    }

    /// The first index that is in memory, or the index after the last entry if the window is empty.
    pub(in crate::node) fn window_first(&self) -> Index {
        let oldest = self.window.front().and_then(|batch| batch.first());
        oldest.map_or(self.last.index.next(), |entry| entry.index)
    }

    /// The term of the entry at `index`, or `None` if the index is outside the log. The term of
    /// `start` is also available.
    pub(in crate::node) fn term(&self, index: Index) -> Option<Term> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        if index < self.start.index || index > self.last.index {
            return None;
        }
        let run = self.runs.partition_point(|run| run.index <= index).checked_sub(1)?;
        self.runs.get(run).map(|run| run.term)
    }

    /// Whether this log has an entry with that index and term.
    pub(in crate::node) fn holds(&self, position: Position) -> bool {
        self.term(position.index) == Some(position.term)
    }

    /// Returns the highest position at or below `index` whose term is at most `term`, but never a
    /// position before `start`.
    ///
    /// Suppose that another log has `term` at `index`. Terms never decrease, so all of its earlier
    /// entries have at most that term. The two logs therefore cannot match anywhere between the
    /// returned position and `index`.
    pub(in crate::node) fn highest_with_term_at_most(&self, index: Index, term: Term) -> Position {
        let limit = index.min(self.last.index);
        let below = self.runs.partition_point(|run| run.term <= term);
        // All entries before the first run of a later term have a term of at most `term`.
        let end = self.runs.get(below).map_or(self.last.index, |run| run.index.previous());
        let index = limit.min(end).max(self.start.index);
        Position { index, term: self.term(index).unwrap_or(self.start.term) }
    }

    pub(in crate::node) fn append(&mut self, entries: Entries) {
        let mut last = self.last;
        for entry in &entries {
            assert!(
                entry.index == last.index.next() && entry.term >= last.term,
                "an entry follows the end of the log in index and term: {} after {last}",
                entry.position()
            );
            if entry.term != last.term || self.runs.is_empty() {
                self.runs.push(entry.position());
            }
            last = entry.position();
        }
        self.last = last;
        self.window_bytes += entries.bytes();
        if !entries.is_empty() {
            self.window.push_back(entries);
        }
    }

    /// Removes all entries after `index`.
    pub(in crate::node) fn truncate_after(&mut self, index: Index) {
        assert!(
            index >= self.start.index && index <= self.last.index,
            "a truncation to {index} lies within the log, {} to {}",
            self.start,
            self.last
        );
        let Some(term) = self.term(index) else { return };
        while self.runs.last().is_some_and(|run| run.index > index) {
            self.runs.pop();
        }
        while let Some(newest) = self.window.back_mut()
            && newest.last().is_some_and(|entry| entry.index > index)
        {
            self.window_bytes -= newest.bytes();
            newest.truncate(newest.partition_point(|entry| entry.index <= index));
            self.window_bytes += newest.bytes();
            self.window.pop_back_if(|batch| batch.is_empty());
        }
        self.last = Position { index, term };
    }

    /// Removes all entries up to `index`, which a snapshot covers.
    pub(in crate::node) fn compact(&mut self, index: Index) {
        let term = self.term(index);
        assert!(
            index >= self.start.index && term.is_some(),
            "only what exists is compacted, not {index} of {} to {}",
            self.start,
            self.last
        );
        let Some(term) = term else { return };
        self.start = Position { index, term };
        let removed_runs = self.runs.partition_point(|run| run.index <= index);
        // If the run that contains `index` continues after it, that run needs a new first position.
        let run_continues = removed_runs > 0
            && index < self.last.index
            && self.runs.get(removed_runs).is_none_or(|next| next.index > index.next());
        self.runs.drain(..removed_runs);
        if run_continues {
            self.runs.insert(0, Position { index: index.next(), term });
        }
        while self.window_first() <= index && self.evict_oldest() {}
    }

    /// Evicts the oldest entry from memory. Returns false if the window is empty.
    fn evict_oldest(&mut self) -> bool {
        let Some(batch) = self.window.front_mut() else { return false };
        self.window_bytes -= batch.first().map_or(0, Entry::bytes);
        batch.skip_first(1);
        self.window.pop_front_if(|batch| batch.is_empty());
        true
    }

    /// Removes all entries. The log continues after `position`.
    pub(in crate::node) fn reset(&mut self, position: Position) {
        *self =
            Self { floor: self.floor, ..Self::restore(position, Vec::new(), position, Vec::new()) };
    }

    /// Returns the entries in `from..=to`, limited to `bytes_max` but including at least the first.
    /// Returns `None` if the first entry is no longer in memory. The result shares the original
    /// batch, and is copied only if it spans several batches.
    pub(in crate::node) fn slice(&self, from: Index, to: Index, bytes_max: u64) -> Option<Entries> {
        if from > to {
            return Some(Entries::default());
        }
        if from < self.window_first() {
            return None;
        }
        let is_before = |batch: &Entries| batch.last().is_none_or(|last| last.index < from);
        let batches = self.window.range(self.window.partition_point(is_before)..);
        let mut left = Some(bytes_max);
        let mut parts = batches.map_while(|batch| {
            let mut part = batch.clone();
            if part.first().is_some_and(|first| first.index < from) {
                part.skip_first(batch.partition_point(|entry| entry.index < from));
            }
            if part.last().is_some_and(|last| last.index > to) {
                part.truncate(part.partition_point(|entry| entry.index <= to));
            }
            if left.is_none_or(|left| left < part.bytes()) {
                let fits = |entry: &&Entry| {
                    left = left.and_then(|left| left.checked_sub(entry.bytes()));
                    left.is_some() || entry.index == from
                };
                part.truncate(part.iter().take_while(fits).count());
            } else {
                left = left.map(|left| left - part.bytes());
            }
            (!part.is_empty()).then_some(part)
        });
        let first = parts.next().unwrap_or_default();
        let second = parts.next();
        let Some(second) = second else { return Some(first) };
        let mut entries = Vec::with_capacity(first.len() + second.len());
        entries.extend_from_slice(&first);
        entries.extend_from_slice(&second);
        parts.for_each(|part| entries.extend_from_slice(&part));
        Some(entries.into())
    }

    /// Evicts the oldest batches while the window exceeds `bytes_max`, but no batch that ends after
    /// `limit`. The entries up to `limit` must be durable, so that they can be read back.
    pub(in crate::node) fn evict(&mut self, bytes_max: u64, limit: Index) {
        let is_evictable =
            |batch: &mut Entries| batch.last().is_none_or(|last| last.index <= limit);
        while self.window_bytes > bytes_max
            && let Some(oldest) = self.window.pop_front_if(is_evictable)
        {
            self.window_bytes -= oldest.bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::types::{EntryKind, Payload};

    /// Returns a log whose entries, starting at index 1, have these terms.
    fn log_of(terms: &[u64]) -> Log {
        let mut log =
            Log::restore(Position::default(), Vec::new(), Position::default(), Vec::new());
        for (offset, &term) in terms.iter().enumerate() {
            let entry = Entry {
                index: Index(offset as u64 + 1),
                term: Term(term),
                kind: EntryKind::Command,
                payload: Payload::new(vec![b'x'; 10]),
            };
            log.append(entry.into());
        }
        log
    }

    #[test]
    fn terms_are_found_after_appends_and_truncations() {
        let mut log = log_of(&[1, 1, 3, 3, 3, 6]);
        log.truncate_after(Index(4));
        let terms: Vec<_> = (0..6).map(|index| log.term(Index(index)).map(|term| term.0)).collect();
        assert_eq!(terms, [Some(0), Some(1), Some(1), Some(3), Some(3), None]);
        assert_eq!(log.check(), Ok(()));
    }

    #[test]
    fn a_hint_skips_every_entry_of_a_later_term() {
        let log = log_of(&[1, 1, 3, 3, 3, 6]);
        let hint = |index, term| log.highest_with_term_at_most(Index(index), Term(term)).index.0;
        assert_eq!(hint(6, 5), 5);
        assert_eq!(hint(6, 2), 2);
        assert_eq!(hint(4, 3), 4);
        assert_eq!(hint(99, 9), 6);
        assert_eq!(hint(6, 0), 0);
    }

    #[test]
    fn eviction_spares_what_is_not_durable_and_a_slice_of_it_asks_for_a_fetch() {
        let mut log = log_of(&[1, 1, 2, 2]);
        log.evict(0, Index(2));
        assert_eq!(log.window_first(), Index(3));
        assert_eq!(log.slice(Index(2), Index(4), 1000), None);
        assert_eq!(log.slice(Index(3), Index(4), 1000).unwrap().len(), 2);
        assert_eq!(log.slice(Index(3), Index(4), 1).unwrap().len(), 1, "at least one");
        assert_eq!(log.term(Index(1)), Some(Term(1)), "terms outlive the entries in memory");
    }

    /// Compares the log after every possible compaction with the uncompacted log.
    #[test]
    fn a_compacted_log_is_the_rest_of_the_log() {
        let terms = [1, 1, 3, 3, 3, 6];
        for to in 0..=terms.len() as u64 {
            let mut log = log_of(&terms);
            log.compact(Index(to));
            assert_eq!(log.check(), Ok(()), "compacted to {to}");
            for index in 0..=terms.len() as u64 + 1 {
                let whole = log_of(&terms).term(Index(index)).filter(|_| index >= to);
                assert_eq!(log.term(Index(index)), whole, "{index}, compacted to {to}");
            }
            assert_eq!(log.last(), log_of(&terms).last());
            assert_eq!(log.window_first(), Index(to + 1));
        }
    }

    #[test]
    fn a_log_that_was_reset_goes_on_behind_the_position() {
        let mut log = log_of(&[1, 1]);
        let position = Position { index: Index(9), term: Term(4) };
        log.reset(position);
        assert_eq!((log.start(), log.last(), log.check()), (position, position, Ok(())));
        assert_eq!(log.term(Index(2)), None);
    }

    #[test]
    fn a_log_from_outside_is_checked() {
        let at = |index, term| Position { index: Index(index), term: Term(term) };
        let good = Log::restore(at(3, 2), vec![at(4, 2), at(6, 5)], at(9, 5), Vec::new());
        assert_eq!(good.check(), Ok(()));
        let cases = [
            Log::restore(at(3, 2), vec![at(5, 2)], at(9, 2), Vec::new()),
            Log::restore(at(3, 2), vec![at(4, 1)], at(9, 1), Vec::new()),
            Log::restore(at(3, 2), vec![at(4, 2), at(6, 5)], at(9, 4), Vec::new()),
            Log::restore(at(3, 2), vec![], at(9, 2), Vec::new()),
            Log::restore(at(3, 2), vec![at(4, 3), at(4, 4)], at(9, 4), Vec::new()),
        ];
        for log in cases {
            assert!(log.check().is_err(), "{log:?}");
        }
    }
}
