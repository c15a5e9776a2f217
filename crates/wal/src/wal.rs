//! The [`Wal`] type: its state, its accessors and the creation of a new log.
//!
//! Its other methods are in `append` (staging), `commit` (writing), `capacity` (disk space),
//! `reader` (reading) and `open` (crash recovery).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, OnceLock};

use crate::active::{Active, PreparedSegment};
use crate::batch::{BatchContext, Before, encode_control};
use crate::batch_writer::BatchWriter;
use crate::disk::{Disk, File, Lock};
use crate::entry::{Entry, Metadata, Position, Ticket};
use crate::error::{CreateError, Failure, WalError};
use crate::exchange::is_under_way;
use crate::file_cache::FileCache;
use crate::flush::{FlushPlan, InFlight};
use crate::index::{Extents, Segment, Segments};
use crate::inventory::sequences;
use crate::options::{LogId, Options};
use crate::preallocate::{CreateSegment, CreateSegmentError, Reservation};
use crate::published::Published;
use crate::record::{Boundary, Link, Row};
use crate::segment::{
    SEGMENT_HEADER_BYTES, Seed, SegmentHeader, is_temporary_name, parse_segment_name, segment_name,
};
use crate::segment_state::SegmentState;
use crate::staged::Staged;
use crate::terms::TermRuns;

pub(crate) const LOCK_NAME: &str = "LOCK";

/// A write-ahead log with a single owner, which writes and syncs on the caller's thread.
///
/// Invariants:
/// - `start <= last`, and `runs` has the term of every entry after `start` up to `last`.
/// - `recent` ends at `last` and always contains the staged entries.
/// - `segments` covers every committed entry that has not been truncated or dropped. Its newest
///   segment is `active`.
/// - At most one of `spare` and `reserved` is set.
/// - No write starts after `poison` is set.
#[derive(Debug)]
pub struct Wal {
    pub(crate) disk: Arc<FileCache>,
    pub(crate) options: Options,
    pub(crate) log_id: LogId,
    pub(crate) segments: Segments,
    pub(crate) active: Active,
    pub(crate) spare: Option<PreparedSegment>,
    /// The reservation of the job that is creating the next segment.
    pub(crate) reserved: Option<Reservation>,
    pub(crate) attempts: u64,
    /// Set when a job failed to create the next segment, and cleared when a retry may succeed.
    pub(crate) is_creation_paused: bool,
    /// Whether the last attempt to create the next segment failed because the disk was full.
    pub(crate) lacks_space: bool,
    /// The sequence numbers of obsolete segments, which a job will remove.
    pub(crate) garbage: Vec<u64>,
    /// The obsolete segments that were passed to a removal and are not removed yet. Every removal
    /// job holds a clone, so the reference count shows whether one is in flight.
    pub(crate) removals: Arc<Mutex<BTreeSet<u64>>>,
    /// The number of consecutive removal jobs that retried the segments of an earlier one.
    pub(crate) removal_retries: u32,
    /// The number of calls of `take_job` to skip before a removal is retried.
    pub(crate) removal_pause: u32,
    /// Segments that were sealed without a sync. It is empty unless syncing is disabled.
    pub(crate) unsynced: Vec<(Arc<dyn File>, Arc<str>)>,

    /// The position before the first entry. Like `last`, `metadata` and `runs`, it includes staged
    /// changes.
    pub(crate) start: Position,
    pub(crate) last: Position,
    pub(crate) metadata: Option<Metadata>,
    pub(crate) runs: TermRuns,
    pub(crate) recent: VecDeque<Entry>,
    /// The memory use of `recent`.
    pub(crate) recent_bytes: u64,
    pub(crate) staged: Staged,
    pub(crate) ticket: Ticket,
    pub(crate) durable: Position,
    pub(crate) durable_ticket: Ticket,
    /// The index before the first entry, as of the last completed commit.
    pub(crate) committed_start: u64,
    /// Set while the log has a [`Reader`](crate::Reader).
    pub(crate) published: OnceLock<Arc<Published>>,
    /// The entries whose payloads are corrupt on disk, by index.
    pub(crate) lost: BTreeMap<u64, Position>,

    pub(crate) poison: Option<Failure>,
    /// The batch that is being written.
    pub(crate) in_flight: Option<InFlight>,
    /// The buffers that every commit reuses.
    pub(crate) work: FlushPlan,
    /// The writer, which is shared with the flush in flight.
    pub(crate) writer: Arc<Mutex<BatchWriter>>,
    /// The buffer that every append reuses.
    pub(crate) scratch: Vec<Entry>,
    /// The directory lock. Flushes and jobs share it, because they can outlive the log and still
    /// modify the directory.
    pub(crate) lock: Arc<Lock>,
}

