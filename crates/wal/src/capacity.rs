//! Space accounting: how much the log can accept, and when it creates and removes segments.
//!
//! A batch is staged only if it fits in the active segment or in the spare, both of which are
//! already allocated. A full disk therefore rejects an append at staging, instead of failing its
//! write and poisoning the log.

use std::sync::Arc;

use crate::active::{LINK_BYTES_MAX, PreparedSegment, SEAL_RESERVE_BYTES};
use crate::append::Weight;
use crate::disk::Disk;
use crate::error::{AppendError, Failure, WalError};
use crate::options::SEGMENT_BYTES_MIN;
use crate::preallocate::{
    Cancelled, CreateSegment, CreateSegmentError, Job, JobDone, JobOutcome, Pace, RemoveSegments,
    Reservation,
};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::sync::locked;
use crate::wal::Wal;

/// The space in the active segment that entries cannot use while there is no spare, so that votes
/// can be recorded and prefixes dropped on a full disk. It is limited to a sixteenth of the
/// segment.
const CONTROL_RESERVE_BYTES: u64 = 64 * 1024;

/// How often the pause before the retry of a removal doubles, starting from one call of `take_job`.
const REMOVAL_DOUBLINGS_MAX: u32 = 6;

/// The space for batches in an empty segment of `capacity` bytes.
fn usable(capacity: u64) -> u64 {
    capacity.saturating_sub(SEGMENT_HEADER_BYTES + LINK_BYTES_MAX + SEAL_RESERVE_BYTES)
}

