//! All changes of keys, in the order in which they were made. They lie in shared chunks, and the
//! list of full chunks is shared too. So the first write after a clone copies only the last chunk.

mod key_index;

use self::key_index::KeyIndex;
use crate::store::record::Record;
use crate::store::reply::Revision;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Changes in a chunk.
const CHUNK_CHANGES: u64 = 512;

/// What a record takes in memory beside key and value: counts, numbers, and the allocator's share.
const RECORD_OVERHEAD_BYTES: u64 = 72;

/// What a change counts for in addition to its records. All members must agree on it.
const CHANGE_BYTES: u64 = 48;

/// What a key takes in the nodes of a tree.
const TREE_BYTES: u64 = 48;

/// What a current key takes in memory in addition to its key and value.
pub(in crate::store) const KEY_OVERHEAD_BYTES: u64 = RECORD_OVERHEAD_BYTES + TREE_BYTES;

/// What a delete adds to the history in addition to keys and the value.
pub(super) const DELETE_OVERHEAD_BYTES: u64 = CHANGE_BYTES + 2 * RECORD_OVERHEAD_BYTES + TREE_BYTES;

/// One write or delete of one key. Changes are numbered from 1; 0 stands for none.
#[derive(Clone, Debug)]
pub(in crate::store) struct Change {
    /// The key afterwards: a tombstone if it was deleted.
    pub(in crate::store) after: Record,
    /// The key before, or its tombstone.
    pub(in crate::store) before: Option<Record>,
    /// The latest change of the same key in an earlier chunk. With it a read of the past takes one
    /// step for each chunk, however often the key was written.
    pub(super) skip_to: u64,
    /// What all changes before this one have taken in memory.
    pub(super) bytes_before: u64,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    changes: VecDeque<Change>,
    key_index: KeyIndex,
}

/// Invariant: the changes `start..end` are there, change `n` in chunk `n / CHUNK_CHANGES`, counted
/// from the chunk of `start`. `open` is the chunk of `end`, and no chunk in `full` is empty.
#[derive(Clone, Debug)]
pub(super) struct ChangeLog {
    full: Arc<VecDeque<Arc<Chunk>>>,
    open: Arc<Chunk>,
    start: u64,
    end: u64,
    /// What all changes have taken in memory, removed ones too.
    total_bytes: u64,
    /// The length of the stored values that the changes `start..end` have replaced.
    stored_bytes: u64,
}

impl Change {
    pub(in crate::store) fn revision(&self) -> Revision {
        self.after.state().mod_revision
    }

    /// Whether it has a value that no read of its own revision or a later one can see.
    pub(super) fn replaces_earlier_revision(&self) -> bool {
        let replaced = self.before.as_ref().and_then(Record::live);
        replaced.is_some_and(|before| before.state().mod_revision < self.revision())
    }

    fn stored_bytes(&self) -> u64 {
        self.before.as_ref().map_or(0, Record::stored_bytes)
    }

    /// The memory that is freed when the change is compacted.
    fn bytes(&self) -> u64 {
        let replaced = self.before.as_ref().filter(|before| !before.is_tombstone());
        let replaced = replaced.map_or(0, |before| RECORD_OVERHEAD_BYTES + before.live_bytes());
        let tombstone = match self.after.is_tombstone() {
            true => RECORD_OVERHEAD_BYTES + TREE_BYTES + self.after.live_bytes(),
            false => 0,
        };
        CHANGE_BYTES + replaced + tombstone
    }
}

impl ChangeLog {
    /// An empty log whose first change gets this number.
    pub(super) fn starting_at(start: u64) -> ChangeLog {
        let (full, open) = Default::default();
        ChangeLog { full, open, start, end: start, total_bytes: 0, stored_bytes: 0 }
    }

    /// The number of the oldest change.
    pub(super) fn start(&self) -> u64 {
        self.start
    }

