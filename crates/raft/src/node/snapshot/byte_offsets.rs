//! An approximate mapping from log indexes to cumulative sizes in bytes. It records only a few
//! indexes, which is enough to find where a log tail of a given size begins.

use std::collections::VecDeque;

use crate::node::types::Index;

/// Invariant: marks ascend in index and in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct ByteOffsets {
    /// The total size of all entries that were ever added.
    total_bytes: u64,
    /// The minimum distance between two marks.
    step_bytes: u64,
    /// Sampled indexes, each with the total size up to and including that entry.
    marks: VecDeque<(Index, u64)>,
}

impl ByteOffsets {
    pub(in crate::node) fn new(step_bytes: u64) -> Self {
        Self { total_bytes: 0, step_bytes, marks: VecDeque::new() }
    }

    pub(in crate::node) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Adds the entry at `index`, whose size is `bytes`.
    pub(in crate::node) fn add(&mut self, index: Index, bytes: u64) {
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        let due = |last: &(Index, u64)| self.total_bytes - last.1 >= self.step_bytes;
        if self.marks.back().is_none_or(due) {
            self.marks.push_back((index, self.total_bytes));
        }
    }

    /// Adds a batch of entries in one step if none of them would get a mark. Otherwise adds nothing
    /// and returns false.
    pub(in crate::node) fn add_unmarked(&mut self, bytes: u64) -> bool {
        let total_bytes = self.total_bytes.saturating_add(bytes);
        let is_unmarked =
            self.marks.back().is_some_and(|last| total_bytes - last.1 < self.step_bytes);
        if is_unmarked {
            self.total_bytes = total_bytes;
        }
        is_unmarked
    }

    /// The highest marked index that lies at least `bytes` before the offset `until_bytes`.
    pub(in crate::node) fn index_before(&self, until_bytes: u64, bytes: u64) -> Option<Index> {
        let limit = until_bytes.checked_sub(bytes)?;
        let below = self.marks.partition_point(|(_, total)| *total <= limit);
        self.marks.get(below.checked_sub(1)?).map(|(index, _)| *index)
    }

    /// Drops the marks below `index`.
    pub(in crate::node) fn forget(&mut self, index: Index) {
        while self.marks.front().is_some_and(|(mark, _)| *mark < index) {
            self.marks.pop_front();
        }
    }

    /// Drops all marks, after a snapshot was installed. The total is kept.
    pub(in crate::node) fn clear(&mut self) {
        self.marks.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the result with an exact computation, for every step, tail size and end offset.
    #[test]
    fn a_tail_has_at_least_its_bytes_and_little_more() {
        for step in 0..6 {
            let mut offsets = ByteOffsets::new(step);
            let mut totals = vec![0];
            for index in 1..=20_u64 {
                let bytes = 1 + index * 7 % 5;
                offsets.add(Index(index), bytes);
                totals.push(offsets.total_bytes());
            }
            for until in 0..=offsets.total_bytes() {
                for tail in 0..=until {
                    let fits = |index: &usize| totals[*index] + tail <= until;
                    let exact = (1..=20).filter(fits).max().map_or(0, |index| index as u64);
                    let found = offsets.index_before(until, tail).map_or(0, |index| index.0);
                    assert!(found <= exact, "step {step}: too little is kept");
                    let at = |index: u64| totals[index as usize];
                    assert!(at(exact) - at(found) < step + 6, "step {step}: {found} for {exact}");
                }
            }
        }
    }

    #[test]
    fn what_is_forgotten_is_not_found() {
        let mut offsets = ByteOffsets::new(0);
        (1..=5).for_each(|index| offsets.add(Index(index), 10));
        offsets.forget(Index(3));
        assert_eq!(offsets.index_before(50, 30), None);
        assert_eq!(offsets.index_before(50, 20), Some(Index(3)));
    }
}
