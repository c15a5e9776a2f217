//! Decides which values stay in memory, with the CLOCK algorithm: values are evicted in the order
//! of their arrival, except that one which was read meanwhile starts over.
//!
//! Each value holds its own cached bytes. A hit therefore takes no shared lock, and a dead value
//! frees its memory at once. Only helper threads lock the queue.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use super::value::StoredValue;
use super::{ValueFiles, locked};

impl ValueFiles {
    /// Adds values that were just written to a file.
    pub(super) fn cache_all(&self, values: impl Iterator<Item = Weak<StoredValue>>) {
        let mut queue = locked(&self.cached);
        queue.extend(values);
        self.evict(&mut queue);
    }

    /// Adds a value that was read. A read does not wait for a flush, which has a low priority.
    pub(super) fn admit(&self, value: &Arc<StoredValue>, piece: &Arc<[u8]>) {
        if let Ok(mut queue) = self.cached.try_lock()
            && value.keep(piece)
        {
            queue.push_back(Arc::downgrade(value));
            self.evict(&mut queue);
        }
    }

    fn evict(&self, queue: &mut VecDeque<Weak<StoredValue>>) {
        // Readers could mark every value again before its next turn.
        for _ in 0..2 * queue.len() {
            if self.counters.cached_bytes.load(Relaxed) <= self.options.cache_bytes {
                return;
            }
            let Some(oldest) = queue.pop_front() else { return };
            if oldest.upgrade().is_some_and(|value| !value.evict()) {
                queue.push_back(oldest);
            }
        }
    }
}
