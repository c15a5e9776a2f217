//! Makes segments ahead of use and removes those that are needed no more: work that takes long and
//! that nobody has to wait for, handed out as jobs.
//!
//! The log never depends on a job being run. If it needs its successor before the job has made it,
//! it takes the reservation away from the job and makes the segment itself. A reservation names one
//! file at most; the log has one reservation at a time, and gives it up only when it has cancelled
//! it or knows what became of it. So no two files are ever meant for one name, and a name that is
//! taken all the same is left alone: the file behind it may be in use.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::active::PreparedSegment;
use crate::disk::{Disk, Lock, uninterrupted};
use crate::error::Failure;
use crate::segment::{SegmentHeader, segment_name, temporary_name, write_segment};
use crate::sync::locked;

/// Work that the owner of a log runs wherever it likes, and brings back with
/// [`Wal::finish_job`](crate::Wal::finish_job).
///
/// It may be dropped instead. Until it is run or dropped, the log's directory stays locked.
#[derive(Debug)]
pub struct Job {
    kind: JobKind,
}

/// A job that was run.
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
    /// Holds on to the reservation, so that the log knows the job to be out until it is brought
    /// back.
    Made {
        reservation: Reservation,
        result: Result<PreparedSegment, CreateSegmentError>,
    },
    Removed(Result<(), Failure>),
}

/// Why a segment was not made.
#[derive(Clone, Debug)]
pub(crate) enum CreateSegmentError {
    /// The log has made the segment itself in the meantime.
    Cancelled,
    /// The file could not be written. Trying again begins with a new file.
    File(Failure),
    /// The name could not be made durable. A directory whose fsync failed is not trusted again.
    Name(Failure),
}

impl Job {
    pub(crate) fn create(create: CreateSegment) -> Job {
        Job { kind: JobKind::CreateSegment(create) }
    }

    pub(crate) fn remove(remove: RemoveSegments) -> Job {
        Job { kind: JobKind::RemoveSegments(remove) }
    }

    /// Whether it makes the segment that the log will go on in. Others only give space back.
    pub fn makes_segment(&self) -> bool {
        matches!(self.kind, JobKind::CreateSegment(_))
    }

    /// Does the work. It may take as long as writing a whole segment, or as removing many.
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

    /// Like [`run`](Self::run), but no segment is made, as if the disk were full.
    #[doc(hidden)]
    pub fn run_without_allocating(self) -> JobDone {
        let JobKind::CreateSegment(create) = self.kind else { return self.run() };
        let (path, error) = (create.disk.path(""), io::ErrorKind::StorageFull.into());
        let result = Err(CreateSegmentError::File(Failure::new("create the segment", path, error)));
        JobDone { outcome: JobOutcome::Made { reservation: create.reservation, result } }
    }
}

/// What has become of the right to name a segment.
#[derive(Debug)]
enum ReservationState {
    Open,
    Cancelled,
    Named(PreparedSegment),
    /// The name could not be given, or is perhaps not durable.
    Failed(Failure),
}

/// The right to give one segment its name, shared by the log and the job.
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

    /// Takes the reservation away from the job, unless the job was faster.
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

    /// Whether a job, or its report, still holds the other half.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.state) > 1
    }

    /// Whether both are one reservation, and not just reservations of the same sequence.
    pub(crate) fn is_same(&self, other: &Reservation) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }
}

/// What cancelling a reservation found.
#[derive(Debug)]
pub(crate) enum Cancelled {
    /// The job will not name anything.
    InTime,
    /// The job has made the segment, name included.
    TooLate(PreparedSegment),
    /// The job failed where nothing may be tried again.
    Failed(Failure),
}

/// Makes one segment: create, allocate, fsync, name, fsync of the directory.
#[derive(Debug)]
pub(crate) struct CreateSegment {
    pub(crate) disk: Arc<dyn Disk>,
    /// Nobody may open the log while a segment may still appear.
    pub(crate) lock: Arc<Lock>,
    pub(crate) header: SegmentHeader,
    /// Batches that the segment holds from the start.
    pub(crate) first: Vec<u8>,
    /// Tells this attempt's temporary file from any other's.
    pub(crate) attempt: u64,
    pub(crate) reservation: Reservation,
}

impl CreateSegment {
    /// Returns the very file that was filled, so that nothing has to be looked up by name.
    pub(crate) fn run(self) -> Result<PreparedSegment, CreateSegmentError> {
        let temporary = temporary_name(self.header.sequence, self.attempt);
        let path = self.disk.path(&temporary);
        let result = self.write(&temporary).map_err(|error| {
            CreateSegmentError::File(Failure::new("create the segment", path, error))
        });
        let result = result.and_then(|spare| self.give_name(&temporary, spare));
        if result.is_err() {
            // Best effort: whatever stays under a temporary name goes when the log is next opened.
            let _ = self.disk.remove(&temporary);
        }
        drop(self.lock);
        result
    }

    fn write(&self, temporary: &str) -> io::Result<PreparedSegment> {
        // Filling the disk to its last byte would hurt everyone else on it before it failed.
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

    fn give_name(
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

/// Removes segments that the log needs no more. They may go in any order, or not at all.
#[derive(Debug)]
pub(crate) struct RemoveSegments {
    pub(crate) disk: Arc<dyn Disk>,
    /// The next owner may use a sequence again.
    pub(crate) lock: Arc<Lock>,
    pub(crate) sequences: Vec<u64>,
    /// Dropped when it is done, so that the log knows whether one is under way.
    pub(crate) turn: Arc<()>,
}

/// How space is given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Nobody waits for it, so nobody is to be held up by it.
    Gradual,
    /// Somebody waits for the space.
    AtOnce,
}

impl RemoveSegments {
    pub(crate) fn run(self, pace: Pace) -> Result<(), Failure> {
        for sequence in self.sequences {
            let name = segment_name(sequence);
            let removed = match pace {
                Pace::Gradual => self.disk.remove_gradually(&name),
                Pace::AtOnce => self.disk.remove(&name),
            };
            match removed {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Failure::new("remove", self.disk.path(&name), error));
                }
                _ => {}
            }
        }
        drop((self.lock, self.turn));
        Ok(())
    }
}
