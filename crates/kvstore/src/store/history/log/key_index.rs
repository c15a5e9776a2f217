//! Finds the next change of some keys in logarithmic time, however the keys are interleaved. A
//! watcher that resumes therefore pays for its own events, and not for the other changes.
//!
//! ```text
//!   level 1   |              16 chunks              |              16 chunks              |
//!   level 0   | chunk | chunk |    ...      | chunk | chunk | chunk |    ...      | chunk |
//! ```
//!
//! A *span* is an aligned part of the log, and its *run* lists its changes in the order of their
//! keys. A search of a run shows whether a reader can skip the span.
//!
//! Writes do not maintain the runs. The first reader of a chunk sorts it, and each reader of a
//! larger span merges a portion of its run, so no reader does much work at a time. The runs are a
//! cache: they are not replicated, and affect only where a page ends.
//!
//! The chain of a key's versions would find the changes of one key without an index. For a prefix,
//! however, each page would have to visit all of its keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::{Mutex, OnceLock};

use super::{CHUNK_CHANGES, ChangeLog};
use crate::store::Keys;

/// The largest span has about two million changes.
const LEVELS: usize = 4;

/// The number of spans in a span of the next level.
const FANOUT: usize = 16;

/// Runs are searched only at multiples of this number. Reading a shorter gap costs less.
const STRIDE_CHANGES: u64 = 32;

/// The number of entries that one reader merges.
const MERGED_ENTRIES_MAX: usize = 256;

/// The costs of a search, and of a sort or a merge. One step is the time to look at one change.
const SEARCH_STEPS: u64 = 16;
const BUILD_STEPS: u64 = 1024;

/// The runs of the spans that end with one chunk. Copies of a log may diverge, but two that share
/// a chunk also have the same changes before it.
#[derive(Debug, Default)]
pub(super) struct KeyIndex([Run; LEVELS]);

#[derive(Debug, Default)]
struct Run {
    /// Offsets from the start of the span. Above level 0, each key has only one entry.
    entries: OnceLock<Box<[u32]>>,
    merge: Mutex<Option<Box<Merge>>>,
}

/// A run that is not complete.
#[derive(Debug, Default)]
struct Merge {
    entries: Vec<u32>,
    /// How many entries of each smaller run are merged.
    taken: [usize; FANOUT],
}

#[derive(Clone, Copy, Debug)]
struct Span {
    level: usize,
    start: u64,
}

/// Where a reader continues.
#[derive(Clone, Copy, Debug)]
pub(in crate::store::history) struct Skip {
    /// The number of the next change that it must look at.
    pub(in crate::store::history) to: u64,
    /// The work of finding that.
    pub(in crate::store::history) steps: u64,
}

/// A chunk is copied only to be changed, so the copy starts without runs.
impl Clone for KeyIndex {
    fn clone(&self) -> KeyIndex {
        KeyIndex::default()
    }
}

impl Span {
    fn around(number: u64, level: usize) -> Span {
        Span { level, start: number - number % Span { level, start: 0 }.end() }
    }

    fn end(self) -> u64 {
        self.start + CHUNK_CHANGES * (FANOUT as u64).pow(self.level as u32)
    }

    /// The spans of the level below.
    fn parts(self) -> impl Iterator<Item = Span> {
        let first = Span { level: self.level - 1, ..self };
        std::iter::successors(Some(first), |it| Some(Span { start: it.end(), ..*it })).take(FANOUT)
    }
}

