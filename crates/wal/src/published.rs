//! The state of the log after its last completed commit, published for readers on other threads.
//!
//! Segments are only appended to, so the bytes of a committed entry never change. A reader needs
//! only their location, which it takes from a copy of the segment index. The log updates that copy
//! after each commit. The mutex of the copy is never held during I/O, and a reader that has nothing
//! new to read does not take it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use crate::error::Failure;
use crate::index::{Location, Segment, Segments};
use crate::sync::locked;

/// The value of a [`Replaced`] mark when no entry was replaced.
const NOTHING: u64 = u64::MAX;

/// The value of a [`Replaced`] mark after a reset. No entry has this index.
pub(crate) const RESET: u64 = 0;

/// The lowest index that a commit has replaced since one iterator last looked.
#[derive(Debug)]
pub(crate) struct Replaced(AtomicU64);

impl Replaced {
    /// Returns the mark and clears it.
    pub(crate) fn take(&self) -> Option<u64> {
        self.is_set().then(|| self.0.swap(NOTHING, Ordering::AcqRel))
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire) != NOTHING
    }
}

/// What a log shares with its readers.
///
/// Invariants:
/// - Every field changes only while `view` is locked, so a waiting reader misses no change.
/// - A change is published before the files that it makes unnecessary are removed.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) path: String,
    /// The index before the first entry.
    start: AtomicU64,
    last: AtomicU64,
    is_closed: AtomicBool,
    poison: OnceLock<Failure>,
    view: Mutex<View>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct View {
    segments: Segments,
    /// One mark for each iterator.
    marks: Vec<Weak<Replaced>>,
    /// Whether a reader waits for `changed`. Notifying costs a system call even if none does.
    is_awaited: bool,
}

impl Published {
    pub(crate) fn empty(path: String) -> Published {
        Published {
            path,
            start: AtomicU64::new(0),
            last: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            poison: OnceLock::new(),
            view: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// The state of a log that no longer exists.
    pub(crate) fn closed(path: String) -> Published {
        Published { is_closed: AtomicBool::new(true), ..Published::empty(path) }
    }

    pub(crate) fn start(&self) -> u64 {
        self.start.load(Ordering::Acquire)
    }

    pub(crate) fn last(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    pub(crate) fn poison(&self) -> Option<&Failure> {
        self.poison.get()
    }

    /// Registers a mark that every later truncation and reset lowers.
    pub(crate) fn register(&self) -> Arc<Replaced> {
        let mark = Arc::new(Replaced(AtomicU64::new(NOTHING)));
        let marks = &mut locked(&self.view).marks;
        // Pruning only before the vector grows keeps the cost of registering constant on average.
        if marks.len() == marks.capacity() {
            marks.retain(|mark| mark.strong_count() > 0);
        }
        marks.push(Arc::downgrade(&mark));
        mark
    }

    /// Where entry `index` is stored, or `None` if no segment contains it.
    pub(crate) fn locate(&self, index: u64) -> Option<Location> {
        locked(&self.view).segments.find(index).map(|segment| segment.locate(index))
    }

    /// Calls `update` with the published copy of a segment, unless the segment was removed.
    pub(crate) fn with_segment(&self, sequence: u64, update: impl FnOnce(&Segment)) {
        if let Some(segment) = locked(&self.view).segments.get(sequence) {
            update(segment);
        }
    }

    /// Blocks until an iterator at `index` has an entry or an error to return, or for `timeout`.
    /// It may return earlier.
    pub(crate) fn wait(&self, index: u64, mark: &Replaced, timeout: Duration) {
        let mut view = locked(&self.view);
        let has_ended = self.is_closed() || self.poison().is_some();
        if !has_ended && !mark.is_set() && self.last() < index {
            view.is_awaited = true;
            drop(self.changed.wait_timeout(view, timeout).unwrap_or_else(PoisonError::into_inner));
        }
    }

    fn change(&self, change: impl FnOnce(&mut View)) {
        let mut view = locked(&self.view);
        change(&mut view);
        let is_awaited = std::mem::take(&mut view.is_awaited);
        drop(view);
        if is_awaited {
            self.changed.notify_all();
        }
    }

    /// Publishes the last completed commit, which replaced the entries from `replaced` on.
    pub(crate) fn update(&self, segments: &Segments, start: u64, replaced: Option<u64>) {
        self.change(|view| {
            if let Some(index) = replaced {
                for mark in view.marks.iter().filter_map(Weak::upgrade) {
                    mark.0.fetch_min(index, Ordering::AcqRel);
                }
            }
            view.segments.follow(segments);
            self.start.store(start, Ordering::Release);
            self.last.store(segments.last_index(), Ordering::Release);
        });
    }

    pub(crate) fn set_poison(&self, failure: &Failure) {
        self.change(|_| {
            self.poison.get_or_init(|| failure.clone());
        });
    }

    /// Ends all reading and closes the files, because the directory may get another owner.
    pub(crate) fn close(&self) {
        self.change(|view| {
            self.is_closed.store(true, Ordering::Release);
            view.segments = Segments::default();
        });
    }
}
