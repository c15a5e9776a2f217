//! Decides which values stay in memory. The values that were last written have a part of the cache.
//! The others enter it when they are read repeatedly, and leave by the CLOCK algorithm: in the
//! order of their arrival, except that one which was read meanwhile starts over.
//!
//! Each value holds its own cached bytes. A hit therefore takes no shared lock, and a dead value
//! frees its memory at once. Only helper threads lock the queues.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use super::value::StoredValue;
use super::{ValueFiles, locked};

/// Most values are read only just after their write, by watchers, so these get only this part of
/// the cache. A store without frequently read values never uses the rest.
const WRITTEN_DIVISOR: u64 = 4;

/// The cached values, in the order in which they are considered for eviction.
#[derive(Default)]
pub(super) struct Cache {
    /// Each has its size, which counts even after it has died.
    written: VecDeque<(Weak<StoredValue>, u64)>,
    written_bytes: u64,
    read: VecDeque<Weak<StoredValue>>,
}

impl Cache {
    /// Drops the entries of dead values that an eviction may never reach.
    pub(super) fn trim(&mut self) {
        self.read.retain(|value| value.strong_count() > 0);
    }
}

impl ValueFiles {
    /// Adds values that were just written to a file.
    pub(super) fn cache_all(&self, values: impl Iterator<Item = Arc<StoredValue>>) {
        let mut cache = locked(&self.cached);
        for value in values {
            let bytes = value.head().len() as u64 + u64::from(value.length());
            cache.written.push_back((Arc::downgrade(&value), bytes));
            cache.written_bytes += bytes;
        }
        while cache.written_bytes > self.options.cache_bytes / WRITTEN_DIVISOR
            && let Some((oldest, bytes)) = cache.written.pop_front()
        {
            cache.written_bytes -= bytes;
            oldest.upgrade().inspect(|value| value.evict());
        }
        self.evict(&mut cache.read);
    }

    /// Adds a value that was read. A read does not wait for a flush, which has a low priority.
    pub(super) fn admit(&self, value: &Arc<StoredValue>, piece: &Arc<[u8]>) {
        if let Ok(mut cache) = self.cached.try_lock()
            && value.keep(piece)
        {
            cache.read.push_back(Arc::downgrade(value));
            self.evict(&mut cache.read);
        }
    }

    fn evict(&self, queue: &mut VecDeque<Weak<StoredValue>>) {
        // Readers could mark every value again before its next turn.
        for _ in 0..2 * queue.len() {
            if self.counters.cached_bytes.load(Relaxed) <= self.options.cache_bytes {
                return;
            }
            let Some(oldest) = queue.pop_front() else { return };
            match oldest.upgrade() {
                Some(value) if value.take_was_read() => queue.push_back(oldest),
                Some(value) => value.evict(),
                None => {}
            }
        }
    }
}
