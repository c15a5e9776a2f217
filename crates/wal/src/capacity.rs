//! Space: how much the log can take, and how it gets its next segment.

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
use crate::wal::Wal;

/// Kept free of entries while there is no successor, so that votes can be recorded and prefixes
/// dropped on a full disk. In small segments it is a sixteenth.
const CONTROL_RESERVE_BYTES: u64 = 64 * 1024;

/// What a segment of a given size can hold of batches with entries.
fn usable(capacity: u64) -> u64 {
    capacity.saturating_sub(SEGMENT_HEADER_BYTES + LINK_BYTES_MAX + SEAL_RESERVE_BYTES)
}

impl Wal {
    /// The bytes that one more append may take, headers included, and be sure not to be refused.
    ///
    /// An entry takes 18 bytes beside its payload, an append as a whole at most 512 more. On a
    /// full disk this falls towards zero while appends without entries are still taken: what they
    /// need is held in reserve.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes_with(|| self.creatable_bytes())
    }

    /// The bytes that one more append may take and find their place in segments that are made
    /// already: nothing that can fail before a byte is written has to happen first.
    pub fn prepared_bytes(&self) -> u64 {
        self.free_bytes_with(|| 0)
    }

    /// The free bytes, if `to_make` says how many a segment has that does not exist yet.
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
        // While a batch is being written the next one cannot be, so it must not be overfilled.
        let waiting = if self.in_flight.is_some() { staged } else { 0 };
        room.min(self.options.batch_bytes_max.saturating_sub(waiting))
    }

    /// The bytes that are left in the segment in use, for all appends to come.
    pub fn left_in_segment(&self) -> u64 {
        let staged = match self.staged.is_empty(self.last.index) {
            true => 0,
            false => self.staged.bytes_max(self.last.index),
        };
        self.active.left().saturating_sub(staged)
    }

    /// Whether there is a fresh segment, or space for one: a reset begins in one.
    pub fn has_fresh_segment(&self) -> bool {
        self.spare.is_some() || self.creatable_bytes() > 0
    }

    /// Like [`has_fresh_segment`](Wal::has_fresh_segment), but makes a small segment if a normal
    /// one does not fit. The reset must follow, because large entries may not fit in that segment.
    #[doc(hidden)]
    pub fn prepare_reset(&mut self) -> bool {
        let small = (self.options.segment_bytes / 64).next_multiple_of(SEGMENT_BYTES_MIN);
        self.has_fresh_segment()
            || self.poison.is_none()
                && self.disk.room().is_ok_and(|room| room >= small)
                && self.create_spare(0, small).is_ok()
    }

    /// Whether this log goes on in its last segment: the disk had no space for another.
    pub fn is_last_segment(&self) -> bool {
        self.lacks_space && self.spare.is_none()
    }

    /// Has [`take_job`](Wal::take_job) offer the next segment again, without waiting for a commit.
    pub fn retry_segment(&mut self) {
        self.is_creation_paused = false;
    }

    /// Lets the next commit begin a new segment, so that all current entries can be removed from
    /// the disk. Returns the number of that segment, or `None` if it is not ready.
    #[doc(hidden)]
    pub fn seal_segment(&mut self) -> Option<u64> {
        let next = self.spare.as_ref().filter(|_| self.poison.is_none())?.sequence;
        // This also releases the sealed segment if the log has already dropped all its entries.
        (self.staged.prefix, self.staged.seals_segment) = (Some(self.start), true);
        Some(next)
    }

    /// Whether the files of all segments before this one have been removed.
    #[doc(hidden)]
    pub fn has_removed_before(&self, sequence: u64) -> bool {
        self.segments.oldest_sequence() >= Some(sequence)
            && self.garbage.is_empty()
            && Arc::strong_count(&self.removals) == 1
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

    /// Makes sure that a batch of `bytes` has a place, making the successor here if it must be.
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

    /// Sees to it that [`prepared_bytes`](Wal::prepared_bytes) is at least `bytes`, as far as one
    /// segment can provide that: makes the next one here and now if there is none.
    ///
    /// After [`AppendError::Successor`] or [`AppendError::NoSpace`] the log is as before, and the
    /// call may be repeated.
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
        // What nothing needs any more may be just what is missing.
        let remove = self.new_remove(self.garbage.clone());
        remove.run(Pace::AtOnce).map_err(AppendError::Successor)?;
        self.garbage.clear();
        let room = self.free_bytes();
        let (create, _) = self.new_create_segment(capacity);
        match create.run() {
            Ok(spare) => {
                self.take_spare(spare);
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

    /// Ends what a job is making, or takes what it has made. Afterwards nobody is making anything.
    fn cancel_reservation(&mut self) -> Result<(), Failure> {
        let Some(reservation) = self.reserved.take() else { return Ok(()) };
        match reservation.cancel() {
            Cancelled::InTime => Ok(()),
            Cancelled::TooLate(spare) => {
                self.take_spare(spare);
                Ok(())
            }
            Cancelled::Failed(failure) => Err(self.set_poison(failure)),
        }
    }

    fn take_spare(&mut self, spare: PreparedSegment) {
        self.spare = Some(spare);
        self.lacks_space = false;
    }

    fn new_remove(&self, sequences: Vec<u64>) -> RemoveSegments {
        let (lock, turn) = (Arc::clone(&self.lock), Arc::clone(&self.removals));
        RemoveSegments { disk: self.disk.clone(), lock, sequences, turn }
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

    /// Work to be run by the owner, on any thread, at any time, and brought back with
    /// [`finish_job`](Wal::finish_job): making the next segment, removing those that are needed
    /// no more. If it is never run, the log makes its segments itself when it needs them.
    ///
    /// The directory stays locked until the job is run or dropped, also beyond the log's own end.
    pub fn take_job(&mut self) -> Option<Job> {
        if self.poison.is_some() {
            return None;
        }
        // What the log writes to next comes first, unless there is no space for it.
        if let Some(create) = self.take_create_job() {
            return Some(create);
        }
        // One removal at a time: on a slow disk they would gather.
        if self.garbage.is_empty() || Arc::strong_count(&self.removals) > 1 {
            return None;
        }
        let sequences = std::mem::take(&mut self.garbage);
        Some(Job::remove(self.new_remove(sequences)))
    }

    /// Whether [`take_job`](Wal::take_job) may have work to hand out.
    pub(crate) fn has_job(&self) -> bool {
        let is_creating = self.reserved.as_ref().is_some_and(Reservation::is_shared);
        let needs_spare = self.spare.is_none() && !is_creating && !self.is_creation_paused;
        needs_spare || (!self.garbage.is_empty() && Arc::strong_count(&self.removals) == 1)
    }

    fn take_create_job(&mut self) -> Option<Job> {
        if self.reserved.as_ref().is_some_and(Reservation::is_shared) {
            return None;
        }
        // The report of a job may have been dropped; what it has made is there all the same.
        self.cancel_reservation().ok()?;
        if self.spare.is_some() || self.is_creation_paused {
            return None;
        }
        let (create, reservation) = self.new_create_segment(self.options.segment_bytes);
        self.reserved = Some(reservation);
        Some(Job::create(create))
    }

    /// Takes back a job that was run.
    ///
    /// A disk without space is no error here: [`free_bytes`](Wal::free_bytes) tells, and the job is
    /// offered again after the next commit. After [`WalError::Job`] the log itself is unharmed.
    pub fn finish_job(&mut self, done: JobDone) -> Result<(), WalError> {
        let (reservation, result) = match done.outcome {
            JobOutcome::Removed(result) => {
                self.is_creation_paused = false;
                return result.map_err(WalError::Job);
            }
            JobOutcome::Made { reservation, result } => (reservation, result),
        };
        // Of a reservation that was taken back, the log knows already what became of it.
        if !self.reserved.as_ref().is_some_and(|reserved| reserved.is_same(&reservation)) {
            return Ok(());
        }
        self.reserved = None;
        match result {
            Ok(spare) => {
                let next = self.active.sequence.saturating_add(1);
                assert!(spare.sequence == next, "the log went on while its successor was made");
                self.take_spare(spare);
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
