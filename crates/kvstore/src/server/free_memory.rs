//! Returns freed memory to the operating system after the store has shrunk.
//!
//! glibc keeps freed pages unless they are at the end of its heap. `malloc_trim` returns all of
//! them, but blocks allocations meanwhile, and for gigabytes that would cause an election. So the
//! free memory is first allocated again, in blocks that are never written. The blocks are then
//! freed a few at a time, and each call of `malloc_trim` finds only those.

use std::thread;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::platform::{KEEPS_FREE_MEMORY, release_free_memory};
use super::state::SharedServer;

/// The time between two samples of the store's size.
const INTERVAL: Duration = Duration::from_secs(1);

/// The store has shrunk when it has lost a quarter of its peak, and at least this much.
const SHRUNK_BYTES_MIN: u64 = 16 << 20;

/// Memory is released at these samples after the store has shrunk. The later ones cover memory that
/// a long read or the log cache still held.
const RELEASE_AT_SAMPLES: [u32; 3] = [2, 30, 300];

const BLOCK_BYTES: usize = 256 << 10;

/// One step releases 32 MiB, which takes a few milliseconds.
const BLOCKS_PER_STEP: usize = 128;
const PAUSE_BETWEEN_STEPS: Duration = Duration::from_millis(10);

/// A step that takes more CPU time is spent on small free fragments, which every step visits again.
const STEP_TIME_MAX: Duration = Duration::from_millis(30);

/// Decides when to release memory.
#[derive(Debug, Default)]
struct Schedule {
    /// The largest store since it last shrank.
    peak_bytes: u64,
    /// The settled samples since the store last shrank; `None` if it never has.
    samples: Option<u32>,
}

/// The store at one moment.
#[derive(Clone, Copy, Debug)]
struct Sample {
    bytes: u64,
    /// No compacted changes wait to be freed, and no snapshot keeps an earlier state in memory.
    is_settled: bool,
}

impl Schedule {
    /// Whether to release memory now.
    fn is_due(&mut self, Sample { bytes, is_settled }: Sample) -> bool {
        self.peak_bytes = self.peak_bytes.max(bytes);
        if self.peak_bytes - bytes >= SHRUNK_BYTES_MIN.max(self.peak_bytes / 4) {
            (self.peak_bytes, self.samples) = (bytes, Some(0));
        }
        let Some(samples) = self.samples.as_mut().filter(|_| is_settled) else { return false };
        *samples = samples.saturating_add(1);
        RELEASE_AT_SAMPLES.contains(samples)
    }
}

/// Samples the store's size for as long as the server runs, on the thread of the event loop.
pub(super) async fn run(server: SharedServer) {
    if !KEEPS_FREE_MEMORY {
        return;
    }
    let (mut schedule, mut heap_bytes) = (Schedule::default(), 0);
    loop {
        if let Some(sample) = sample(&server) {
            heap_bytes = sample.bytes.max(heap_bytes);
            if schedule.is_due(sample) {
                // The store's size leaves out the log cache and other buffers.
                release(heap_bytes + heap_bytes / 8 - sample.bytes).await;
            }
        }
        sleep(INTERVAL).await;
    }
}

fn sample(server: &SharedServer) -> Option<Sample> {
    let server = server.borrow();
    let (replica, store) = (server.local.replica()?, server.local.store()?);
    let has_unfreed = store.history_size().is_some_and(|size| size.unfreed > 0);
    let is_settled = !has_unfreed && !replica.is_writing_snapshot();
    Some(Sample { bytes: store.memory_bytes(), is_settled })
}

/// Releases all free memory, of which there is about `free_bytes`.
async fn release(free_bytes: u64) {
    // Each thread has its own heap, so the blocks must be allocated by the thread of the store.
    let mut blocks = Vec::new();
    for _ in 0..free_bytes / BLOCK_BYTES as u64 {
        let mut block = Vec::new();
        if block.try_reserve_exact(BLOCK_BYTES).is_err() {
            break;
        }
        blocks.push(block);
        if blocks.len().is_multiple_of(BLOCKS_PER_STEP) {
            yield_now().await;
        }
    }
    // The event loop may wait for this work, so it must not run on a low-priority helper thread.
    let (sender, done) = oneshot::channel();
    let work = move || {
        release_in_steps(blocks);
        let _ = sender.send(());
    };
    if thread::Builder::new().name("free-memory".to_owned()).spawn(work).is_ok() {
        let _ = done.await;
    }
}

fn release_in_steps(mut blocks: Vec<Vec<u8>>) {
    release_free_memory();
    let mut step_blocks = BLOCKS_PER_STEP;
    while !blocks.is_empty() {
        thread::sleep(PAUSE_BETWEEN_STEPS);
        blocks.truncate(blocks.len().saturating_sub(step_blocks));
        let took = release_free_memory();
        if took > STEP_TIME_MAX {
            step_blocks = step_blocks.saturating_mul(16);
            thread::sleep(4 * took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples at which memory is released, for a store of these sizes in MiB that then rests.
    fn releases(sizes: &[u64], settled_from: usize) -> Vec<usize> {
        let mut schedule = Schedule::default();
        let bytes = |at: usize| sizes[at.min(sizes.len() - 1)] << 20;
        let sample = |at| Sample { bytes: bytes(at), is_settled: at >= settled_from };
        (0..1000).filter(|at| schedule.is_due(sample(*at))).collect()
    }

    #[test]
    fn memory_is_released_after_the_store_has_stopped_shrinking() {
        assert_eq!(releases(&[400, 200, 100, 0], 0), [4, 32, 302]);
        assert_eq!(releases(&[400, 0], 50), [51, 79, 349]);
    }

    #[test]
    fn a_growing_steady_or_small_store_releases_nothing() {
        assert_eq!(releases(&[0, 400, 310, 400, 310], 0), [0; 0]);
        assert_eq!(releases(&[15, 0, 15, 0], 0), [0; 0]);
    }
}
