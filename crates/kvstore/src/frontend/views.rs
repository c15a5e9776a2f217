//! Releases views that were held while commands were applied.

use std::time::Duration;

use tokio::task::spawn_blocking;

/// A view that was held for less is dropped in place, because a thread would cost more.
const BRIEF: Duration = Duration::from_millis(2);

/// Drops a view. After a large delete or compaction, the last view of the old state frees all of
/// it, which would delay heartbeats on the thread of the event loop.
pub(super) fn release(view: impl Send + 'static, held_for: Duration) {
    if held_for >= BRIEF {
        spawn_blocking(move || drop(view));
    }
}
