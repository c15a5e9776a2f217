//! Accounts for the log's free space and preallocates its next segment. Space is checked before an
//! append is accepted, so that an accepted append cannot fail for lack of it.

use std::sync::mpsc;

use super::log_store::{BATCH_MARGIN_BYTES, LogError, LogStore, Preallocation};
use crate::node::{DeleteReserve, Entry};

/// Exponential backoff, counted in calls of `is_due` rather than in time.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    left: u32,
    pause: u32,
}

impl Backoff {
    /// The longest pause, which lasts a few seconds on an idle server.
    const PAUSE_MAX: u32 = 256;

    fn is_due(&mut self) -> bool {
        self.left = self.left.saturating_sub(1);
        self.left == 0
    }

    fn fail(&mut self) {
        self.pause = (self.pause * 2).clamp(1, Self::PAUSE_MAX);
        self.left = self.pause;
    }
}

impl LogStore {
    /// The size of the entries, as [`Entry::bytes`] counts it, that are guaranteed to fit if they
    /// are submitted before the next [`complete`](Self::complete). It excludes a reserve for
    /// elections, because a server with a full disk must be able to become leader and serve reads.
    ///
    /// Only existing segments count, so an append within this limit cannot fail for lack of disk
    /// space or file descriptors. If little space is left, this call waits for the next segment. If
    /// that cannot be created, the result shrinks, and later calls retry with backoff.
    pub fn free_bytes(&mut self) -> u64 {
        let reserve = self.reserve();
        let record_bytes =
            if self.may_grow { self.options.record_bytes_max } else { self.last_resort_bytes() };
        let wanted = reserve + record_bytes + Entry::OVERHEAD_BYTES;
        let wanted = wanted.min(self.options.batch_bytes_max);
        if self.fatal_error.is_none() && self.wal.prepared_bytes() < wanted {
            self.fatal_error = self.await_next_segment(wanted).err();
        }
        self.wal.prepared_bytes().saturating_sub(reserve + self.queued_bytes)
    }

    /// The part of the free space that is reserved for commands that shrink the state. It is `None`
    /// unless the log is in its last segment because the disk has no space for another.
    ///
    /// On a leader, other commands may fill a quarter of that segment; by then a snapshot may have
    /// freed older segments. On a follower they may fill three quarters, so that it keeps up with a
    /// leader whose last segment began later. This call also retries creating the next segment,
    /// with backoff.
    pub(crate) fn kept(&mut self) -> Option<DeleteReserve> {
        if !self.wal.is_last_segment() {
            self.space_backoff = Backoff::default();
            return None;
        }
        if self.may_grow && self.wal.has_fresh_segment() && self.space_backoff.is_due() {
            self.space_backoff.fail();
            self.wal.retry_segment();
            if let Err(error) = self.preallocate_next() {
                self.fail_with(error);
            }
            if !self.wal.is_last_segment() {
                return None;
            }
        }
        let (room, left) = (self.wal.prepared_bytes(), self.wal.left_in_segment());
        let quarter = self.options.segment_bytes / 4;
        let keep = |bytes: u64| room.saturating_sub(left.saturating_sub(bytes));
        Some(DeleteReserve { as_leader: keep(3 * quarter), as_follower: keep(quarter) })
    }

    /// Collects the results of finished jobs, and returns the space that a thread is still
    /// allocating for the next segment. The file system may still report that space as free.
    pub(crate) fn allocating_bytes(&mut self) -> u64 {
        if let Err(error) = self.take_finished_jobs() {
            self.fail_with(error);
        }
        let is_allocating = self.job_threads.iter().any(|it| it.makes_segment);
        if is_allocating { self.options.segment_bytes } else { 0 }
    }

    /// With less free space than this, not even deletes may fit. Only then does the log take space
    /// that the next snapshot needs.
    pub(crate) fn last_resort_bytes(&self) -> u64 {
        self.reserve() / 4
    }

