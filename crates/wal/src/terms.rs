//! The terms of all entries, run-length encoded because a term usually has many entries.

use std::collections::VecDeque;

use crate::entry::Position;

/// The position of the first entry of each term.
///
/// Invariant: both indexes and terms strictly ascend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TermRuns {
    runs: VecDeque<Position>,
}

impl TermRuns {
    /// Records the next entry, which starts a run only if its term is new. Returns `None` if its
    /// term is lower than that of the last run, or its index is not after the start of that run.
    #[must_use]
    pub(crate) fn push(&mut self, position: Position) -> Option<()> {
        if let Some(newest) = self.runs.back() {
            if position.index <= newest.index || position.term < newest.term {
                return None;
            }
            if position.term == newest.term {
                return Some(());
            }
        }
        self.runs.push_back(position);
        Some(())
    }

    /// Removes the entries after `index`.
    pub(crate) fn truncate_after(&mut self, index: u64) {
        while self.runs.back().is_some_and(|run| run.index > index) {
            self.runs.pop_back();
        }
    }

    /// Removes the entries up to and including `index`. `last` is the last index of the log.
    pub(crate) fn drop_through(&mut self, index: u64, last: u64) {
        if last <= index {
            self.runs.clear();
            return;
        }
        while self.runs.get(1).is_some_and(|second| second.index <= index.saturating_add(1)) {
            self.runs.pop_front();
        }
        if let Some(first) = self.runs.front_mut() {
            first.index = first.index.max(index.saturating_add(1));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.runs.clear();
    }

    /// The term of entry `index`, or `None` if it precedes the first run.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        let after = self.runs.partition_point(|run| run.index <= index);
        self.runs.get(after.checked_sub(1)?).map(|run| run.term)
    }

    /// The position of the first entry of each term, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Position> + '_ {
        self.runs.iter().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.runs.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(terms: &[u64]) -> TermRuns {
        let mut runs = TermRuns::default();
        for (index, term) in (1..).zip(terms) {
            runs.push(Position::new(index, *term)).unwrap();
        }
        runs
    }

    #[test]
    fn every_cut_of_every_small_log_keeps_exactly_the_terms_that_are_left() {
        let logs: [&[u64]; 5] = [&[], &[1], &[1, 1, 1], &[1, 2, 3, 4], &[1, 1, 3, 3, 3, 7, 8, 8]];
        for terms in logs {
            let last = terms.len() as u64;
            for keep in 0..=last {
                for drop in 0..=keep {
                    let mut cut = runs(terms);
                    cut.truncate_after(keep);
                    cut.drop_through(drop, keep);
                    for index in drop + 1..=keep {
                        let expected = terms[index as usize - 1];
                        assert_eq!(cut.term(index), Some(expected), "{terms:?} {drop} {keep}");
                    }
                    assert_eq!(cut.term(drop), None, "{terms:?} {drop} {keep}");
                }
            }
        }
    }
}
