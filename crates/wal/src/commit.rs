//! Committing: what is staged becomes one batch, one write, one fdatasync.
//!
//! The work is split so that the owner chooses where the disk is waited for. `begin_commit`
//! encodes and hands out a [`Flush`], which can be run on any thread; `finish_commit` takes it
//! back. In between the owner stages and reads as always, and what it stages goes into the next
//! batch. `commit` does all three in place. One flush is out at a time, so everything before a
//! batch is durable when the batch is written, and its header may say so.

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

/// Bytes on their way to the disk: run it, and bring it back with
/// [`Wal::finish_commit`](crate::Wal::finish_commit).
#[derive(Debug)]
#[must_use = "what is staged becomes durable only by running the flush and finishing the commit"]
pub struct Flush {
    work: FlushPlan,
    writer: Arc<Mutex<BatchWriter>>,
    /// Nobody may open the log, and read where it ends, while something may still be written.
    lock: Arc<Lock>,
}

/// A flush that was run.
#[derive(Debug)]
#[must_use = "the log makes no progress until the finished flush is returned to it"]
pub struct FlushDone {
    work: FlushPlan,
    result: Result<(), Failure>,
    /// Tells whose flush it was: every log that is created or opened has a lock of its own.
    lock: Weak<Lock>,
}

impl Flush {
    /// Writes and syncs. It stops at the first failure: nothing is retried.
    pub fn run(self) -> FlushDone {
        let result = self.work.run(&self.writer);
        FlushDone { work: self.work, result, lock: Arc::downgrade(&self.lock) }
    }
}

impl Wal {
    /// Makes everything staged durable, as one batch, with one write and one fdatasync.
    ///
    /// With nothing staged it makes no system call. After a failure the log is poisoned: nothing
    /// is retried, and whether the batch is durable is not known before the log is opened again.
    /// Fails with [`WalError::InFlight`] while a flush is out.
    pub fn commit(&mut self) -> Result<Ticket, WalError> {
        self.check_poison()?;
        if self.in_flight.is_some() {
            return Err(WalError::InFlight);
        }
        self.flush().map_err(WalError::Poisoned)?;
        Ok(self.durable_ticket)
    }

    /// Commits in place.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        match self.begin() {
            Some(flush) => self.finish(flush.run()),
            None => Ok(()),
        }
    }

    /// Encodes everything staged for a flush that is run elsewhere. `None` if nothing is staged,
    /// or while another flush is out.
    pub fn begin_commit(&mut self) -> Result<Option<Flush>, WalError> {
        self.check_poison()?;
        if self.in_flight.is_some() { Ok(None) } else { Ok(self.begin()) }
    }

    /// Takes a flush back, and returns the ticket up to which everything is durable now. If it
    /// failed, the log is poisoned.
    ///
    /// Fails with [`WalError::ForeignFlush`], and changes nothing, if the flush is another log's:
    /// that its bytes are durable says nothing about those that are on their way here.
    pub fn finish_commit(&mut self, done: FlushDone) -> Result<Ticket, WalError> {
        self.check_poison()?;
        // A log hands out one flush at a time, so one of its own is the one that is out.
        if self.in_flight.is_none() || !Weak::ptr_eq(&done.lock, &Arc::downgrade(&self.lock)) {
            return Err(WalError::ForeignFlush);
        }
        self.finish(done).map_err(WalError::Poisoned)?;
        Ok(self.durable_ticket)
    }

    /// Whether a flush is out.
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

    /// Before files may be removed, what makes them dispensable must be durable, whatever the
    /// options say.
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

    /// Seals the segment in use and goes on in its successor.
    ///
    /// The seal is durable before anything is written behind it: it promises that there is a
    /// successor, and the successor's link promises that the seal is there.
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
            // Each of them is an open file.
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
        self.note_written(&in_flight);
        self.evict(in_flight.last);
        Ok(())
    }

    /// Brings what readers see up to what was written.
    fn note_written(&mut self, in_flight: &InFlight) {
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

    /// Lets go of the oldest recent entries beyond what the options grant; those above `written`
    /// are in no segment yet.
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

    /// Commits what is staged and ends the log with a record that says that nothing was in
    /// flight, so that the next opening can tell a damaged end from a torn one.
    ///
    /// Fails with [`WalError::InFlight`] while a flush is out.
    pub fn close(mut self) -> Result<(), WalError> {
        let _ = self.commit()?;
        // A log that was just opened and closed again shall not grow, and a full segment is not
        // worth a new one for this.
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
