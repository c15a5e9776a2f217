//! Group commit for a log that is shared between threads.
//!
//! Writers stage their appends under a mutex. The committing thread runs one flush at a time
//! without the mutex, and each batch contains everything that was staged during the previous flush.
//! There is no timer: an idle log commits immediately, and batches grow with the load. A second
//! thread, the segment thread, creates and removes segment files.
//!
//! A blocking durable write that finds the committing thread idle runs the flush on its own thread.
//! That saves a single writer two context switches per sync.
//!
//! A writer is acknowledged only when the log's durable ticket has reached its own, which happens
//! after the sync has returned. If a flush fails or a thread panics, the log is poisoned and all
//! waiters are woken with that error.

use std::collections::VecDeque;
use std::io;
use std::slice;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock};
use std::thread::{self, Builder, JoinHandle};

use crate::commit::Flush;
use crate::entries::Reader;
use crate::entry::{Append, Entry, Position, Ticket};
use crate::error::{AppendError, Failure, WalError, WriteError};
use crate::inbox::{Inbox, Reply, Request};
use crate::open::Recovery;
use crate::preallocate::Job;
use crate::sync::{locked, wait};
use crate::wal::Wal;

/// An append with entries that would leave less than this in the active segment waits for the next
/// segment to be created. It matches the space that `capacity` reserves for control records, and is
/// likewise limited to a sixteenth of the segment.
const NEAR_END_BYTES: u64 = 64 * 1024;

/// Shares a [`Wal`] between threads. It runs one background thread that commits, and one that
/// preallocates and removes segments.
///
/// [`open`](Committer::open), [`append_durable`](Committer::append_durable),
/// [`reader`](Committer::reader) and [`drop_prefix_durable`](Committer::drop_prefix_durable) are
/// enough for most programs. [`append`](Committer::append) and [`wait`](Committer::wait) give
/// control over terms, metadata and truncation.
///
/// A ticket completes only when a sync that *started* after its bytes were written has returned.
/// After a failure, all current and future waiters receive the same error.
#[derive(Debug)]
pub struct Committer {
    pub(crate) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// The cached reader, so that short-lived readers do not each copy the segment index.
    pub(crate) reader: OnceLock<Reader>,
    pub(crate) recovery: Option<Recovery>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// The directory of the log, for errors.
    pub(crate) path: String,
    /// The queue of asynchronous appends. The committing thread sleeps on it while it is idle.
    pub(crate) inbox: Arc<Inbox>,
    /// Whether there is an observer. Only the committing thread calls it, so [`Shared::commit`]
    /// must then leave the flush to that thread.
    is_observed: bool,
    /// Writers wait here for their batch. Even and odd batches use separate condition variables, so
    /// that the completion of a batch does not wake the writers of the next one.
    done: [Condvar; 2],
    /// Writers whose append needs the next segment wait here until it is created.
    made: Condvar,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) wal: Option<Wal>,
    /// The number of the batch that is being staged.
    batch: u64,
    /// The newest ticket in the batch that is being written.
    writing: Option<Ticket>,
    /// Whether the committing thread is asleep and has not been notified yet.
    is_idle: bool,
    is_stopping: bool,
    /// The ticket, index and reply of each staged asynchronous append, in ticket order.
    staged: VecDeque<(Ticket, u64, Reply)>,
    /// Rejected asynchronous appends. Their futures are completed after the mutex is released.
    rejected: Vec<(AppendError, Reply)>,
    /// Whether asynchronous appends are waiting in the inbox for the next batch or segment.
    has_backlog: bool,
}