    /// The size of a segment on the disk.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes
    }

    /// The size of the largest command that fits into an empty log, in bytes. It must fit into one
    /// record, and into one batch together with the reserve.
    #[must_use]
    pub fn command_bytes_max(&self) -> u64 {
        let batch = self.options.batch_bytes_max;
        let beside = batch.saturating_sub(self.reserve() + Entry::OVERHEAD_BYTES);
        self.options.record_bytes_max.min(beside)
    }

    /// The space that [`free_bytes`](Self::free_bytes) excludes.
    fn reserve(&self) -> u64 {
        self.election_reserve() + BATCH_MARGIN_BYTES
    }

    fn election_reserve(&self) -> u64 {
        ELECTION_RESERVE_BYTES.min(self.options.segment_bytes / 8)
    }

    /// The part of the election reserve that commands of earlier terms may use. A follower must
    /// store them before it can store the first entry of a new leader.
    pub(crate) fn reserve_for_earlier_terms(&self) -> u64 {
        self.election_reserve() / 2
    }

    /// Waits for the next segment, or creates it on this thread. Retryable failures are not errors.
    fn await_next_segment(&mut self, wanted: u64) -> Result<(), LogError> {
        // Removing segments is slow, so that thread is not awaited. The space that it has already
        // freed still counts.
        if let Some(at) = self.job_threads.iter().position(|job_thread| job_thread.makes_segment) {
            let job_thread = self.job_threads.remove(at);
            self.await_job(&job_thread)?;
        }
        // Querying the free space is cheap, so it has no backoff and new space is noticed at once.
        let is_possible = self.wal.prepared_bytes() < wanted && self.wal.free_bytes() >= wanted;
        if !is_possible || !self.segment_backoff.is_due() {
            return Ok(());
        }
        match self.wal.prepare(wanted) {
            Ok(()) => self.segment_backoff = Backoff::default(),
            Err(error @ wal::AppendError::Poisoned(_)) => return Err(error.into()),
            Err(_) => self.segment_backoff.fail(),
        }
        Ok(())
    }

    /// Applies the result of a job. A failed job, for example one without file descriptors, leaves
    /// the log intact. Segment creation is retried, and the free space shrinks until it succeeds.
    /// Segments that could not be removed stay pending, and the WAL retries them with backoff.
    pub(super) fn finish_job(&mut self, done: wal::JobDone) -> Result<(), LogError> {
        match self.wal.finish_job(done) {
            Err(wal::WalError::Job(_)) => Ok(()),
            result => Ok(result?),
        }
    }

    pub(super) fn await_job(&mut self, job_thread: &JobThread) -> Result<(), LogError> {
        // A thread that exited without a result has left the log unchanged.
        job_thread.done.recv().map_or(Ok(()), |done| self.finish_job(done))
    }

    fn take_finished_jobs(&mut self) -> Result<(), LogError> {
        let mut at = 0;
        while let Some(job_thread) = self.job_threads.get(at) {
            match job_thread.done.try_recv() {
                Err(mpsc::TryRecvError::Empty) => at += 1,
                ended => {
                    self.job_threads.remove(at);
                    ended.map_or(Ok(()), |done| self.finish_job(done))?;
                }
            }
        }
        Ok(())
    }

    /// Collects finished jobs, and starts those that create the next segment or remove obsolete
    /// ones.
    pub(super) fn preallocate_next(&mut self) -> Result<(), LogError> {
        self.take_finished_jobs()?;
        while let Some(job) = self.wal.take_job() {
            if job.makes_segment() && !self.may_grow {
                self.finish_job(job.run_without_allocating())?;
                continue;
            }
            let job_thread = match self.preallocation {
                Preallocation::Inline => Err(job),
                Preallocation::Thread => JobThread::start(job),
            };
            match job_thread {
                Ok(job_thread) => self.job_threads.push(job_thread),
                Err(job) => self.finish_job(job.run())?,
            }
        }
        Ok(())
    }
}

/// A thread that runs one WAL job.
#[derive(Debug)]
pub(super) struct JobThread {
    done: mpsc::Receiver<wal::JobDone>,
    makes_segment: bool,
}

