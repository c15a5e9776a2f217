//! Group commit: writes the staged changes as one batch, with one write and one `fdatasync`.
//!
//! A commit has three steps, so that the owner can choose which thread waits for the disk:
//!
//! 1. [`Wal::begin_commit`] encodes the batch and returns a [`Flush`]. If the batch needs a new
//!    segment, the flush first seals the active one, with an additional write and sync.
//! 2. [`Flush::run`] writes and syncs, on any thread. Meanwhile the owner can read, and can stage
//!    changes for the next batch.
//! 3. [`Wal::finish_commit`] advances the durable position and updates the index.
//!
//! [`Wal::commit`] runs all three steps on the calling thread.
//!
//! # Crash safety
//!
//! At most one flush is in flight, and a failed flush poisons the log. With [`Fsync::Always`], all
//! earlier flushes are therefore durable when a flush starts, and the header of its first batch
//! records that. If recovery finds such a header after an invalid batch, that batch was durable, so
//! it is corrupt and not torn.
//!
//! Segments become obsolete only in step 3, when the prefix or reset record that releases them is
//! durable. A crash therefore never leaves a log that needs a removed segment.

use std::sync::{Arc, Mutex, Weak};

use crate::active::Active;
use crate::batch::Before;
use crate::batch_writer::BatchWriter;
use crate::disk::Lock;
use crate::entry::{Entry, Ticket};
use crate::error::{Failure, WalError};
use crate::file_cache::OPEN_FILES_MAX;
use crate::flush::{FlushPlan, FlushStep, InFlight};
use crate::index::Extents;
use crate::options::Fsync;
use crate::record::Row;
use crate::segment::segment_name;
use crate::staged::Staged;
use crate::wal::{Wal, reading_view};

/// The pending disk I/O of a commit. Call [`run`](Flush::run), and pass the result to
/// [`Wal::finish_commit`](crate::Wal::finish_commit).
#[derive(Debug)]
#[must_use = "what is staged becomes durable only by running the flush and finishing the commit"]
pub struct Flush {
    work: FlushPlan,
    writer: Arc<Mutex<BatchWriter>>,
    /// Keeps the directory locked, so that no other owner can recover the log while this flush may
    /// still write to it.
    lock: Arc<Lock>,
}

/// The result of [`Flush::run`], to be passed to [`Wal::finish_commit`].
#[derive(Debug)]
#[must_use = "the log makes no progress until the finished flush is returned to it"]
pub struct FlushDone {
    work: FlushPlan,
    result: Result<(), Failure>,
    /// Identifies the log that began the flush, because every [`Wal`] has its own lock object.
    lock: Weak<Lock>,
}

impl Flush {
    /// Performs the writes and syncs. It stops at the first failure and does not retry.
    pub fn run(self) -> FlushDone {
        let result = self.work.run(&self.writer);
        FlushDone { work: self.work, result, lock: Arc::downgrade(&self.lock) }
    }
}

impl Wal {
    /// Makes all staged changes durable as one batch, with one write and one `fdatasync`. Returns
    /// the ticket up to which all changes are durable.
    ///
    /// If nothing is staged, it makes no system call. A failed write or sync poisons the log and is
    /// not retried. Whether the batch is durable is then unknown until the log is reopened.
    ///
    /// Fails with [`WalError::InFlight`] while a flush is in flight.
    pub fn commit(&mut self) -> Result<Ticket, WalError> {
        self.check_poison()?;
        if self.in_flight.is_some() {
            return Err(WalError::InFlight);
        }
        self.flush().map_err(WalError::Poisoned)?;
        Ok(self.durable_ticket)
    }

