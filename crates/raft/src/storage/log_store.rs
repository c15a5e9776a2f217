//! Stores the node's log in the write-ahead log (WAL).
//!
//! [`LogStore::submit`] stages an append, with its hard state, truncation and entries.
//! [`LogStore::complete`] writes and syncs all staged appends together (group commit). At most one
//! write is in flight; appends that arrive meanwhile are queued for the next.
//!
//! The ticket of an append is returned only after the append is durable, and tickets are returned
//! in order. The node acknowledges nothing before it has the ticket, so a crash loses only
//! unacknowledged data. A failed write or sync is never retried, because the contents of the disk
//! are unknown afterwards.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use wal::Disk;

use super::entry::{from_position, from_wal, to_position, to_wal};
use super::floor::Recorded;
use super::hard_state::{decode_hard_state, encode_hard_state};
pub use super::log_error::LogError;
use super::log_io::{Flusher, LogIo, TimedFlush, WriteMode};
use super::presence::Presence;
use super::segment_prealloc::{Backoff, JobThread};
use super::snapshot_store::SnapshotOptions;
use super::unreadable_segments::{UnreadableSegments, record_unreadable_segment};
use crate::node::{
    Append, Configuration, DurableState, Entry, EntryKind, Fetch, HardState, Index, Payload,
    StateMachineStatus, Term, TermTag, TermTags, Ticket,
};

/// The settings of the log and the snapshots.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The settings of the WAL.
    pub wal: wal::Options,
    /// The maximum size of the newest entries that the node gets in memory at startup, in bytes.
    pub recent_bytes_max: u64,
    /// The thread that preallocates the next segment.
    pub preallocation: Preallocation,
    /// How snapshots are written and sent.
    pub snapshots: SnapshotOptions,
    /// The thread that writes and syncs the log.
    pub log_io: LogIo,
}

impl Default for LogOptions {
    /// The default settings of a server.
    fn default() -> Self {
        Self {
            wal: wal::Options::default(),
            recent_bytes_max: 16 << 20,
            preallocation: Preallocation::Thread,
            snapshots: SnapshotOptions::default(),
            log_io: LogIo::Inline,
        }
    }
}

impl LogOptions {
    /// The default settings, with segments of this size. A log occupies at least two segments, and
    /// a command is limited to a quarter of a segment.
    #[must_use]
    pub fn with_segment_bytes(segment_bytes: u64) -> Self {
        Self { wal: wal::Options::with_segment_bytes(segment_bytes), ..Self::default() }
    }
}

/// The snapshot on which the log is opened. It determines which entries are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotBasis {
    /// There is no snapshot, so every entry is verified.
    Nothing,
    /// Another server sent a snapshot up to this index. Only later entries are verified. The
    /// snapshot does not prove that this log ever reached the index.
    Received(Index),
    /// This server took a snapshot up to this index. Only later entries are verified, and the log
    /// must reach the index, because those entries were durable.
    Own(Index),
}

/// The thread that preallocates the next segment of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preallocation {
    /// The thread that owns the log, which blocks meanwhile.
    Inline,
    /// A background thread, so that appends do not wait for it.
    Thread,
}

/// What a start has found in the log, for reporting to the operator.
#[derive(Clone, Debug)]
pub struct LogFindings {
    /// The number of entries in the log.
    pub entries: u64,
    /// The torn tail that was discarded, if any.
    pub torn_tail: Option<TornTail>,
    /// A description of an unreadable segment that was discarded because a snapshot covers it.
    pub discarded: Option<String>,
    /// The index of the floor, if the log ends before it. A leader resends the lost entries.
    pub lost_through: Option<Index>,
}

/// An incomplete write at the end of the log, with no evidence that it was ever acknowledged.
#[derive(Clone, Debug)]
pub struct TornTail {
    /// The number of the segment.
    pub segment: u64,
    /// The offset of the write in the segment.
    pub offset: u64,
    /// The number of bytes that were written from that offset on.
    pub bytes: u64,
}

