//! Background jobs that preallocate segments and remove obsolete ones, off the write path.
//!
//! # Crash safety
//!
//! A segment is created under a temporary name, allocated, synced and renamed, and then the
//! directory is synced. A crash therefore leaves either a temporary file, which recovery removes,
//! or a complete segment. The log uses the segment only after the directory sync, so committed data
//! is never in a file whose name can be lost.
//!
//! # Cancellation
//!
//! The log never depends on a job being run. If it needs the next segment before the job has
//! finished, it cancels the job's [`Reservation`] and creates the segment itself. The rename and
//! the cancellation both hold the reservation's mutex, so either the job never renames its file, or
//! the log learns the outcome and adopts the segment. The log has one reservation at a time, so two
//! files never compete for a name. If the name exists nevertheless, the rename fails instead of
//! replacing a file that may be in use.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::active::PreparedSegment;
use crate::disk::{Disk, Lock, uninterrupted};
use crate::error::Failure;
use crate::segment::{SegmentHeader, segment_name, temporary_name, write_segment};
use crate::sync::locked;

/// Background work that the owner of a log can run on any thread. Pass the result to
/// [`Wal::finish_job`](crate::Wal::finish_job).
///
/// A job may also be dropped without being run. The log directory stays locked until the job is run
/// or dropped.
#[derive(Debug)]
pub struct Job {
    kind: JobKind,
}

/// The result of [`Job::run`], to be passed to [`Wal::finish_job`](crate::Wal::finish_job).
#[derive(Debug)]
pub struct JobDone {
    pub(crate) outcome: JobOutcome,
}

#[derive(Debug)]
enum JobKind {
    CreateSegment(CreateSegment),
    RemoveSegments(RemoveSegments),
}

#[derive(Debug)]
pub(crate) enum JobOutcome {
    /// The result of a segment creation. It keeps the reservation, so that the log considers the
    /// job in flight until the result is returned or dropped.
    Made {
        reservation: Reservation,
        result: Result<PreparedSegment, CreateSegmentError>,
    },
    Removed(Result<(), Failure>),
}

/// The reason why a segment was not created.
#[derive(Clone, Debug)]
pub(crate) enum CreateSegmentError {
    /// The log cancelled the reservation before the file was renamed.
    Cancelled,
    /// The temporary file could not be written. A retry is safe, because it uses a new file.
    File(Failure),
    /// The rename or the directory sync failed. This poisons the log, because a retried `fsync`
    /// would not prove that the name is durable.
    Name(Failure),
}

impl Job {
    pub(crate) fn create(create: CreateSegment) -> Job {
        Job { kind: JobKind::CreateSegment(create) }
    }

    pub(crate) fn remove(remove: RemoveSegments) -> Job {
        Job { kind: JobKind::RemoveSegments(remove) }
    }

    /// Whether this job creates the next segment. Other jobs remove obsolete segments.
    pub fn makes_segment(&self) -> bool {
        matches!(self.kind, JobKind::CreateSegment(_))
    }

    /// Runs the job. This may take as long as writing a whole segment or removing many segments.
    pub fn run(self) -> JobDone {
        let outcome = match self.kind {
            JobKind::CreateSegment(create) => {
                let reservation = create.reservation.clone();
                JobOutcome::Made { reservation, result: create.run() }
            }
            JobKind::RemoveSegments(remove) => JobOutcome::Removed(remove.run(Pace::Gradual)),
        };
        JobDone { outcome }
    }

    /// Like [`run`](Self::run), but a segment creation fails as if the disk were full.
    #[doc(hidden)]
    pub fn run_without_allocating(self) -> JobDone {
        let JobKind::CreateSegment(create) = self.kind else { return self.run() };
        let (path, error) = (create.disk.path(""), io::ErrorKind::StorageFull.into());
        let result = Err(CreateSegmentError::File(Failure::new("create the segment", path, error)));
        JobDone { outcome: JobOutcome::Made { reservation: create.reservation, result } }
    }
}

/// The state of a [`Reservation`].
#[derive(Debug)]
enum ReservationState {
    Open,
    Cancelled,
    Named(PreparedSegment),
    /// The rename or the directory sync failed, so the name may not be durable.
    Failed(Failure),
}

/// The exclusive right to rename a file to the name of one segment. The log and the job share it.
#[derive(Clone, Debug)]
pub(crate) struct Reservation {
    state: Arc<Mutex<ReservationState>>,
}

impl Reservation {
    pub(crate) fn new() -> Reservation {
        Reservation { state: Arc::new(Mutex::new(ReservationState::Open)) }
    }

    fn state(&self) -> MutexGuard<'_, ReservationState> {
        locked(&self.state)
    }

    /// Cancels the reservation, unless the job has already attempted the rename.
    pub(crate) fn cancel(&self) -> Cancelled {
        let mut state = self.state();
        match &*state {
            ReservationState::Named(spare) => Cancelled::TooLate(spare.clone()),
            ReservationState::Failed(failure) => Cancelled::Failed(failure.clone()),
            ReservationState::Open | ReservationState::Cancelled => {
                *state = ReservationState::Cancelled;
                Cancelled::InTime
            }
        }
    }

    /// Whether a job or its [`JobDone`] still holds a clone of this reservation.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.state) > 1
    }

    /// Whether both are clones of one reservation. Two reservations of the same segment differ.
    pub(crate) fn is_same(&self, other: &Reservation) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }
}

