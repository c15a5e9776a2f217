//! Returns freed memory to the operating system after the store has shrunk.
//!
//! glibc keeps freed pages unless they are at the end of its heap. Releasing them blocks
//! allocations on other threads, so it happens only after a large decrease in the store's size.

use std::thread;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;

use super::platform;
use super::state::SharedServer;

/// The time between two samples of the store's size.
const INTERVAL: Duration = Duration::from_millis(250);

/// The store has shrunk when it has lost a quarter of its peak, and at least this much.
const SHRUNK_BYTES_MIN: u64 = 16 << 20;

/// The time to release memory grows with its size, so a larger decrease is released in steps.
const STEP_BYTES: u64 = 512 << 20;

/// Memory is released at these samples after the store has shrunk: after 1 s, 15 s, 1 min and
/// 5 min. The later times cover memory that a long read or the log cache still held.
const RELEASE_AT_SAMPLES: [u32; 4] = [4, 60, 240, 1200];

/// Decides when to release memory.
#[derive(Debug, Default)]
struct Schedule {
    /// The largest store since it last shrank.
    peak_bytes: u64,
    /// What the store has lost since the last release.
    unreleased_bytes: u64,
    /// The samples since the store last shrank; `None` if it never has.
    samples: Option<u32>,
}

impl Schedule {
    /// Takes one sample, and returns whether to release memory now.
    fn is_due(&mut self, store_bytes: u64) -> bool {
        self.peak_bytes = self.peak_bytes.max(store_bytes);
        let lost_bytes = self.peak_bytes - store_bytes;
        self.samples = self.samples.map(|samples| samples.saturating_add(1));
        if lost_bytes >= (self.peak_bytes / 4).clamp(SHRUNK_BYTES_MIN, STEP_BYTES) {
            (self.peak_bytes, self.samples) = (store_bytes, Some(0));
            self.unreleased_bytes += lost_bytes;
        }
        let is_due = self.unreleased_bytes >= STEP_BYTES
            || self.samples.is_some_and(|samples| RELEASE_AT_SAMPLES.contains(&samples));
        if is_due {
            self.unreleased_bytes = 0;
        }
        is_due
    }
}

/// Samples the store's size for as long as the server runs.
pub(super) async fn run(server: SharedServer) {
    let mut schedule = Schedule::default();
    loop {
        // A snapshot that is being written keeps the earlier state in memory.
        let store_bytes = server.borrow().replica().and_then(|replica| {
            let machine = replica.machine().filter(|_| !replica.is_writing_snapshot())?;
            Some(machine.store().memory_bytes())
        });
        if store_bytes.is_some_and(|bytes| schedule.is_due(bytes)) {
            release().await;
        }
        sleep(INTERVAL).await;
    }
}

/// Uses a new thread, because the event loop may wait for the allocator's lock, and the runtime's
/// helper threads have a low priority.
async fn release() {
    let (sender, done) = oneshot::channel();
    let work = move || {
        platform::release_free_memory();
        let _ = sender.send(());
    };
    if thread::Builder::new().name("free-memory".to_owned()).spawn(work).is_ok() {
        let _ = done.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples at which memory is released, for a store of these sizes in MiB that then rests.
    fn releases(sizes: &[u64]) -> Vec<usize> {
        let mut schedule = Schedule::default();
        let size = |sample: usize| sizes[sample.min(sizes.len() - 1)] << 20;
        (0..2000).filter(|sample| schedule.is_due(size(*sample))).collect()
    }

    #[test]
    fn memory_is_released_after_the_store_has_stopped_shrinking() {
        assert_eq!(releases(&[400, 200, 100, 0]), [7, 63, 243, 1203]);
    }

    #[test]
    fn a_large_decrease_is_released_in_steps() {
        assert_eq!(releases(&[8000, 7700, 7400, 7100, 6800]), [2, 4, 8, 64, 244, 1204]);
    }

    #[test]
    fn a_growing_steady_or_small_store_releases_nothing() {
        assert_eq!(releases(&[0, 400, 310, 400, 310]), [0; 0]);
        assert_eq!(releases(&[15, 0, 15, 0]), [0; 0]);
    }
}