/// A server's Raft log and hard state, stored in a WAL.
#[derive(Debug)]
pub struct LogStore {
    pub(super) wal: wal::Wal,
    pub(super) options: wal::Options,
    pub(super) preallocation: Preallocation,
    /// Threads that create the next segment or remove old ones.
    pub(super) job_threads: Vec<JobThread>,
    /// Delays the next attempt to create a segment after a failure.
    pub(super) segment_backoff: Backoff,
    /// Delays the next attempt to create a segment after the disk was full.
    pub(super) space_backoff: Backoff,
    /// False while the next snapshot needs the space that another segment would take.
    pub(crate) may_grow: bool,
    /// An error that the next call of `complete` returns, which stops the server.
    pub(super) fatal_error: Option<LogError>,
    /// Appends that were staged and not yet committed.
    staged: Vec<Ticket>,
    /// Runs writes in the background; `None` if they always run inline.
    pub(super) flusher: Option<Flusher>,
    /// The total duration of the writes that have finished since the replica's owner last took it.
    pub(crate) write_time: Option<Duration>,
    /// The size of all entries that were passed to the log since it was opened.
    pub(crate) written_bytes: u64,
    /// The size of the entries that the log had after the snapshot at the start.
    pub(crate) replay_bytes: u64,
    /// The appends of the write in flight.
    flushing: Vec<Ticket>,
    /// The appends that were submitted during the write in flight. `queued_bytes` is their size.
    queue: VecDeque<Append>,
    pub(super) queued_bytes: u64,
    /// The segment that was last scrubbed.
    pub(super) scrubbed: u64,
    /// Whether a compaction was staged and not yet committed.
    pub(super) compacted: bool,
    /// The directory that records the floor, and which segments could not be read.
    pub(super) notes: Option<Arc<dyn Disk>>,
    pub(super) floor: Recorded,
    pub(super) presence: Presence,
}

impl LogStore {
    /// Creates the log of a new cluster, with term 1 and the configuration as its first entry.
    /// Returns the ID of the log.
    ///
    /// # Errors
    /// The disk failed, or a log already exists.
    pub fn create_with_members(
        disk: Arc<dyn Disk>,
        options: &LogOptions,
        configuration: &Configuration,
    ) -> Result<wal::LogId, LogError> {
        let term = Term(1);
        let entry = Entry {
            index: Index(1),
            term,
            kind: EntryKind::Configuration,
            payload: Payload::new(configuration.encode()),
        };
        Self::begin(disk, options, term, Some(entry))
    }

    /// Creates the log of a joining server, with term 0, no vote and no entries.
    ///
    /// # Errors
    /// The disk failed, or a log already exists.
    pub fn create(disk: Arc<dyn Disk>, options: &LogOptions) -> Result<wal::LogId, LogError> {
        Self::begin(disk, options, Term(0), None)
    }

    /// Creates a log with this term, no vote and an optional first entry.
    pub(super) fn begin(
        disk: Arc<dyn Disk>,
        options: &LogOptions,
        term: Term,
        entry: Option<Entry>,
    ) -> Result<wal::LogId, LogError> {
        let mut wal = wal::Wal::create(disk, options.wal.clone())?;
        let _ = wal.stage(wal::Append {
            metadata: Some(encode_hard_state(HardState { term, vote: None })?),
            reset: None,
            truncate_after: None,
            entries: entry.iter().map(to_wal),
        })?;
        let _ = wal.commit()?;
        let log_id = wal.log_id();
        wal.close()?;
        Ok(log_id)
    }

    /// Whether a log has any entry, term or vote that its creation did not write.
    pub(super) fn was_used(log: &wal::Summary) -> Result<bool, LogError> {
        let grown = log.last.index > 1 || log.last.term > 1;
        let promised = match log.metadata {
            None => false,
            Some(metadata) => {
                let promise = decode_hard_state(metadata.as_bytes())?;
                promise.term > Term(1) || promise.vote.is_some()
            }
        };
        Ok(promised || grown)
    }