    /// The number of the next change.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    pub(super) fn get(&self, number: u64) -> Option<&Change> {
        let (chunk, place) = self.locate(number)?;
        let chunk = if chunk == self.full.len() { &self.open } else { self.full.get(chunk)? };
        chunk.changes.get(place)
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut Change> {
        let (chunk, place) = self.locate(number)?;
        let chunk = match chunk == self.full.len() {
            true => &mut self.open,
            false => Arc::make_mut(&mut self.full).get_mut(chunk)?,
        };
        Arc::make_mut(chunk).changes.get_mut(place)
    }

    /// The position of a change's chunk, and its position in that chunk.
    #[inline]
    fn locate(&self, number: u64) -> Option<(usize, usize)> {
        let from_start = number.checked_sub(self.start)?;
        let chunk = number / CHUNK_CHANGES - self.start / CHUNK_CHANGES;
        let place = if chunk == 0 { from_start } else { number % CHUNK_CHANGES };
        Some((chunk as usize, place as usize))
    }

    /// What the changes before this one, or all, have taken in memory.
    pub(super) fn bytes_before(&self, number: u64) -> u64 {
        self.get(number).map_or(self.total_bytes, |change| change.bytes_before)
    }

    /// Appends a change, and returns the memory that it takes.
    pub(super) fn push(&mut self, after: Record, before: Option<Record>) -> u64 {
        assert_eq!(after.change(), self.end, "a record must name the change that wrote it");
        let previous = before.as_ref().map_or(0, Record::change);
        let skip_to = match previous / CHUNK_CHANGES == self.end / CHUNK_CHANGES {
            true => self.get(previous).map_or(0, |change| change.skip_to),
            false => previous,
        };
        let change = Change { after, before, skip_to, bytes_before: self.total_bytes };
        let bytes = change.bytes();
        self.total_bytes += bytes;
        self.stored_bytes += change.stored_bytes();
        let used = self.end % CHUNK_CHANGES;
        let chunk = &mut Arc::make_mut(&mut self.open).changes;
        // A new chunk has no spare capacity, and neither has the copy of a shared one.
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact((CHUNK_CHANGES - used) as usize);
        }
        chunk.push_back(change);
        self.end += 1;
        if self.end.is_multiple_of(CHUNK_CHANGES) {
            Arc::make_mut(&mut self.full).push_back(std::mem::take(&mut self.open));
        }
        bytes
    }

    /// Drops the earlier versions that these changes have replaced. They must be the oldest ones
    /// that are kept, because the size of the changes before them seems to grow by as much.
    pub(super) fn drop_replaced(&mut self, numbers: Range<u64>) {
        let mut bytes_before = self.bytes_before(numbers.end);
        for number in numbers.rev() {
            let Some(change) = self.get_mut(number) else { continue };
            let dropped =
                change.replaces_earlier_revision().then(|| change.before.take()).flatten();
            bytes_before -= change.bytes();
            change.bytes_before = bytes_before;
            self.stored_bytes -= dropped.as_ref().map_or(0, Record::stored_bytes);
        }
    }

    /// Removes the changes below `number`, and shows each to `removed`.
    pub(super) fn remove_below(&mut self, number: u64, mut removed: impl FnMut(&Change)) {
        while self.start < number.min(self.end) {
            let full = Arc::make_mut(&mut self.full);
            let is_open = full.is_empty();
            let chunk = full.front_mut().unwrap_or(&mut self.open);
            let count = chunk.changes.len().min((number - self.start) as usize);
            for change in chunk.changes.iter().take(count) {
                self.stored_bytes -= change.stored_bytes();
                removed(change);
            }
            match count == chunk.changes.len() && !is_open {
                true => drop(full.pop_front()),
                false => drop(Arc::make_mut(chunk).changes.drain(..count)),
            }
            self.start += count as u64;
        }
    }

    /// The number of the first change of which `is_before` is false; it must be so of all later
    /// ones.
    pub(super) fn partition_point(&self, is_before: impl Fn(&Change) -> bool) -> u64 {
        let (mut low, mut high) = (self.start, self.end);
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle).is_some_and(&is_before) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }
}