impl Wal {
    /// Creates an empty log, which is durable when this returns. Its first entry will have index 1.
    /// [`Options::segment_bytes`] of disk space are allocated immediately.
    ///
    /// Fails with [`CreateError::Exists`] if the directory contains any segment. A creation that
    /// crashes before the first segment is renamed leaves only a temporary file, which the next
    /// attempt removes.
    pub fn create(disk: Arc<dyn Disk>, options: Options) -> Result<Wal, CreateError> {
        options.validate()?;
        let disk = Arc::new(FileCache::new(disk));
        let lock =
            take_lock(&*disk)?.ok_or_else(|| CreateError::Locked { path: disk.path(LOCK_NAME) })?;
        let lock = Arc::new(lock);
        if let Some(sequence) = sequences(&*disk)?.first() {
            return Err(CreateError::Exists { path: disk.path(&segment_name(*sequence)) });
        }
        let exists = Wal::exists(&*disk);
        if exists.map_err(|error| Failure::new("list", disk.path(""), error))? {
            return Err(CreateError::Exists { path: disk.path("") });
        }
        remove_temporaries(&*disk)?;
        let log_id = match options.log_id {
            Some(log_id) => log_id,
            None => generate_log_id(&*disk)?,
        };
        let sequence = 1;
        let seed = Seed::new(log_id, sequence);
        let boundary = Boundary { first_sequence: sequence, ..Boundary::default() };
        let link = Link { boundary, seal_offset: 0, seal_end: 0 };
        let mut first = Vec::new();
        let offset = SEGMENT_HEADER_BYTES;
        let context = BatchContext { seed: &seed, offset, previous_crc: 0, before: Before::Synced };
        let last_crc = encode_control(&mut first, context, &Row::Link(link), 1);
        let end = SEGMENT_HEADER_BYTES.saturating_add(first.len() as u64);

        let header = SegmentHeader { log_id, sequence, capacity: options.segment_bytes };
        let create = CreateSegment {
            disk: disk.clone(),
            lock: Arc::clone(&lock),
            header,
            first,
            attempt: 0,
            reservation: Reservation::new(),
        };
        let spare = create.run().map_err(|error| match error {
            CreateSegmentError::File(failure) | CreateSegmentError::Name(failure) => {
                CreateError::Io(failure)
            }
            CreateSegmentError::Cancelled => {
                unreachable!("a reservation that nobody shares was cancelled")
            }
        })?;
        let active = Active {
            sequence,
            file: spare.file,
            path: spare.path,
            capacity: spare.capacity,
            seed,
            end,
            last_crc,
            log_state: SegmentState::begin(boundary),
            unlinked: None,
            before: Before::Synced,
            is_closed: false,
        };
        let mut segments = Segments::default();
        segments.push(reading_view(&active, Extents::default()));
        Ok(Wal::assemble(disk, options, log_id, lock, segments, active))
    }

    /// Whether a directory contains a log, even an incomplete or corrupt one.
    pub fn exists(disk: &dyn Disk) -> io::Result<bool> {
        let names = disk.list()?;
        // A salvage may have been interrupted at a point where no file had a segment name.
        Ok(is_under_way(&names) || names.iter().any(|name| parse_segment_name(name).is_some()))
    }

    /// Builds a log from segments that are fully durable. For an existing log, the caller then
    /// fills in the terms, the spare segment and the corrupt entries.
    pub(crate) fn assemble(
        disk: Arc<FileCache>,
        options: Options,
        log_id: LogId,
        lock: Arc<Lock>,
        segments: Segments,
        active: Active,
    ) -> Wal {
        let boundary = active.log_state.boundary;
        Wal {
            disk,
            options,
            log_id,
            segments,
            active,
            spare: None,
            reserved: None,
            attempts: 0,
            is_creation_paused: false,
            lacks_space: false,
            garbage: Vec::new(),
            removals: Arc::default(),
            removal_retries: 0,
            removal_pause: 0,
            unsynced: Vec::new(),
            start: boundary.start,
            last: boundary.last,
            metadata: boundary.metadata,
            runs: TermRuns::default(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            staged: Staged::nothing_after(boundary.last.index),
            ticket: Ticket::default(),
            durable: boundary.last,
            durable_ticket: Ticket::default(),
            committed_start: boundary.start.index,
            published: OnceLock::new(),
            lost: BTreeMap::new(),
            poison: None,
            in_flight: None,
            work: FlushPlan::default(),
            writer: Arc::default(),
            scratch: Vec::new(),
            lock,
        }
    }

    /// The position before the first entry, staged changes included.
    pub fn log_start(&self) -> Position {
        self.start
    }

    /// The position of the last entry, including staged entries. It equals
    /// [`log_start`](Wal::log_start) if the log is empty.
    pub fn last(&self) -> Position {
        self.last
    }

    /// The position of the last durable entry. Staging a truncation or a reset to a lower index
    /// lowers it immediately.
    pub fn durable(&self) -> Position {
        self.durable
    }

    /// The highest ticket up to which all changes are durable.
    pub fn durable_ticket(&self) -> Ticket {
        self.durable_ticket
    }

    /// The highest ticket that has been issued.
    pub fn newest_ticket(&self) -> Ticket {
        self.ticket
    }

    /// The latest metadata, which may be only staged.
    pub fn metadata(&self) -> Option<Metadata> {
        self.metadata
    }

    /// The term of an entry, or of the position before the first one.
    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        if index < self.start.index || index > self.last.index {
            return None;
        }
        self.runs.term(index)
    }