    /// Opens the log of a cluster member, and verifies the entries that no snapshot covers.
    ///
    /// # Errors
    /// The log is damaged, or the disk fails.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        options: &LogOptions,
        basis: SnapshotBasis,
        unreadable: &UnreadableSegments,
    ) -> Result<(Self, LogFindings), LogError> {
        Self::open_with_floor(disk, options, basis, unreadable, None)
    }

    /// Like [`open`](Self::open). The log is also damaged if it ends before `floor`.
    pub(super) fn open_with_floor(
        disk: Arc<dyn Disk>,
        options: &LogOptions,
        basis: SnapshotBasis,
        unreadable: &UnreadableSegments,
        floor: Option<Index>,
    ) -> Result<(Self, LogFindings), LogError> {
        let is_synced = options.wal.fsync == wal::Fsync::Always;
        let mut check = match basis {
            SnapshotBasis::Nothing => wal::OpenChecks::default(),
            SnapshotBasis::Received(index) => {
                wal::OpenChecks { verify_from: index.next().0, ..wal::OpenChecks::default() }
            }
            SnapshotBasis::Own(index) => {
                let floor = is_synced.then_some(index.0);
                wal::OpenChecks { verify_from: index.next().0, floor, ..wal::OpenChecks::default() }
            }
        };
        check.floor = check.floor.max(floor.filter(|_| is_synced).map(|index| index.0));
        match unreadable {
            UnreadableSegments::Segments(segments) => check.suspects = segments,
            UnreadableSegments::All => check.verify_from = 0,
        }
        let has_room = disk.room().is_ok_and(|room| room / 4 >= options.wal.segment_bytes);
        let (wal, recovery) = wal::Wal::open(Arc::clone(&disk), options.wal.clone(), check)?;
        let mut store = Self {
            presence: Presence::new(disk, *wal.sequences().end()),
            wal,
            options: options.wal.clone(),
            preallocation: options.preallocation,
            job_threads: Vec::new(),
            segment_backoff: Backoff::default(),
            space_backoff: Backoff::default(),
            may_grow: true,
            fatal_error: None,
            staged: Vec::new(),
            flusher: Flusher::start(&options.log_io),
            write_time: None,
            written_bytes: 0,
            replay_bytes: 0,
            flushing: Vec::new(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            scrubbed: 0,
            compacted: false,
            notes: None,
            floor: Recorded::default(),
        };
        let findings = LogFindings {
            entries: store.wal.last().index - store.wal.log_start().index,
            torn_tail: match recovery.ending {
                wal::LogEnd::Torn(torn) => {
                    Some(TornTail { segment: torn.segment, offset: torn.offset, bytes: torn.bytes })
                }
                wal::LogEnd::Closed | wal::LogEnd::Whole => None,
            },
            discarded: None,
            lost_through: None,
        };
        // If space is short, the replica first decides whether its next snapshot needs it.
        if has_room {
            store.preallocate_next()?;
        }
        Ok((store, findings))
    }

    /// Sets the directory in which unreadable segments and the floor are recorded.
    pub(super) fn record_unreadable_segments_in(&mut self, disk: Arc<dyn Disk>) {
        self.notes = Some(disk);
    }

    /// Records the segment in which a fatal read or repair error occurred, and returns the error.
    /// The next start verifies that segment. Otherwise the server would fail there again.
    pub(super) fn record_if_unreadable(&self, error: LogError) -> LogError {
        let (Some(notes), Some(segment)) = (&self.notes, error.segment()) else { return error };
        match record_unreadable_segment(notes.as_ref(), segment) {
            Ok(()) => error,
            Err(source) => LogError::NotNoted { cause: Box::new(error), source },
        }
    }

    /// Makes the next [`complete`](Self::complete) return this fatal error. This is for callers
    /// that cannot return an error themselves.
    pub(crate) fn fail_with(&mut self, error: LogError) {
        self.fatal_error.get_or_insert(error);
    }

    pub(super) fn hard_state(&self) -> Result<HardState, LogError> {
        match self.wal.metadata() {
            Some(metadata) => decode_hard_state(metadata.as_bytes()),
            None => Err(LogError::InvalidContent("it has no term and vote record".into())),
        }
    }

    /// Reads the state from which the node is restored. A snapshot covers the entries up to
    /// `after`, so only later ones are read.
    pub(super) fn durable_state(
        &mut self,
        recent_bytes_max: u64,
        after: Index,
    ) -> Result<DurableState, LogError> {
        let hard_state = self.hard_state()?;
        let mut recent: VecDeque<Entry> = VecDeque::new();
        let mut recent_bytes = 0;
        let (mut configurations, mut tags) = (Vec::new(), TermTags::default());
        let start = from_position(self.wal.log_start());
        let last = from_position(self.wal.last());
        let lost = self.lost_entries()?;
        let mut next = after.max(start.index).next();
        while next <= last.index {
            if lost.binary_search_by_key(&next, |lost| lost.position.index).is_ok() {
                // The in-memory entries must be contiguous, so they restart after a corrupt entry.
                recent.clear();
                recent_bytes = 0;
                next = next.next();
                continue;
            }
            let entries = self.wal.read(next.0, last.index.0, PORTION_BYTES);
            let entries = entries.map_err(|error| self.record_if_unreadable(error.into()))?;
            for entry in entries {
                let entry = from_wal(entry)?;
                if entry.kind == EntryKind::Configuration {
                    let configuration = Configuration::decode(&entry.payload.bytes)
                        .map_err(|error| LogError::InvalidContent(error.to_string()))?;
                    configurations.push((entry.index, configuration));
                }
                tags.insert(entry.term, TermTag::of(&entry));
                next = entry.index.next();
                recent_bytes += entry.bytes();
                self.replay_bytes += entry.bytes();
                recent.push_back(entry);
                while recent_bytes > recent_bytes_max {
                    let Some(oldest) = recent.pop_front() else { break };
                    recent_bytes -= oldest.bytes();
                }
            }
        }
        Ok(DurableState {
            hard_state,
            start,
            runs: self.wal.terms().into_iter().map(from_position).collect(),
            tags,
            last,
            recent: recent.into(),
            snapshot: None,
            state_machine: StateMachineStatus::Intact,
            configuration: Configuration::default(),
            configurations,
            corrupt: lost,
        })
    }

    /// Submits an append. It is durable once [`complete`](Self::complete) returns its ticket.
    ///
    /// # Errors
    /// The log is full, an earlier write failed, or a payload does not match its checksum. No part
    /// of the append was written.
    pub fn submit(&mut self, append: Append) -> Result<(), LogError> {
        match append.entries.iter().find(|entry| !entry.payload.is_intact()) {
            Some(Entry { index, .. }) => Err(LogError::InvalidContent(format!(
                "the payload of new entry {index} does not match its checksum; use Payload::new"
            ))),
            None => self.submit_verified(append),
        }
    }

    /// Like [`submit`](Self::submit), for payloads whose checksums the replica has verified.
    pub(crate) fn submit_verified(&mut self, append: Append) -> Result<(), LogError> {
        if self.is_flushing() {
            self.queued_bytes += append.entries.iter().map(Entry::bytes).sum::<u64>();
            self.queue.push_back(append);
            return Ok(());
        }
        self.stage(append)
    }

    fn stage(&mut self, append: Append) -> Result<(), LogError> {
        let Append { ticket, hard_state, reset, truncate_after, entries, repairs } = append;
        self.staged.push(ticket);
        if !repairs.is_empty() {
            self.repair_entries(&repairs)?;
        }
        let mut metadata = hard_state.map(encode_hard_state).transpose()?;
        let mut truncate_after = truncate_after.map(|index| index.0);
        let mut reset = reset.map(to_position);
        let is_control = metadata.is_some() || reset.is_some() || truncate_after.is_some();
        if !is_control && entries.is_empty() {
            return Ok(());
        }
        // An append that exceeds the batch limit is split into several batches. A crash may leave a
        // prefix of them, which is safe because nothing is acknowledged until all are durable.
        let mut entries = entries.iter().map(to_wal).peekable();
        let mut is_first = is_control;
        while std::mem::take(&mut is_first) || entries.peek().is_some() {
            let mut bytes = 0;
            let portion: Vec<wal::Entry> = std::iter::from_fn(|| {
                let fits = |entry: &wal::Entry| {
                    let first = bytes == 0;
                    bytes += entry.payload().len() as u64 + Entry::OVERHEAD_BYTES;
                    first || bytes + BATCH_MARGIN_BYTES <= self.options.batch_bytes_max
                };
                entries.next_if(fits)
            })
            .collect();
            let sizes = portion.iter().map(|it| it.payload().len() as u64 + Entry::OVERHEAD_BYTES);
            self.written_bytes += sizes.sum::<u64>();
            let _ = self.wal.stage(wal::Append {
                metadata: metadata.take(),
                reset: reset.take(),
                truncate_after: truncate_after.take(),
                entries: portion,
            })?;
        }
        Ok(())
    }

    /// Writes and syncs all submitted appends together, and returns their tickets in order. In
    /// background mode it does not block: it starts the next write if possible, and returns the
    /// tickets of the write that has finished, if any.
    ///
    /// # Errors
    /// The write or the sync failed, or the file was removed. The operation is not retried, because
    /// the contents of the disk are unknown. The server must stop.
    pub fn complete(&mut self) -> Result<Vec<Ticket>, LogError> {
        let tickets = self.write()?;
        if !tickets.is_empty() {
            self.check_written_segments()?;
        }
        Ok(tickets)
    }

    fn write(&mut self) -> Result<Vec<Ticket>, LogError> {
        if let Some(fatal_error) = self.fatal_error.take() {
            return Err(fatal_error);
        }
        let mut complete = self.complete_in_background()?;
        if self.is_flushing() || self.write_mode() == WriteMode::Background {
            return Ok(complete);
        }
        let begun = self.wal.has_staged().then(Instant::now);
        let _ = self.wal.commit()?;
        if let Some(begun) = begun {
            self.add_write_time(begun.elapsed());
        }
        self.compacted = false;
        self.preallocate_next()?;
        complete.append(&mut self.staged);
        Ok(complete)
    }

    fn complete_in_background(&mut self) -> Result<Vec<Ticket>, LogError> {
        let Some(flusher) = &mut self.flusher else { return Ok(Vec::new()) };
        let mut complete = Vec::new();
        if flusher.is_done() {
            // Without a result, the thread has exited and the outcome of the write is unknown.
            let done = flusher.take_done().ok_or(wal::WalError::Stopped)?;
            complete = self.finish_flush(done)?;
        }
        let may_begin = !self.is_flushing() && self.write_mode() == WriteMode::Background;
        if may_begin && (!self.staged.is_empty() || self.compacted) {
            self.compacted = false;
            match (self.wal.begin_commit()?, &mut self.flusher) {
                (Some(flush), Some(flusher)) => {
                    self.flushing = std::mem::take(&mut self.staged);
                    flusher.run(flush);
                }
                // The staged appends have nothing to write, so they are complete.
                _ => complete.append(&mut self.staged),
            }
        }
        Ok(complete)
    }

    #[inline]
    fn add_write_time(&mut self, took: Duration) {
        self.write_time = Some(self.write_time.map_or(took, |earlier| earlier + took));
    }

    /// Finishes a background write, and stages the appends that were queued meanwhile. They fit
    /// into one batch, because `free_bytes` never offers more than a batch.
    fn finish_flush(&mut self, (done, took): TimedFlush) -> Result<Vec<Ticket>, LogError> {
        self.add_write_time(took);
        let _ = self.wal.finish_commit(done)?;
        self.preallocate_next()?;
        let complete = std::mem::take(&mut self.flushing);
        self.queued_bytes = 0;
        for append in std::mem::take(&mut self.queue) {
            self.stage(append)?;
        }
        Ok(complete)
    }

    /// Whether a background write is in flight.
    #[must_use]
    pub fn is_flushing(&self) -> bool {
        self.flusher.as_ref().is_some_and(Flusher::is_busy)
    }

    /// Runs the pending write of a log with [`LogIo::Manual`].
    pub fn run_flush(&mut self) {
        self.flusher.iter_mut().for_each(Flusher::run_waiting);
    }

    /// Whether [`complete`](Self::complete) has work to do: appends to write, a finished write to
    /// collect, or an error to report.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        match &self.flusher {
            _ if self.is_removed() => false,
            Some(flusher) if flusher.is_busy() => flusher.is_done() || self.fatal_error.is_some(),
            _ => !self.staged.is_empty() || self.compacted || self.fatal_error.is_some(),
        }
    }

    /// Reads entries. A read error is returned, and never treated as the end of the log.
    pub(super) fn entries(&self, fetch: &Fetch) -> Result<Vec<Entry>, LogError> {
        let entries = self.wal.read(fetch.from.0, fetch.to.0, fetch.bytes_max)?;
        let mut entries = entries.into_iter().map(from_wal).collect::<Result<Vec<_>, _>>()?;
        // The WAL counts only payloads toward the limit, whereas the node counts overhead too.
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.bytes();
            bytes <= fetch.bytes_max
        };
        let count = entries.iter().take_while(fits).count().max(1);
        entries.truncate(count);
        Ok(entries)
    }

    /// Closes the log cleanly, so that the next start can verify that its end is intact.
    ///
    /// # Errors
    /// The disk failed. Appends that had completed are still durable.
    pub fn close(mut self) -> Result<(), LogError> {
        if self.is_flushing()
            && let Some(flusher) = &mut self.flusher
        {
            let done = flusher.wait().ok_or(wal::WalError::Stopped)?;
            self.finish_flush(done)?;
        }
        while let Some(job_thread) = self.job_threads.pop() {
            self.await_job(&job_thread)?;
        }
        self.wal.close()?;
        Ok(())
    }
}

/// The maximum size of a batch in addition to its entries.
pub(super) const BATCH_MARGIN_BYTES: u64 = 1024;

/// The maximum size of the entries in one read while the whole log is scanned.
const PORTION_BYTES: u64 = 4 << 20;