impl JobThread {
    /// Starts the thread. Returns the job as the error if no thread can be spawned.
    fn start(job: wal::Job) -> Result<Self, wal::Job> {
        let makes_segment = job.makes_segment();
        let (jobs, inbox) = mpsc::sync_channel::<wal::Job>(1);
        let (sender, done) = mpsc::sync_channel(1);
        let thread = std::thread::Builder::new().name("log-segment".into()).spawn(move || {
            if let Ok(job) = inbox.recv() {
                // If the log was dropped meanwhile, the result is not needed.
                let _ = sender.send(job.run());
            }
        });
        if thread.is_err() {
            return Err(job);
        }
        jobs.send(job).map_err(|unsent| unsent.0)?;
        Ok(Self { done, makes_segment })
    }
}

impl Drop for JobThread {
    /// Waits for the job, which holds the lock of the log's directory.
    fn drop(&mut self) {
        drop(self.done.recv());
    }
}

/// The space that is reserved for the empty entries of new leaders and the entries before them.
const ELECTION_RESERVE_BYTES: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use wal::sim_disk::{Fault, OperationKind, SimDisk};

    use super::super::log_io::LogIo;
    use super::super::log_store::{LogOptions, SnapshotBasis};
    use super::super::snapshot_store::SnapshotOptions;
    use super::super::unreadable_segments::UnreadableSegments;
    use super::*;
    use crate::node::{
        Append, Configuration, Entries, EntryKind, HardState, Index, Payload, Term, Ticket,
    };

    fn append(index: u64, bytes: usize) -> Append {
        let payload = Payload::new(vec![b'x'; bytes]);
        let (index, term) = (Index(index), Term(1));
        Append {
            ticket: Ticket(index.0),
            hard_state: None,
            reset: None,
            truncate_after: None,
            entries: Entry { index, term, kind: EntryKind::Command, payload }.into(),
            repairs: Vec::new(),
        }
    }

    #[test]
    fn without_open_files_for_the_next_segment_the_room_shrinks_and_comes_back() {
        const TOO_MANY_OPEN_FILES: Fault = Fault::Error(24);
        let medium = SimDisk::new();
        let options = LogOptions {
            wal: wal::Options::with_segment_bytes(64 * 1024),
            recent_bytes_max: 1 << 20,
            preallocation: Preallocation::Inline,
            snapshots: SnapshotOptions::default(),
            log_io: LogIo::Inline,
        };
        let none = UnreadableSegments::Segments(Vec::new());
        LogStore::create_with_members(medium.disk(), &options, &Configuration::default()).unwrap();
        for after in 0..10_000 {
            medium.inject(after, Some(OperationKind::Create), TOO_MANY_OPEN_FILES);
        }
        let (mut store, _) =
            LogStore::open(medium.disk(), &options, SnapshotBasis::Nothing, &none).unwrap();
        let mut index = 1;
        let bytes = 1000 + Entry::OVERHEAD_BYTES;
        while store.free_bytes() >= bytes {
            assert!(index < 10_000, "the log never runs out of space");
            index += 1;
            store.submit(append(index, 1000)).unwrap();
            assert_eq!(store.complete().unwrap(), [Ticket(index)]);
        }
        assert!(index > 20, "what was made already was used: {index}");
        for term in 2..20 {
            let hard_state = Some(HardState { term: Term(term), vote: None });
            let ticket = Ticket(term);
            let vote = Append { ticket, hard_state, entries: Entries::default(), ..append(1, 0) };
            store.submit(vote).unwrap();
            assert_eq!(store.complete().unwrap(), [ticket], "votes are recorded all the same");
        }
        assert!(store.free_bytes() < bytes);
        medium.clear_faults();
        let attempts = (0..=Backoff::PAUSE_MAX).take_while(|_| store.free_bytes() < bytes).count();
        assert!(store.free_bytes() >= bytes, "still none after {attempts} attempts");
        store.submit(append(index + 1, 1000)).unwrap();
        store.complete().unwrap();
        drop(store);
        let (mut store, _) =
            LogStore::open(medium.disk(), &options, SnapshotBasis::Nothing, &none).unwrap();
        let state = store.durable_state(0, Index(0)).unwrap();
        assert_eq!(state.last.index, Index(index + 1));
    }
}