    /// The position of the first entry of each term in the log, in ascending order.
    pub fn terms(&self) -> Vec<Position> {
        self.runs.iter().collect()
    }

    /// The positions of the entries whose payloads are corrupt on disk, in ascending order.
    pub fn lost(&self) -> Vec<Position> {
        self.lost.values().copied().collect()
    }

    /// The identity of this log.
    pub fn log_id(&self) -> LogId {
        self.log_id
    }

    /// The number of segment files with entries or metadata that are still needed.
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// The sequence numbers of the segments that are still needed. The last one is the active
    /// segment.
    pub fn sequences(&self) -> RangeInclusive<u64> {
        self.segments.oldest_sequence().unwrap_or(self.active.sequence)..=self.active.sequence
    }

    /// The last index and the total file size of the segments that end at least `distance_bytes`
    /// before the segment of entry `index`. `None` if there is no such segment.
    pub fn segments_before(&self, index: u64, distance_bytes: u64) -> Option<(u64, u64)> {
        self.segments.before(index, distance_bytes)
    }

    /// The path of the log directory, for use in messages.
    pub fn path(&self) -> String {
        self.disk.path("")
    }

    /// Fails with the cause if an earlier write failed.
    pub(crate) fn check_poison(&self) -> Result<(), WalError> {
        match &self.poison {
            Some(failure) => Err(WalError::Poisoned(failure.clone())),
            None => Ok(()),
        }
    }

    /// Poisons the log permanently, and returns the error for the caller.
    pub(crate) fn poisoned(&mut self, failure: Failure) -> WalError {
        WalError::Poisoned(self.set_poison(failure))
    }

    /// Poisons the log, notifies its readers, and returns the first failure.
    pub(crate) fn set_poison(&mut self, failure: Failure) -> Failure {
        let failure = self.poison.get_or_insert(failure);
        if let Some(published) = self.published.get() {
            published.set_poison(failure);
        }
        failure.clone()
    }
}

impl Drop for Wal {
    /// Cancels the pending segment creation, whose job may outlive the log, and notifies readers.
    fn drop(&mut self) {
        if let Some(reservation) = self.reserved.take() {
            reservation.cancel();
        }
        if let Some(published) = self.published.get() {
            published.close();
        }
    }
}

/// Builds the index record of the active segment, through which readers access it.
pub(crate) fn reading_view(active: &Active, extents: Extents) -> Segment {
    Segment {
        sequence: active.sequence,
        file: Arc::clone(&active.file),
        path: Arc::clone(&active.path),
        capacity: active.capacity,
        seed: active.seed.clone(),
        first: active.log_state.low,
        last: active.log_state.boundary.last.index,
        end: active.end,
        extents: extents.into(),
        walked: Default::default(),
    }
}

/// Locks the log directory. Returns `None` if another owner holds the lock.
pub(crate) fn take_lock(disk: &dyn Disk) -> Result<Option<Lock>, Failure> {
    match disk.lock(LOCK_NAME) {
        Ok(lock) => Ok(Some(lock)),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(Failure::new("lock", disk.path(LOCK_NAME), error)),
    }
}

/// Removes the temporary files of interrupted segment creations.
pub(crate) fn remove_temporaries(disk: &dyn Disk) -> Result<(), Failure> {
    let names = disk.list().map_err(|error| Failure::new("list", disk.path(""), error))?;
    for name in names.iter().filter(|name| is_temporary_name(name)) {
        disk.remove(name).map_err(|error| Failure::new("remove", disk.path(name), error))?;
    }
    Ok(())
}

fn generate_log_id(disk: &dyn Disk) -> Result<LogId, Failure> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        Failure::new("generate a log id for", disk.path(""), io::Error::other(error.to_string()))
    })?;
    Ok(LogId(u128::from_le_bytes(bytes)))
}
