//! A log shared by many threads: one thread commits, and takes along everything that was appended
//! while its last fdatasync ran. There is no timer: an idle log commits at once, a busy one groups
//! by itself.
//!
//! A blocking durable write that finds the committing thread idle runs the flush on its own thread.
//! That saves a lone writer two thread switches for each sync.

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

/// An append that comes this near to the end of a segment waits for the successor that is being
/// made. It is what the log keeps for records without entries while it has no successor; in small
/// segments that is a sixteenth.
const NEAR_END_BYTES: u64 = 64 * 1024;

/// Owns a [`Wal`] together with a thread that commits it and one that makes segments ahead.
///
/// [`open`](Committer::open), [`append_durable`](Committer::append_durable),
/// [`reader`](Committer::reader) and [`drop_prefix_durable`](Committer::drop_prefix_durable) are
/// enough for most programs. [`append`](Committer::append) and [`wait`](Committer::wait) give
/// control over terms, metadata and truncation.
///
/// A ticket completes only when a sync that *started* after its bytes were written has returned.
/// After a failure every waiter, present and future, is told the same cause.
#[derive(Debug)]
pub struct Committer {
    pub(crate) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// Kept so that short-lived readers do not copy the segment index again and again.
    pub(crate) reader: OnceLock<Reader>,
    pub(crate) recovery: Option<Recovery>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// The directory of the log, for errors.
    pub(crate) path: String,
    /// The committing thread waits here for something to commit.
    pub(crate) inbox: Arc<Inbox>,
    /// An observer is told of commits on the committing thread, so callers must not commit.
    is_observed: bool,
    /// Callers wait here for their batch, those of even and of odd ones apart, so that a batch
    /// that completes does not wake those of the next.
    done: [Condvar; 2],
    /// Callers whose append belongs into the next segment wait here until it is made.
    made: Condvar,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) wal: Option<Wal>,
    /// The number of the batch that is being staged.
    batch: u64,
    /// The newest ticket in the batch that is being written.
    writing: Option<Ticket>,
    /// The committing thread sleeps, and nobody has called it yet.
    is_idle: bool,
    is_stopping: bool,
    /// Asynchronous appends that are staged: their tickets, which ascend, and their indexes.
    staged: VecDeque<(Ticket, u64, Reply)>,
    /// Asynchronous appends that failed, until the mutex is released to complete their futures.
    rejected: Vec<(AppendError, Reply)>,
    /// Asynchronous appends wait in the inbox for the next batch or the next segment.
    has_backlog: bool,
}

