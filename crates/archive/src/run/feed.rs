//! Reads the cluster's committed entries, and groups them into batches for segments.

use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kvstore::wire::feed::{Changes, FeedEntry, FeedPage};

use super::source::Source;
use crate::error::Error;
use crate::layout::ChainEnd;
use crate::time::now_ms;

/// A server's cache has its newest entries, so a busy cluster is polled often enough to read them
/// from there. The pause doubles while the pages are small.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(10);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(320);
const SMALL_PAGE_BYTES: usize = 256 << 10;

/// A batch ends at this size. Together with the length of the queue, this bounds the memory while
/// the storage is unavailable.
const BATCH_BYTES: usize = 8 << 20;
const QUEUED_BATCHES_MAX: usize = 24;

/// If the cluster's clock is behind the archive by no more than this, times wait for it.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// The entries of one segment.
pub(super) struct Batch {
    pub(super) changes: Changes,
    pub(super) end: ChainEnd,
    /// When the cluster last had no later entry, on this machine's clock; 0 if that is unknown.
    pub(super) current_ms: u64,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FeedEnd {
    Stopped,
    /// No server has the next entry any more.
    Gap,
    /// The times in a chain must not decrease, so a new one is needed.
    ClockWentBack,
}

/// Starts to read after `end`. There is a batch for each interval, even if it is empty.
pub(super) fn spawn(
    source: Source,
    end: ChainEnd,
    interval: Duration,
) -> (Receiver<Batch>, JoinHandle<Result<FeedEnd, Error>>) {
    let (queue, batches) = sync_channel(QUEUED_BATCHES_MAX);
    let reader = thread::spawn(move || {
        let mut reader = Reader { queue, batch: Batch::after(end), due: Instant::now(), interval };
        let ended = reader.read(&source);
        reader.send();
        ended
    });
    (batches, reader)
}

struct Reader {
    queue: SyncSender<Batch>,
    batch: Batch,
    due: Instant,
    interval: Duration,
}

impl Reader {
    fn read(&mut self, source: &Source) -> Result<FeedEnd, Error> {
        let mut pause = POLL_PAUSE_MIN;
        loop {
            let (end, is_last) = (self.batch.end, source.is_stopping());
            let page = match source.page(end.index) {
                Ok(page) => Some(page),
                Err(_) => {
                    // What was read must not wait for the cluster to return.
                    self.send();
                    source.retry(|| source.page(end.index))?
                }
            };
            let Some(page) = page else { return Ok(FeedEnd::Stopped) };
            // Servers that return to an older copy of their data may reuse a term.
            let is_same = page.after_checksum.zip(end.checksum).is_none_or(|it| it.0 == it.1);
            match page.after_term {
                Some(term) if term == end.term && is_same => {}
                None if page.present.index >= end.index => return Ok(FeedEnd::Gap),
                _ => return Err(Error::Diverged),
            }
            if page.present.time_ms.saturating_add(CLOCK_SKEW_MS_MAX) < end.until_ms {
                return Ok(FeedEnd::ClockWentBack);
            }
            let (present, before) = (page.present.index, self.batch.bytes);
            self.batch.add(page);
            let is_small = self.batch.bytes - before < SMALL_PAGE_BYTES;
            pause = (if is_small { 2 * pause } else { pause / 2 })
                .clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX);
            let is_current = self.batch.end.index == present;
            if is_last && is_current {
                return Ok(FeedEnd::Stopped);
            }
            if self.batch.bytes >= BATCH_BYTES {
                self.send();
            } else if Instant::now() >= self.due {
                self.try_send();
            }
            if is_current {
                thread::sleep(pause.min(self.interval));
            }
        }
    }

    fn take(&mut self) -> Batch {
        self.due = Instant::now() + self.interval;
        let next = Batch::after(self.batch.end);
        std::mem::replace(&mut self.batch, next)
    }

    /// Waits for room in the queue. If the writer has failed, the process is about to exit.
    fn send(&mut self) {
        let batch = self.take();
        let _ = self.queue.send(batch);
    }

    /// If the queue is full, the batch keeps growing.
    fn try_send(&mut self) {
        let batch = self.take();
        if let Err(TrySendError::Full(batch)) = self.queue.try_send(batch) {
            self.batch = batch;
        }
    }
}

impl Batch {
    fn after(end: ChainEnd) -> Batch {
        Batch { changes: Changes::default(), end, current_ms: 0, bytes: 0 }
    }

    /// Appends the batches that are waiting, so that a slow storage needs fewer requests.
    pub(super) fn merge_queued(&mut self, queue: &Receiver<Batch>) {
        while self.bytes < BATCH_BYTES
            && let Ok(mut next) = queue.try_recv()
        {
            self.changes.entries.append(&mut next.changes.entries);
            self.changes.moments.append(&mut next.changes.moments);
            (self.end, self.bytes) = (next.end, self.bytes + next.bytes);
            self.current_ms = self.current_ms.max(next.current_ms);
        }
    }

    fn add(&mut self, FeedPage { present, changes, .. }: FeedPage) {
        let end = &mut self.end;
        end.checksum = changes.entries.last().map(FeedEntry::checksum).or(end.checksum);
        for entry in changes.entries {
            (end.index, end.term) = (end.index + 1, entry.term);
            self.bytes += size_of::<FeedEntry>() + entry.payload.len();
            self.changes.entries.push(entry);
        }
        for mut moment in changes.moments {
            // The clocks of servers differ, but times must not decrease.
            moment.time_ms = moment.time_ms.max(end.until_ms);
            (end.latest, end.until_ms) = (moment, moment.time_ms);
            self.bytes += size_of_val(&moment);
            self.changes.moments.push(moment);
        }
        if end.latest.index == present.index {
            end.until_ms = end.until_ms.max(present.time_ms);
            self.current_ms = now_ms();
        }
    }
}