/// The result of a commit, as passed to the observer of [`Committer::start`].
pub type CommitOutcome = Result<Ticket, WalError>;

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    fn done(&self, batch: u64) -> &Condvar {
        let [even, odd] = &self.done;
        if batch.is_multiple_of(2) { even } else { odd }
    }

    /// Runs `act` on the log, and wakes all waiters if it changed the durable ticket, the poison
    /// state or the presence of a spare segment. Returns `None` if the committer has stopped.
    ///
    /// These can change outside the background threads. Staging commits a full batch synchronously
    /// and may create the next segment itself, and a truncation of all staged entries makes their
    /// tickets durable without a flush.
    pub(crate) fn act<T>(&self, state: &mut State, act: impl FnOnce(&mut Wal) -> T) -> Option<T> {
        let wal = state.wal.as_mut()?;
        let awaited = |wal: &Wal| (wal.durable_ticket(), wal.poison.is_some(), wal.spare.is_some());
        let before = awaited(wal);
        let result = act(wal);
        if before != awaited(wal) {
            self.done.iter().for_each(Condvar::notify_all);
            self.made.notify_all();
        }
        Some(result)
    }

    /// Releases the mutex, and then wakes the committing thread if it is idle. In the opposite
    /// order, the thread would wake only to block on the mutex. Clearing `is_idle` saves later
    /// writers a redundant notification.
    pub(crate) fn release(&self, mut state: MutexGuard<'_, State>) {
        let is_idle = std::mem::take(&mut state.is_idle);
        drop(state);
        if is_idle {
            self.inbox.call();
        }
    }

    fn wake_all(&self) {
        self.inbox.call();
        self.done.iter().for_each(Condvar::notify_all);
        self.made.notify_all();
    }

    /// Stages what `build` returns, after waiting for space in a batch and a segment. Returns the
    /// ticket and the new last position. The caller must pass the guard to `release` or `commit`.
    pub(crate) fn stage(
        &self,
        mut build: impl FnMut(Position) -> Append,
    ) -> (MutexGuard<'_, State>, Result<(Ticket, Position), AppendError>) {
        let mut state = self.lock();
        loop {
            let Some(wal) = &state.wal else {
                return (state, Err(AppendError::Stopped));
            };
            let append = build(wal.last());
            // A poisoned log rejects the append immediately, because the flush or job that the
            // append would wait for may never finish.
            let is_poisoned = wal.poison.is_some();
            if !is_poisoned && wal.awaits_successor(&append.entries, append.reset) {
                state = wait(&self.made, state);
                continue;
            }
            if is_poisoned || wal.can_stage_now(&append) {
                let staged = self.act(&mut state, |wal| Ok((wal.stage(append)?, wal.last())));
                return (state, staged.unwrap_or(Err(AppendError::Stopped)));
            }
            // The batch that is being staged is full, so the one before it must complete first.
            let before = state.batch.saturating_sub(1);
            state = wait(self.done(before), state);
        }
    }

    /// Blocks until a ticket that the caller has just staged is durable. If the committing thread
    /// is idle and there is no observer, the flush runs on the calling thread.
    pub(crate) fn commit<'s>(
        &'s self,
        mut state: MutexGuard<'s, State>,
        ticket: Ticket,
    ) -> Result<(), WalError> {
        if !state.is_idle {
            return self.wait(state, ticket);
        }
        let begun = if self.is_observed { None } else { self.act(&mut state, Wal::begin_commit) };
        let Some(Ok(Some(flush))) = begun else {
            self.release(state);
            return self.wait(self.lock(), ticket);
        };
        // Other writers need not wake the committing thread during the flush. This thread wakes it
        // afterwards if there is work.
        state.is_idle = false;
        let panic_guard = PanicGuard { shared: self };
        let (mut state, batch, outcome) = self.flush(state, flush);
        // The guard must not mistake an earlier panic of the caller for one in the flush.
        std::mem::forget(panic_guard);
        let has_work = state.has_work();
        state.is_idle = !has_work;
        drop(state);
        if has_work {
            self.inbox.call();
        }
        self.done(batch).notify_all();
        outcome.map(drop).inspect_err(|_| self.wake_all())
    }

    fn wait<'s>(
        &'s self,
        mut state: MutexGuard<'s, State>,
        ticket: Ticket,
    ) -> Result<(), WalError> {
        loop {
            let Some(wal) = &state.wal else { return Err(WalError::Stopped) };
            if wal.durable_ticket() >= ticket {
                return Ok(());
            }
            wal.check_poison()?;
            let is_writing = state.writing.is_some_and(|writing| ticket <= writing);
            let batch = if is_writing { state.batch.saturating_sub(1) } else { state.batch };
            state = wait(self.done(batch), state);
        }
    }

    /// Runs a flush without the mutex and finishes the commit. Returns the number of the batch,
    /// whose waiters the caller must wake.
    fn flush<'s>(
        &'s self,
        mut state: MutexGuard<'s, State>,
        flush: Flush,
    ) -> (MutexGuard<'s, State>, u64, CommitOutcome) {
        let batch = state.batch;
        state.batch = batch.saturating_add(1);
        state.writing = state.wal.as_ref().map(Wal::newest_ticket);
        // Blocking appends fill the next batch during the flush. The inbox goes first in every
        // second batch, so neither can starve the other.
        if state.has_backlog && batch.is_multiple_of(2) {
            self.admit(&mut state, 1);
        }
        drop(state);
        let done = flush.run();
        let mut state = self.lock();
        state.writing = None;
        let wal = state.wal.as_mut().ok_or(WalError::Stopped);
        let outcome = wal.and_then(|wal| wal.finish_commit(done));
        (state, batch, outcome)
    }

    /// Stages up to `count_max` asynchronous appends, as far as they fit without waiting.
    fn admit(&self, state: &mut State, count_max: usize) {
        let mut left = self.inbox.len();
        for _ in 0..left.min(count_max) {
            let Some(wal) = &state.wal else { break };
            let fits = |entry: &Entry| {
                let entries = slice::from_ref(entry);
                wal.fits_in_batch(entries) && !wal.awaits_successor(entries, None)
            };
            let Some(Request { entry, reply }) = self.inbox.pop_if(fits) else { break };
            left = left.saturating_sub(1);
            let append = entry.into_append_after(wal.last());
            let staged = self.act(state, |wal| Ok((wal.stage(append)?, wal.last())));
            match staged.unwrap_or(Err(AppendError::Stopped)) {
                Ok((ticket, last)) => state.staged.push_back((ticket, last.index, reply)),
                Err(error) => state.rejected.push((error, reply)),
            }
        }
        state.has_backlog = left > 0 && self.inbox.len() > 0;
    }

    /// Releases the mutex, wakes the threads that wait for the `finished` batch, and completes the
    /// futures whose results are known.
    fn reply(&self, mut state: MutexGuard<'_, State>, finished: Option<u64>) {
        let durable = state.wal.as_ref().map(Wal::durable_ticket);
        let count = state.staged.partition_point(|(ticket, ..)| Some(*ticket) <= durable);
        let committed: Vec<_> = state.staged.drain(..count).collect();
        let rejected = std::mem::take(&mut state.rejected);
        drop(state);
        if let Some(batch) = finished {
            self.done(batch).notify_all();
        }
        committed.into_iter().for_each(|(_, index, reply)| reply.send(Ok(index)));
        for (error, reply) in rejected {
            reply.send(Err(WriteError::rejected(&self.path, error)));
        }
    }
}