impl ChangeLog {
    /// Passes change `number`, and some of the following ones that are not changes of `keys`.
    pub(in crate::store::history) fn skip(&self, number: u64, keys: &Keys) -> Skip {
        let mut steps = 1;
        // Watchers that keep up with the writes must not cause every chunk to be sorted.
        if !number.is_multiple_of(STRIDE_CHANGES) || number + CHUNK_CHANGES > self.end {
            return Skip { to: number + 1, steps };
        }
        let spans = (1..LEVELS).rev().map(|level| Span::around(number, level));
        for span in spans.filter(|span| span.start == number) {
            let Some(run) = self.run(span) else { continue };
            let Some(entries) = run.entries.get() else {
                steps += self.merge(span, run).map_or(0, |()| BUILD_STEPS);
                continue;
            };
            steps += SEARCH_STEPS;
            if self.search(span, entries, keys).is_empty() {
                return Skip { to: span.end(), steps };
            }
        }
        let chunk = Span::around(number, 0);
        let Some(run) = self.run(chunk) else { return Skip { to: number + 1, steps } };
        let entries = run.entries.get_or_init(|| {
            steps += BUILD_STEPS;
            self.sort(chunk)
        });
        let found = self.search(chunk, entries, keys).iter().map(|it| chunk.start + u64::from(*it));
        let to = found.filter(|found| *found > number).min().unwrap_or(chunk.end());
        Skip { to, steps: steps + SEARCH_STEPS }
    }

    /// The run of a span, if the log has all of its changes.
    fn run(&self, span: Span) -> Option<&Run> {
        let (last_chunk, _) = self.locate(span.end() - 1).filter(|_| span.start >= self.start)?;
        self.full.get(last_chunk)?.key_index.0.get(span.level)
    }

    fn key(&self, span: Span, entry: u32) -> &[u8] {
        let change = self.get(span.start + u64::from(entry));
        assert!(change.is_some(), "a run is used only while the log has all of its span");
        change.map_or(&[], |change| change.after.key())
    }

    /// The entries of a run that have one of `keys`.
    fn search<'a>(&self, span: Span, entries: &'a [u32], keys: &Keys) -> &'a [u32] {
        let is_match = |entry: &u32| keys.contains(self.key(span, *entry));
        let first = entries.partition_point(|entry| self.key(span, *entry) < keys.lowest());
        let rest = entries.split_at(first).1;
        match rest.first().is_some_and(is_match) {
            true => rest.split_at(rest.partition_point(is_match)).0,
            false => &[],
        }
    }

    fn sort(&self, chunk: Span) -> Box<[u32]> {
        let entries = 0..CHUNK_CHANGES as u32;
        let mut keyed = Vec::from_iter(entries.map(|entry| (self.key(chunk, entry), entry)));
        keyed.sort_unstable();
        keyed.iter().map(|(_, entry)| *entry).collect()
    }

    /// Merges the next portion of a run. Returns `None` if the runs of its parts are not complete,
    /// or if another thread is merging it.
    fn merge(&self, span: Span, run: &Run) -> Option<()> {
        let parts = span.parts().map(|part| Some((part, self.run(part)?.entries.get()?)));
        let parts: Vec<_> = parts.collect::<Option<_>>()?;
        let mut state = run.merge.try_lock().ok().filter(|_| run.entries.get().is_none())?;
        let Merge { entries, taken } = &mut **state.get_or_insert_default();
        let head = |position: usize, taken: usize| {
            let (part, entries) = parts.get(position)?;
            let entry = (part.start - span.start) as u32 + entries.get(taken)?;
            Some(Reverse((self.key(span, entry), entry, position)))
        };
        let heads = taken.iter().enumerate().filter_map(|(position, it)| head(position, *it));
        let mut heads = BinaryHeap::from_iter(heads);
        for _ in 0..MERGED_ENTRIES_MAX {
            let Some(Reverse((key, entry, position))) = heads.pop() else { break };
            if entries.last().is_none_or(|last| self.key(span, *last) != key) {
                entries.push(entry);
            }
            let taken = taken.get_mut(position)?;
            *taken += 1;
            heads.extend(head(position, *taken));
        }
        if heads.is_empty() {
            let complete = state.take()?.entries;
            run.entries.get_or_init(|| complete.into());
        }
        Some(())
    }
}

#[cfg(test)]
mod tests;