/// What the committing thread tells its observer.
pub type CommitOutcome = Result<Ticket, WalError>;

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    fn done(&self, batch: u64) -> &Condvar {
        let [even, odd] = &self.done;
        if batch.is_multiple_of(2) { even } else { odd }
    }

    /// Lets `act` do something to the log, and wakes whoever waits for what came of it.
    ///
    /// Not only the committing thread makes tickets durable: staging commits in place when a batch
    /// is full, and what cuts away everything staged leaves nothing to be written. Staging can also
    /// create the next segment in place, and then no job reports it.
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

    /// Lets go of the state and calls the committing thread, in this order: called while the
    /// mutex is taken, it would wake only to sleep again. One caller calls for all.
    pub(crate) fn release(&self, mut state: MutexGuard<'_, State>) {
        let is_idle = std::mem::take(&mut state.is_idle);
        drop(state);
        if is_idle {
            self.inbox.call();
        }
    }

    fn wake_everyone(&self) {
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
            // A poisoned log refuses at once; what it waits for may never come back.
            let is_poisoned = wal.poison.is_some();
            if !is_poisoned && wal.awaits_successor(&append.entries, append.reset) {
                state = wait(&self.made, state);
                continue;
            }
            if is_poisoned || wal.fits_behind_flush(&append) {
                let staged = self.act(&mut state, |wal| Ok((wal.stage(append)?, wal.last())));
                return (state, staged.unwrap_or(Err(AppendError::Stopped)));
            }
            // The batch that is being staged is full, so the one before it must complete first.
            let before = state.batch.saturating_sub(1);
            state = wait(self.done(before), state);
        }
    }

    /// Makes a ticket durable that the caller has just staged.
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
        // Other callers need not wake the committing thread during the flush. This one does so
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
        outcome.map(drop).inspect_err(|_| self.wake_everyone())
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
    /// Whether an append should wait for the segment that a job is making, or will be as soon as
    /// the flush that is out has returned.
    ///
    /// Without waiting the log would take the reservation from the job and make the segment itself:
    /// all that the job has written would be written again, and everyone would stand still
    /// meanwhile.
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
    /// Takes over a log and starts its two threads.
    pub fn new(wal: Wal) -> io::Result<Committer> {
        Committer::spawn(wal, None::<fn(CommitOutcome)>)
    }

    /// Takes over a log. `observer` is called on the committing thread after every commit, for
    /// callers that do not wait but want to be told; it must not call back into the committer.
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
            commit_all(&shared, observer, &jobs);
        });
        committer.threads.push(commit?);
        Ok(committer)
    }

    /// Stages what `build` makes of the last position in the log, which no other caller can move
    /// meanwhile. If it has to wait, for the disk to catch up or for the next segment, `build` is
    /// called again.
    ///
    /// The append is **not durable** when this returns. Pass the ticket to
    /// [`wait`](Committer::wait), or use [`append_durable`](Committer::append_durable).
    pub fn append(&self, build: impl FnMut(Position) -> Append) -> Result<Ticket, AppendError> {
        let (state, staged) = self.shared.stage(build);
        self.shared.release(state);
        staged.map(|(ticket, _)| ticket)
    }

    /// Waits until everything up to a ticket is durable.
    pub fn wait(&self, ticket: Ticket) -> Result<(), WalError> {
        self.shared.wait(self.shared.lock(), ticket)
    }

    /// Looks at the log, or stages more than [`append`](Committer::append) can: a prefix removal,
    /// whose ticket can be [waited](Committer::wait) for. All writers wait meanwhile, so read
    /// entries with a [`reader`](Committer::reader) instead. `None` if the committer was stopped.
    pub fn with<T>(&self, look: impl FnOnce(&mut Wal) -> T) -> Option<T> {
        let mut state = self.shared.lock();
        let seen = self.shared.act(&mut state, look);
        self.shared.release(state);
        seen
    }

    /// Commits what is staged or queued, ends the threads, and gives the log back. Its readers
    /// continue to work until it is closed or dropped.
    pub fn stop(mut self) -> Result<Wal, WalError> {
        self.join();
        let wal = self.shared.lock().wal.take().ok_or(WalError::Stopped)?;
        wal.check_poison()?;
        Ok(wal)
    }

    fn join(&mut self) {
        self.shared.lock().is_stopping = true;
        self.shared.wake_everyone();
        // A waker that owns the committer can drop it on the committing thread, which cannot wait
        // for itself. Both threads end when they find the log gone.
        if self.threads.iter().any(|it| it.thread().id() == thread::current().id()) {
            self.threads.clear();
        }
        // The committing thread ends first: it holds the other one's orders.
        while let Some(thread) = self.threads.pop() {
            // A thread that panicked has printed why, and has left the log as after a crash.
            let _ = thread.join();
        }
    }
}

impl Drop for Committer {
    fn drop(&mut self) {
        self.join();
        self.shared.lock().wal = None;
        self.shared.wake_everyone();
    }
}

/// Poisons the log if the thread that holds it panics: nobody would ever wake those who wait, and
/// what the log has in memory may be half done.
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
        self.shared.wake_everyone();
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

/// The committing thread.
fn commit_all(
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
                shared.wake_everyone();
                return;
            }
        };
        let (state, batch, outcome) = shared.flush(state, flush);
        shared.reply(state, Some(batch));
        let is_over = outcome.is_err();
        observe(outcome);
        if is_over {
            shared.wake_everyone();
            return;
        }
    }
}

/// The thread that makes segments ahead and removes old ones.
fn run_jobs(shared: &Shared, orders: &Receiver<Job>) {
    for job in orders {
        let done = job.run();
        let mut state = shared.lock();
        // A poisoned log has told everyone by itself. Any other failure costs time only: the log
        // makes its segment itself, and what was not removed goes at the next opening.
        if shared.act(&mut state, |wal| wal.finish_job(done)).is_none() {
            return;
        }
        shared.release(state);
        shared.made.notify_all();
    }
}