impl Wal {
    /// The size of the largest append, including headers, for which there is currently space. It
    /// counts a segment that does not exist yet if the disk has space for it.
    ///
    /// Each entry takes 18 bytes in addition to its payload, and the append at most 512 more. On a
    /// full disk, this falls to zero while appends without entries are still accepted, because
    /// space is reserved for them.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes_with(|| self.creatable_bytes())
    }

    /// Like [`free_bytes`](Wal::free_bytes), but counts only existing segments. Staging an append
    /// of this size does not depend on creating a segment, which could fail.
    pub fn prepared_bytes(&self) -> u64 {
        self.free_bytes_with(|| 0)
    }

    /// Computes the free bytes. If there is no spare, `to_make` returns the usable size of a
    /// segment that could be created.
    fn free_bytes_with(&self, to_make: impl FnOnce() -> u64) -> u64 {
        if self.poison.is_some() {
            return 0;
        }
        let beyond = self.spare.as_ref().map_or_else(to_make, |spare| usable(spare.capacity));
        let staged = if self.staged.is_empty(self.last.index) {
            0
        } else {
            self.staged.bytes_max(self.last.index)
        };
        let reserve = if self.spare.is_none() { self.control_reserve() } else { 0 };
        let here = self.active.left().saturating_sub(reserve);
        let room = if staged <= here {
            here.saturating_sub(staged).max(beyond)
        } else {
            beyond.saturating_sub(staged)
        };
        // The staged batch cannot be committed during a flush, so the append must fit into it.
        let waiting = if self.in_flight.is_some() { staged } else { 0 };
        room.min(self.options.batch_bytes_max.saturating_sub(waiting))
    }

    /// The space that is left in the active segment after the staged batch.
    pub fn left_in_segment(&self) -> u64 {
        let staged = match self.staged.is_empty(self.last.index) {
            true => 0,
            false => self.staged.bytes_max(self.last.index),
        };
        self.active.left().saturating_sub(staged)
    }

    /// Whether there is a spare segment or disk space to create one. A reset needs an empty
    /// segment.
    pub fn has_fresh_segment(&self) -> bool {
        self.spare.is_some() || self.creatable_bytes() > 0
    }

    /// Like [`has_fresh_segment`](Wal::has_fresh_segment), but creates a small segment if a normal
    /// one does not fit. The caller must then reset the log, because large entries may not fit in
    /// that segment.
    #[doc(hidden)]
    pub fn prepare_reset(&mut self) -> bool {
        let small = (self.options.segment_bytes / 64).next_multiple_of(SEGMENT_BYTES_MIN);
        self.has_fresh_segment()
            || self.poison.is_none()
                && self.disk.room().is_ok_and(|room| room >= small)
                && self.create_spare(0, small).is_ok()
    }

    /// Whether the active segment has no successor because the disk was too full to create one.
    pub fn is_last_segment(&self) -> bool {
        self.lacks_space && self.spare.is_none()
    }

    /// Makes [`take_job`](Wal::take_job) retry a failed segment creation without waiting for a
    /// commit.
    pub fn retry_segment(&mut self) {
        self.is_creation_paused = false;
    }

    /// Makes the next commit start a new segment, so that all current entries can later be removed
    /// from the disk. Returns the sequence number of that segment, or `None` if it is not ready.
    #[doc(hidden)]
    pub fn seal_segment(&mut self) -> Option<u64> {
        let next = self.spare.as_ref().filter(|_| self.poison.is_none())?.sequence;
        // This also releases the sealed segment if the log has already dropped all its entries.
        (self.staged.prefix, self.staged.seals_segment) = (Some(self.start), true);
        Some(next)
    }

    /// Whether all segments before `sequence` are obsolete, and the files of all obsolete segments
    /// have been removed.
    #[doc(hidden)]
    pub fn has_removed_before(&self, sequence: u64) -> bool {
        self.segments.oldest_sequence() >= Some(sequence)
            && self.garbage.is_empty()
            && !self.is_removing()
            && locked(&self.removals).is_empty()
    }

    fn is_removing(&self) -> bool {
        Arc::strong_count(&self.removals) > 1
    }

    fn creatable_bytes(&self) -> u64 {
        match self.disk.room() {
            Ok(room) if room >= self.options.segment_bytes => usable(self.options.segment_bytes),
            _ => 0,
        }
    }

    fn control_reserve(&self) -> u64 {
        CONTROL_RESERVE_BYTES.min(self.active.capacity / 16)
    }

    /// Ensures that a batch of `bytes` fits in the active segment or in the spare. Creates the
    /// spare synchronously if necessary.
    pub(crate) fn ensure_space(
        &mut self,
        bytes: u64,
        weight: Weight,
        is_reset: bool,
    ) -> Result<(), AppendError> {
        let needs_fresh = is_reset && self.active.unlinked.is_none();
        let reserve = match (weight, &self.spare) {
            (Weight::Entries, None) => self.control_reserve(),
            _ => 0,
        };
        if !needs_fresh && bytes.saturating_add(reserve) <= self.active.left() {
            return Ok(());
        }
        if self.spare.is_none() {
            self.create_spare(bytes, self.options.segment_bytes)?;
        }
        let beyond = self.spare.as_ref().map_or(0, |spare| usable(spare.capacity));
        if bytes <= beyond || (!needs_fresh && bytes <= self.active.left()) {
            Ok(())
        } else {
            Err(AppendError::NoSpace { bytes, room: beyond })
        }
    }

    /// Creates the spare segment synchronously if there is none and
    /// [`prepared_bytes`](Wal::prepared_bytes) is less than `bytes`. One segment may still provide
    /// less than `bytes`.
    ///
    /// After [`AppendError::Successor`] or [`AppendError::NoSpace`], the contents of the log are
    /// unchanged and the call may be retried.
    pub fn prepare(&mut self, bytes: u64) -> Result<(), AppendError> {
        if let Some(failure) = &self.poison {
            return Err(AppendError::Poisoned(failure.clone()));
        }
        if self.prepared_bytes() >= bytes || self.spare.is_some() {
            return Ok(());
        }
        self.create_spare(bytes, self.options.segment_bytes)
    }

    fn create_spare(&mut self, bytes: u64, capacity: u64) -> Result<(), AppendError> {
        self.cancel_reservation().map_err(AppendError::Poisoned)?;
        if self.spare.is_some() {
            return Ok(());
        }
        // Obsolete segments are removed first, because the new segment may need their space. A
        // failure must not stop the log, and a later job retries the segments that remain.
        let _ = self.new_remove().run(Pace::AtOnce);
        let room = self.free_bytes();
        let (create, _) = self.new_create_segment(capacity);
        match create.run() {
            Ok(spare) => {
                self.set_spare(spare);
                Ok(())
            }
            Err(CreateSegmentError::File(failure)) if failure.is_no_space() => {
                self.lacks_space = true;
                Err(AppendError::NoSpace { bytes, room })
            }
            Err(CreateSegmentError::Name(failure)) => {
                Err(AppendError::Poisoned(self.set_poison(failure)))
            }
            Err(CreateSegmentError::File(failure)) => Err(AppendError::Successor(failure)),
            Err(CreateSegmentError::Cancelled) => {
                unreachable!("a reservation that nobody shares was cancelled")
            }
        }
    }

    /// Cancels the pending segment creation, or adopts its segment if the job has already renamed
    /// it. Afterwards, no job can add a segment to the directory.
    fn cancel_reservation(&mut self) -> Result<(), Failure> {
        let Some(reservation) = self.reserved.take() else { return Ok(()) };
        match reservation.cancel() {
            Cancelled::InTime => Ok(()),
            Cancelled::TooLate(spare) => {
                self.set_spare(spare);
                Ok(())
            }
            Cancelled::Failed(failure) => Err(self.set_poison(failure)),
        }
    }

    fn set_spare(&mut self, spare: PreparedSegment) {
        self.spare = Some(spare);
        self.lacks_space = false;
    }

    /// The removal of all obsolete segments, except those that a job in flight may be removing.
    fn new_remove(&mut self) -> RemoveSegments {
        let mut sequences = std::mem::take(&mut self.garbage);
        locked(&self.removals).extend(&sequences);
        if !self.is_removing() {
            sequences = locked(&self.removals).iter().copied().collect();
        }
        let (lock, pending) = (Arc::clone(&self.lock), Arc::clone(&self.removals));
        RemoveSegments { disk: self.disk.clone(), lock, sequences, pending }
    }

    fn new_create_segment(&mut self, capacity: u64) -> (CreateSegment, Reservation) {
        self.attempts = self.attempts.saturating_add(1);
        let reservation = Reservation::new();
        let header = SegmentHeader {
            log_id: self.log_id,
            sequence: self.active.sequence.saturating_add(1),
            capacity,
        };
        let create = CreateSegment {
            disk: self.disk.clone(),
            lock: Arc::clone(&self.lock),
            header,
            first: Vec::new(),
            attempt: self.attempts,
            reservation: reservation.clone(),
        };
        (create, reservation)
    }

    /// Returns pending background work: creating the next segment or removing obsolete ones.
    ///
    /// The owner may run the job on any thread and at any time, and passes the result to
    /// [`finish_job`](Wal::finish_job). If jobs are never run, the log creates segments
    /// synchronously when it needs them.
    ///
    /// A removal that failed or was dropped is offered again, after a pause that grows from 1 to 64
    /// calls of this method.
    ///
    /// The directory stays locked until the job is run or dropped, even if the log is dropped
    /// first.
    pub fn take_job(&mut self) -> Option<Job> {
        if self.poison.is_some() {
            return None;
        }
        // Creating the next segment has priority. If that fails for lack of space, creation is
        // paused and the removal runs.
        if let Some(create) = self.take_create_job() {
            return Some(create);
        }
        // Only one removal is in flight at a time, so that jobs do not accumulate on a slow disk.
        if self.is_removing() {
            return None;
        }
        let is_retry = !locked(&self.removals).is_empty();
        if self.garbage.is_empty() && (!is_retry || self.removal_pause > 0) {
            self.removal_pause = self.removal_pause.saturating_sub(1);
            return None;
        }
        self.removal_retries = if is_retry { self.removal_retries.saturating_add(1) } else { 0 };
        self.removal_pause = 1 << self.removal_retries.min(REMOVAL_DOUBLINGS_MAX);
        Some(Job::remove(self.new_remove()))
    }

    /// Whether [`take_job`](Wal::take_job) may return a job. The retry of a removal does not count,
    /// because an idle committer would otherwise repeat a failing one in a busy loop.
    pub(crate) fn has_job(&self) -> bool {
        let is_creating = self.reserved.as_ref().is_some_and(Reservation::is_shared);
        let needs_spare = self.spare.is_none() && !is_creating && !self.is_creation_paused;
        needs_spare || (!self.garbage.is_empty() && !self.is_removing())
    }

    fn take_create_job(&mut self) -> Option<Job> {
        if self.reserved.as_ref().is_some_and(Reservation::is_shared) {
            return None;
        }
        // The job or its `JobDone` may have been dropped. If the job created the segment, the log
        // adopts it here.
        self.cancel_reservation().ok()?;
        if self.spare.is_some() || self.is_creation_paused {
            return None;
        }
        let (create, reservation) = self.new_create_segment(self.options.segment_bytes);
        self.reserved = Some(reservation);
        Some(Job::create(create))
    }

    /// Applies the result of a job.
    ///
    /// A full disk is not an error here: [`free_bytes`](Wal::free_bytes) reflects it, and the job
    /// is offered again after the next commit. The log remains usable after [`WalError::Job`].
    pub fn finish_job(&mut self, done: JobDone) -> Result<(), WalError> {
        let (reservation, result) = match done.outcome {
            JobOutcome::Removed(result) => {
                self.is_creation_paused = false;
                return result.map_err(WalError::Job);
            }
            JobOutcome::Made { reservation, result } => (reservation, result),
        };
        // If the log has cancelled this reservation, it handled the outcome at that time.
        if !self.reserved.as_ref().is_some_and(|reserved| reserved.is_same(&reservation)) {
            return Ok(());
        }
        self.reserved = None;
        match result {
            Ok(spare) => {
                let next = self.active.sequence.saturating_add(1);
                assert!(spare.sequence == next, "the log went on while its successor was made");
                self.set_spare(spare);
                Ok(())
            }
            Err(CreateSegmentError::Cancelled) => Ok(()),
            Err(CreateSegmentError::File(failure)) => {
                self.is_creation_paused = true;
                self.lacks_space = failure.is_no_space();
                if failure.is_no_space() { Ok(()) } else { Err(WalError::Job(failure)) }
            }
            Err(CreateSegmentError::Name(failure)) => Err(self.poisoned(failure)),
        }
    }
}
