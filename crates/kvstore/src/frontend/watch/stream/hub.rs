//! What the streams of one worker share with the task that serves them.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

use super::registry::Registry;
use crate::metrics::WatchMetrics;
use crate::store::View;

#[derive(Debug, Default)]
pub(in crate::frontend) struct StreamHub {
    registry: Mutex<Registry>,
    pub(super) has_work: Notify,
}

impl StreamHub {
    /// Offers the store as it was just before a compaction. The hub may not have seen the latest
    /// revisions that the compaction removes.
    pub(in crate::frontend) fn before_compaction(&self, view: &Arc<View>) {
        self.update(|registry| registry.keep_earlier_view(view));
    }

    /// Adds the streams of this worker to `total`.
    pub(in crate::frontend) fn measure(&self, total: &mut WatchMetrics) {
        self.update(|registry| registry.measure(total));
    }

    /// Changes the registry, and wakes the hub if that gives it work.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        let mut registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        let had_work = registry.has_work();
        let result = change(&mut registry);
        if !had_work && registry.has_work() {
            self.has_work.notify_waiters();
        }
        result
    }
}