    /// Commits on the calling thread. No flush may be in flight.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        match self.begin() {
            Some(flush) => self.finish(flush.run()),
            None => Ok(()),
        }
    }

    /// Encodes the staged changes and returns a flush, which can run on any thread. Returns `None`
    /// if nothing is staged or another flush is in flight.
    pub fn begin_commit(&mut self) -> Result<Option<Flush>, WalError> {
        self.check_poison()?;
        if self.in_flight.is_some() { Ok(None) } else { Ok(self.begin()) }
    }

    /// Completes a commit, and returns the ticket up to which all changes are now durable. If the
    /// flush failed, the log is poisoned.
    ///
    /// Fails with [`WalError::ForeignFlush`], and changes nothing, if the flush belongs to another
    /// log. Accepting it would report this log's batch as durable before it was synced.
    pub fn finish_commit(&mut self, done: FlushDone) -> Result<Ticket, WalError> {
        self.check_poison()?;
        // A log has at most one flush in flight, so a flush with this log's lock is that flush.
        if self.in_flight.is_none() || !Weak::ptr_eq(&done.lock, &Arc::downgrade(&self.lock)) {
            return Err(WalError::ForeignFlush);
        }
        self.finish(done).map_err(WalError::Poisoned)?;
        Ok(self.durable_ticket)
    }

    /// Whether a flush is in flight.
    pub fn is_committing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether the next commit has anything to write.
    #[inline]
    pub fn has_staged(&self) -> bool {
        !self.staged.is_empty(self.last.index)
    }

    fn begin(&mut self) -> Option<Flush> {
        let last = self.last.index;
        if self.staged.is_empty(last) {
            self.durable_ticket = self.ticket;
            return None;
        }
        let mut work = self.empty_plan();
        let fsync = self.options.fsync;
        let first_sequence = self.active.sequence;
        let wants_fresh = self.staged.reset.is_some() || self.staged.seals_segment;
        let needs_fresh = wants_fresh && self.active.unlinked.is_none();
        if needs_fresh || self.staged.bytes_max(last) > self.active.left() {
            self.rotate(&mut work);
        }
        let count = self.staged.count(last);
        let staged = std::mem::replace(&mut self.staged, Staged::nothing_after(last));
        let first_needed = staged.prefix.and_then(|start| self.segments.first_needed(start.index));
        let skipped = self.recent.len().saturating_sub(usize::try_from(count).unwrap_or(0));
        let begin = work.buffer.len();
        let offset = self.active.encode_staged(
            &staged,
            first_needed.unwrap_or(0),
            self.recent.range(skipped..),
            &mut work.buffer,
        );
        work.plan(&mut self.active, begin, fsync);
        self.active.is_closed = false;
        if staged.prefix.is_some() || staged.reset.is_some() {
            self.plan_sync_of_all(&mut work);
        }
        let (ticket, durable) = (self.ticket, self.last);
        self.in_flight =
            Some(InFlight { staged, offset, count, ticket, durable, last, first_sequence });
        Some(Flush { work, writer: Arc::clone(&self.writer), lock: Arc::clone(&self.lock) })
    }

    fn empty_plan(&mut self) -> FlushPlan {
        let mut work = std::mem::take(&mut self.work);
        work.buffer.clear();
        work.steps.clear();
        work.needs_cache = self.published.get().is_some();
        work
    }

    /// Adds syncs of all unsynced segments and of the active one. Even with [`Fsync::UnsafeNever`],
    /// a prefix or reset record and all data before it must be durable before segments are removed.
    /// A close record has the same requirement.
    fn plan_sync_of_all(&mut self, work: &mut FlushPlan) {
        if self.options.fsync == Fsync::Always {
            return;
        }
        for (file, path) in self.unsynced.drain(..) {
            work.steps.push(FlushStep::Sync { file, path });
        }
        work.plan_sync(&self.active);
        self.active.before = Before::Synced;
    }

    /// Seals the active segment and makes the spare segment active.
    ///
    /// The spare is already durable, so recovery can rely on a sealed segment having a successor.
    /// With [`Fsync::Always`], the seal is synced before the successor is written, so the
    /// successor's link proves that the seal was durable.
    fn rotate(&mut self, work: &mut FlushPlan) {
        assert!(self.spare.is_some(), "a batch was staged without a segment to put it into");
        let Some(spare) = self.spare.take() else { return };
        let begin = work.buffer.len();
        self.active.encode_link(&mut work.buffer);
        let seal_offset = self.active.offset_in(&work.buffer, begin);
        let seal = Row::Seal(self.active.log_state.seal());
        self.active.encode_control(&seal, &mut work.buffer, begin);
        work.plan(&mut self.active, begin, self.options.fsync);
        let seal_end = self.active.end;
        if let Some(newest) = self.segments.newest_mut() {
            newest.end = seal_end;
            newest.file = Arc::new(self.disk.file(segment_name(newest.sequence)));
        }
        if self.options.fsync == Fsync::UnsafeNever {
            let (file, path) = (Arc::clone(&self.active.file), Arc::clone(&self.active.path));
            self.unsynced.push((file, path));
            // Each unsynced segment holds a file descriptor, so their number is limited.
            if self.unsynced.len() > OPEN_FILES_MAX {
                let (file, path) = self.unsynced.remove(0);
                work.steps.push(FlushStep::Sync { file, path });
            }
        }
        self.active = Active::unlinked(
            self.log_id,
            spare,
            self.active.log_state.boundary,
            (seal_offset, seal_end),
            self.active.last_crc,
            self.active.before,
        );
        self.segments.push(reading_view(&self.active, Extents::default()));
    }

    fn finish(&mut self, done: FlushDone) -> Result<(), Failure> {
        let FlushDone { work, result, .. } = done;
        self.work = work;
        let in_flight = self.in_flight.take();
        if let Err(failure) = result {
            return Err(self.set_poison(failure));
        }
        let Some(in_flight) = in_flight else { return Ok(()) };
        self.durable = in_flight.durable;
        self.durable_ticket = in_flight.ticket;
        self.is_creation_paused = false;
        self.update_index(&in_flight);
        self.evict(in_flight.last);
        Ok(())
    }

    /// Updates the index with a batch that has been written, queues obsolete segments for removal,
    /// and publishes the result to readers.
    fn update_index(&mut self, in_flight: &InFlight) {
        let InFlight { staged, offset, count, .. } = in_flight;
        let log_state = &self.active.log_state;
        if staged.reset.is_some() {
            self.garbage.extend(self.segments.drop_below(self.active.sequence));
        }
        if let Some(keep) = staged.truncate {
            self.segments.truncate_after(keep.index);
        }
        if let Some(newest) = self.segments.newest_mut() {
            newest.first = log_state.low;
            newest.last = log_state.boundary.last.index;
            newest.end = self.active.end;
            if let Some(extents) = newest.extents.get_mut() {
                extents.push(staged.first, *count, *offset);
            }
        }
        if staged.prefix.is_some() {
            self.garbage.extend(self.segments.drop_below(log_state.boundary.first_sequence));
        }
        self.committed_start = log_state.boundary.start.index;
        self.publish(staged);
    }

    /// Evicts the oldest entries from `recent` until it fits in `cache_bytes`. Entries after index
    /// `written` and staged entries are kept, because they are not in a segment yet.
    fn evict(&mut self, written: u64) {
        let staged = self.staged.first;
        let is_written = |oldest: &&Entry| oldest.index <= written && oldest.index < staged;
        let mut left = self.recent_bytes;
        let mut count = 0;
        for oldest in self.recent.iter().take_while(is_written) {
            if left <= self.options.cache_bytes {
                break;
            }
            left = left.saturating_sub(oldest.memory_bytes());
            count += 1;
        }
        self.recent.drain(..count);
        self.recent_bytes = left;
    }

    /// Commits the staged changes and appends a close record. The record proves that the last batch
    /// was durable, so the next recovery can distinguish its corruption from a torn write.
    ///
    /// Fails with [`WalError::InFlight`] while a flush is in flight.
    pub fn close(mut self) -> Result<(), WalError> {
        let _ = self.commit()?;
        // The record is omitted if the log already ends with one, so that reopening does not grow
        // the log. It is also omitted if it would need a new segment.
        if self.active.is_closed || self.active.left() < 64 {
            return Ok(());
        }
        let mut work = self.empty_plan();
        self.plan_sync_of_all(&mut work);
        self.active.encode_link(&mut work.buffer);
        self.active.encode_control(&Row::Close, &mut work.buffer, 0);
        work.plan(&mut self.active, 0, Fsync::Always);
        work.run(&self.writer).map_err(|failure| self.poisoned(failure))
    }
}