impl State {
    /// Whether the committing thread has something to do.
    fn has_work(&self) -> bool {
        let needs_thread = |wal: &Wal| wal.durable_ticket() < wal.newest_ticket() || wal.has_job();
        let has_futures = self.has_backlog || !self.staged.is_empty() || !self.rejected.is_empty();
        has_futures || self.wal.as_ref().is_some_and(needs_thread)
    }
}

impl Wal {
    /// Whether an append should wait for the next segment, which a job is creating or will create
    /// after the flush in flight.
    ///
    /// Otherwise, staging would cancel the job and create the segment synchronously. That would
    /// repeat the job's work and block all writers on the mutex.
    fn awaits_successor(&self, entries: &[Entry], reset: Option<Position>) -> bool {
        let is_coming = match &self.reserved {
            Some(reservation) => reservation.is_shared(),
            None => self.in_flight.is_some() && !self.is_creation_paused,
        };
        if self.spare.is_some() || !is_coming {
            return false;
        }
        let bytes = self.staged_bytes_with(entries);
        let near = NEAR_END_BYTES.min(self.active.capacity / 16);
        let kept = if entries.is_empty() { 0 } else { near };
        reset.is_some() || bytes.saturating_add(kept) > self.active.left()
    }
}

impl Committer {
    /// Takes ownership of a log and starts the two background threads.
    pub fn new(wal: Wal) -> io::Result<Committer> {
        Committer::spawn(wal, None::<fn(CommitOutcome)>)
    }