/// The result of [`Reservation::cancel`].
#[derive(Debug)]
pub(crate) enum Cancelled {
    /// The job has not renamed its file and never will.
    InTime,
    /// The job has already created the segment, and its name is durable.
    TooLate(PreparedSegment),
    /// The rename or the directory sync failed, which must not be retried.
    Failed(Failure),
}

/// The creation of one segment: create, allocate, `fsync`, rename, and `fsync` of the directory.
#[derive(Debug)]
pub(crate) struct CreateSegment {
    pub(crate) disk: Arc<dyn Disk>,
    /// Keeps the directory locked, so that no other owner opens the log while this job may still
    /// add a segment.
    pub(crate) lock: Arc<Lock>,
    pub(crate) header: SegmentHeader,
    /// The encoded batches to write after the header, if any.
    pub(crate) first: Vec<u8>,
    /// Makes the temporary name unique, because a cancelled job may still be writing its own file.
    pub(crate) attempt: u64,
    pub(crate) reservation: Reservation,
}

impl CreateSegment {
    /// Creates the segment. The result holds the handle that wrote it, so the file is not reopened
    /// by name.
    pub(crate) fn run(self) -> Result<PreparedSegment, CreateSegmentError> {
        let temporary = temporary_name(self.header.sequence, self.attempt);
        let path = self.disk.path(&temporary);
        let result = self.write(&temporary).map_err(|error| {
            CreateSegmentError::File(Failure::new("create the segment", path, error))
        });
        let result = result.and_then(|spare| self.rename_durably(&temporary, spare));
        if result.is_err() {
            // The removal is best effort, because recovery removes all temporary files.
            let _ = self.disk.remove(&temporary);
        }
        drop(self.lock);
        result
    }

    fn write(&self, temporary: &str) -> io::Result<PreparedSegment> {
        // The check comes first, because an attempt that fills the disk before it fails would make
        // the writes of other programs fail too.
        if self.disk.room()? < self.header.capacity {
            let bytes = self.header.capacity;
            let text = format!("no space for a segment of {bytes} bytes (Options::segment_bytes)");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let file = write_segment(&*self.disk, temporary, &self.header, &self.first)?;
        let SegmentHeader { sequence, capacity, .. } = self.header;
        let path = self.disk.path(&segment_name(sequence));
        Ok(PreparedSegment { sequence, file: file.into(), path: path.into(), capacity })
    }

    fn rename_durably(
        &self,
        temporary: &str,
        spare: PreparedSegment,
    ) -> Result<PreparedSegment, CreateSegmentError> {
        let mut state = self.reservation.state();
        if matches!(*state, ReservationState::Cancelled) {
            return Err(CreateSegmentError::Cancelled);
        }
        let failed = |operation, error| Failure::new(operation, &spare.path, error);
        let named = self
            .disk
            .rename_new(temporary, &segment_name(spare.sequence))
            .map_err(|error| failed("rename the segment", error))
            .and_then(|()| {
                uninterrupted(|| self.disk.sync())
                    .map_err(|error| failed("sync the directory of", error))
            });
        match named {
            Ok(()) => {
                *state = ReservationState::Named(spare.clone());
                Ok(spare)
            }
            Err(failure) => {
                *state = ReservationState::Failed(failure.clone());
                Err(CreateSegmentError::Name(failure))
            }
        }
    }
}

/// The removal of obsolete segments. Recovery tolerates any subset of them, so the order does not
/// matter and the directory is not synced.
#[derive(Debug)]
pub(crate) struct RemoveSegments {
    pub(crate) disk: Arc<dyn Disk>,
    /// Keeps the directory locked, because the next owner may reuse a sequence number and this job
    /// would then remove a live segment.
    pub(crate) lock: Arc<Lock>,
    pub(crate) sequences: Vec<u64>,
    /// A clone of `Wal::removals`, which marks this removal as in flight until it is dropped. A
    /// segment stays in this set until its file is removed.
    pub(crate) pending: Arc<Mutex<BTreeSet<u64>>>,
}

/// How quickly the space of removed segments is freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Frees the space in steps, so that concurrent commits are not delayed.
    Gradual,
    /// Frees the space immediately, because a caller is waiting for it.
    AtOnce,
}

impl RemoveSegments {
    /// Tries to remove every segment, and returns the first failure.
    pub(crate) fn run(self, pace: Pace) -> Result<(), Failure> {
        let mut result = Ok(());
        for sequence in self.sequences {
            let name = segment_name(sequence);
            let removed = match pace {
                Pace::Gradual => self.disk.remove_gradually(&name),
                Pace::AtOnce => self.disk.remove(&name),
            };
            match removed {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    result = result.and(Err(Failure::new("remove", self.disk.path(&name), error)));
                }
                _ => {
                    locked(&self.pending).remove(&sequence);
                }
            }
        }
        drop((self.lock, self.pending));
        result
    }
}