    /// Like [`new`](Committer::new), but the committing thread calls `observer` after each of its
    /// commits, for programs that prefer a notification to blocking. The observer must not call the
    /// committer.
    pub fn start(
        wal: Wal,
        observer: impl FnMut(CommitOutcome) + Send + 'static,
    ) -> io::Result<Committer> {
        Committer::spawn(wal, Some(observer))
    }

    fn spawn(
        wal: Wal,
        observer: Option<impl FnMut(CommitOutcome) + Send + 'static>,
    ) -> io::Result<Committer> {
        let path = wal.path();
        let state = State { wal: Some(wal), ..State::default() };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            path,
            inbox: Arc::default(),
            is_observed: observer.is_some(),
            done: [Condvar::new(), Condvar::new()],
            made: Condvar::new(),
        });
        let (jobs, orders) = channel();
        let mut committer = Committer {
            shared: Arc::clone(&shared),
            threads: Vec::new(),
            reader: OnceLock::new(),
            recovery: None,
        };
        let maker = Arc::clone(&shared);
        let create = Builder::new().name("wal-segments".into()).spawn(move || {
            let _panic_guard = PanicGuard { shared: &maker };
            run_jobs(&maker, &orders);
        });
        committer.threads.push(create?);
        let commit = Builder::new().name("wal-commit".into()).spawn(move || {
            let _reply_guard = ReplyGuard { shared: &shared };
            let _panic_guard = PanicGuard { shared: &shared };
            run_commits(&shared, observer, &jobs);
        });
        committer.threads.push(commit?);
        Ok(committer)
    }

    /// Stages the append that `build` returns, and returns its ticket.
    ///
    /// `build` receives the last position of the log and runs under the mutex, so no other writer
    /// can change that position. If the append must wait for a flush or for the next segment,
    /// `build` is called again afterwards.
    ///
    /// The append is **not durable** when this returns. Pass the ticket to
    /// [`wait`](Committer::wait), or use [`append_durable`](Committer::append_durable).
    pub fn append(&self, build: impl FnMut(Position) -> Append) -> Result<Ticket, AppendError> {
        let (state, staged) = self.shared.stage(build);
        self.shared.release(state);
        staged.map(|(ticket, _)| ticket)
    }

    /// Blocks until all changes up to and including `ticket` are durable.
    pub fn wait(&self, ticket: Ticket) -> Result<(), WalError> {
        self.shared.wait(self.shared.lock(), ticket)
    }

    /// Runs a closure with exclusive access to the log. Returns `None` if the committer has
    /// stopped.
    ///
    /// Use it to inspect the log, or to stage a prefix removal and then [`wait`](Committer::wait)
    /// for its ticket. The closure blocks all writers, so read entries with a
    /// [`reader`](Committer::reader) instead.
    pub fn with<T>(&self, look: impl FnOnce(&mut Wal) -> T) -> Option<T> {
        let mut state = self.shared.lock();
        let seen = self.shared.act(&mut state, look);
        self.shared.release(state);
        seen
    }

    /// Commits all staged and queued appends, stops the threads, and returns the log. Its readers
    /// continue to work until it is closed or dropped.
    pub fn stop(mut self) -> Result<Wal, WalError> {
        self.join();
        let wal = self.shared.lock().wal.take().ok_or(WalError::Stopped)?;
        wal.check_poison()?;
        Ok(wal)
    }

    fn join(&mut self) {
        self.shared.lock().is_stopping = true;
        self.shared.wake_all();
        // A waker that owns the committer can drop it on the committing thread, which cannot join
        // itself. The threads are then detached, and exit when they find that the log is gone.
        if self.threads.iter().any(|it| it.thread().id() == thread::current().id()) {
            self.threads.clear();
        }
        // The committing thread is joined first. It owns the sender of the job channel, and the
        // segment thread exits only when that channel closes.
        while let Some(thread) = self.threads.pop() {
            // A panic has already been printed, and `PanicGuard` has poisoned the log.
            let _ = thread.join();
        }
    }
}

impl Drop for Committer {
    fn drop(&mut self) {
        self.join();
        self.shared.lock().wal = None;
        self.shared.wake_all();
    }
}

/// Poisons the log and wakes all waiters if the current thread panics. The in-memory state may be
/// inconsistent after a panic, and the waiters would otherwise block forever.
struct PanicGuard<'s> {
    shared: &'s Shared,
}

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        if let Some(wal) = &mut self.shared.lock().wal {
            let cause = io::Error::other("a log writer thread panicked");
            let failure = Failure::new("serve", wal.path(), cause);
            wal.set_poison(failure);
        }
        self.shared.wake_all();
    }
}

/// Completes all remaining futures when the committing thread ends, for whatever reason.
struct ReplyGuard<'s> {
    shared: &'s Shared,
}

impl Drop for ReplyGuard<'_> {
    fn drop(&mut self) {
        let Shared { path, inbox, .. } = self.shared;
        self.shared.reply(self.shared.lock(), None);
        let mut state = self.shared.lock();
        let poison = state.wal.as_ref().and_then(|wal| wal.poison.clone());
        let staged = std::mem::take(&mut state.staged);
        drop(state);
        inbox.close(path, poison.clone());
        let error =
            WriteError::unconfirmed(path, poison.map_or(WalError::Stopped, WalError::Poisoned));
        staged.into_iter().for_each(|(.., reply)| reply.send(Err(error.clone())));
    }
}

/// The main loop of the committing thread.
fn run_commits(
    shared: &Shared,
    mut observer: Option<impl FnMut(CommitOutcome)>,
    jobs: &Sender<Job>,
) {
    let mut observe = |outcome| observer.as_mut().map(|observer| observer(outcome));
    loop {
        let mut state = shared.lock();
        state.is_idle = false;
        if let Some(job) = shared.act(&mut state, Wal::take_job).flatten() {
            // The send fails only if the segment thread has exited, and then the log is ending.
            let _ = jobs.send(job);
        }
        shared.admit(&mut state, usize::MAX);
        let flush = match shared.act(&mut state, Wal::begin_commit) {
            None => return,
            Some(Ok(Some(flush))) => flush,
            Some(Ok(None)) if state.is_stopping && !state.has_backlog => return,
            Some(Ok(None)) => {
                state.is_idle = true;
                shared.reply(state, None);
                shared.inbox.sleep();
                continue;
            }
            Some(Err(error)) => {
                drop(state);
                observe(Err(error));
                shared.wake_all();
                return;
            }
        };
        let (state, batch, outcome) = shared.flush(state, flush);
        shared.reply(state, Some(batch));
        let is_over = outcome.is_err();
        observe(outcome);
        if is_over {
            shared.wake_all();
            return;
        }
    }
}

/// The main loop of the segment thread, which preallocates segments and removes obsolete ones.
fn run_jobs(shared: &Shared, orders: &Receiver<Job>) {
    for job in orders {
        let done = job.run();
        let mut state = shared.lock();
        // The result can be ignored. If the job poisoned the log, `act` wakes the waiters. After
        // any other failure, the log creates the segment on demand, or retries the removal after
        // later commits.
        if shared.act(&mut state, |wal| wal.finish_job(done)).is_none() {
            return;
        }
        shared.release(state);
        shared.made.notify_all();
    }
}
