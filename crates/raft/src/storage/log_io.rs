//! Runs the log's writes inline, on a background thread, or under the control of a simulation. The
//! contract is the same in each case: submitted appends complete in order, once they are durable.

use std::fmt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use wal::{Flush, FlushDone};

use super::log_store::LogStore;

/// The thread on which a log writes and syncs.
#[derive(Clone, Debug)]
pub enum LogIo {
    /// The thread that owns the log, which blocks meanwhile. The write path has no handoff between
    /// threads, and requests that arrive during a write share the next one.
    Inline,
    /// A dedicated thread, which wakes the log's owner when a write has finished.
    Thread(Waker),
    /// The caller of [`LogStore::run_flush`], so that a simulation controls the disk's latency.
    Manual,
}

/// Where a log with [`LogIo::Thread`] or [`LogIo::Manual`] runs its next write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteMode {
    /// On the owner's thread, as with [`LogIo::Inline`].
    Inline,
    /// As its [`LogIo`] specifies. Such a log starts in this mode.
    Background,
}

impl LogStore {
    /// Chooses where later writes run. It may be called at any time: a write in flight completes
    /// first, so tickets keep their order. It has no effect on a log with [`LogIo::Inline`].
    pub fn set_write_mode(&mut self, mode: WriteMode) {
        if let Some(flusher) = &mut self.flusher {
            flusher.mode = mode;
        }
    }

    /// Where the next write runs.
    #[must_use]
    pub fn write_mode(&self) -> WriteMode {
        self.flusher.as_ref().map_or(WriteMode::Inline, |flusher| flusher.mode)
    }
}

/// Wakes the owner of a log so that it polls the log. It may be called on any thread.
#[derive(Clone)]
pub struct Waker {
    wake: Arc<dyn Fn() + Send + Sync>,
}

impl Waker {
    /// A waker that calls `wake`.
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self { wake: Arc::new(wake) }
    }
}

impl fmt::Debug for Waker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Waker")
    }
}

/// Runs background writes, one at a time.
#[derive(Debug)]
pub(super) struct Flusher {
    backend: Backend,
    /// Whether a write was started and its result has not been collected.
    is_busy: bool,
    mode: WriteMode,
}

/// The result of a write, and its duration.
pub(super) type TimedFlush = (FlushDone, Duration);

/// Runs a write on this thread and measures it. The duration is only reported to the log's owner.
fn run_timed(flush: Flush) -> TimedFlush {
    let begun = Instant::now();
    (flush.run(), begun.elapsed())
}

#[derive(Debug)]
enum Backend {
    Thread { sender: mpsc::Sender<Flush>, done: Arc<Slot> },
    Manual { waiting: Option<Flush>, done: Option<TimedFlush> },
}

/// Holds the result of a write until the log collects it.
#[derive(Debug, Default)]
struct Slot {
    state: Mutex<SlotState>,
    filled: Condvar,
}

#[derive(Debug, Default)]
struct SlotState {
    done: Option<TimedFlush>,
    /// Whether the thread has exited, so that no further result will arrive.
    has_thread_exited: bool,
    /// Whether the owner waits for `filled`. Notifying costs a system call even without a waiter.
    is_awaited: bool,
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Notifies the log when the thread exits or panics, so that the log does not wait forever.
struct ThreadExitGuard {
    slot: Arc<Slot>,
    waker: Waker,
}

impl Drop for ThreadExitGuard {
    fn drop(&mut self) {
        self.slot.lock().has_thread_exited = true;
        self.slot.filled.notify_all();
        (self.waker.wake)();
    }
}

impl Flusher {
    /// Creates the flusher for `log_io`. Returns `None` for inline writes, or if the thread cannot
    /// be spawned.
    pub(super) fn start(log_io: &LogIo) -> Option<Self> {
        let backend = match log_io {
            LogIo::Inline => None,
            LogIo::Manual => Some(Backend::Manual { waiting: None, done: None }),
            LogIo::Thread(waker) => start_thread(waker.clone()),
        };
        backend.map(|backend| Self { backend, is_busy: false, mode: WriteMode::Background })
    }

    /// Whether a write is in flight, or has finished and has not been collected.
    pub(super) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Starts a write.
    pub(super) fn run(&mut self, flush: Flush) {
        assert!(!self.is_busy, "one write is under way at a time");
        self.is_busy = true;
        match &mut self.backend {
            // If the thread has exited, it has marked the slot, and `is_done` reports that.
            Backend::Thread { sender, .. } => drop(sender.send(flush)),
            Backend::Manual { waiting, .. } => *waiting = Some(flush),
        }
    }

    /// Whether the write in flight has finished, or its thread has exited.
    pub(super) fn is_done(&self) -> bool {
        self.is_busy
            && match &self.backend {
                Backend::Thread { done, .. } => {
                    let state = done.lock();
                    state.done.is_some() || state.has_thread_exited
                }
                Backend::Manual { done, .. } => done.is_some(),
            }
    }

    /// Collects the result of a write. Returns `None` if there is none yet, or if the thread exited
    /// without one.
    pub(super) fn take_done(&mut self) -> Option<TimedFlush> {
        let taken = match &mut self.backend {
            Backend::Thread { done, .. } => done.lock().done.take(),
            Backend::Manual { done, .. } => done.take(),
        };
        self.is_busy &= taken.is_none();
        taken
    }

    /// Waits for the write in flight, if any, and collects its result.
    pub(super) fn wait(&mut self) -> Option<TimedFlush> {
        self.run_waiting();
        if let Backend::Thread { done, .. } = &self.backend
            && self.is_busy
        {
            let mut state = done.lock();
            while state.done.is_none() && !state.has_thread_exited {
                state.is_awaited = true;
                state = done.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
        }
        self.take_done()
    }

    /// Runs the pending write of a manual flusher.
    pub(super) fn run_waiting(&mut self) {
        if let Backend::Manual { waiting, done } = &mut self.backend
            && let Some(flush) = waiting.take()
        {
            *done = Some(run_timed(flush));
        }
    }
}

impl Drop for Flusher {
    /// Waits for the write in flight, which holds the lock of the log's directory.
    fn drop(&mut self) {
        if matches!(self.backend, Backend::Thread { .. }) {
            self.wait();
        }
    }
}

fn start_thread(waker: Waker) -> Option<Backend> {
    let (sender, taken) = mpsc::channel::<Flush>();
    let done = Arc::new(Slot::default());
    let slot = Arc::clone(&done);
    let thread = std::thread::Builder::new().name("log-disk".into()).spawn(move || {
        let ThreadExitGuard { slot, waker } = &ThreadExitGuard { slot, waker };
        // The loop ends when the log is closed and drops the sender.
        for flush in taken {
            let result = run_timed(flush);
            let mut state = slot.lock();
            state.done = Some(result);
            if std::mem::take(&mut state.is_awaited) {
                slot.filled.notify_all();
            }
            drop(state);
            (waker.wake)();
        }
    });
    thread.ok().map(|_| Backend::Thread { sender, done })
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::SimDisk;

    use super::super::log_store::{LogOptions, Preallocation, SnapshotBasis};
    use super::super::unreadable_segments::UnreadableSegments;
    use super::*;
    use crate::node::{Append, Configuration, Entry, EntryKind, Index, Payload, Term, Ticket};

    fn open(disk: &SimDisk, options: &LogOptions) -> LogStore {
        let none = UnreadableSegments::Segments(Vec::new());
        LogStore::open(disk.disk(), options, SnapshotBasis::Nothing, &none).unwrap().0
    }

    /// The append with ticket `n` holds entry `n + 1`, after the first configuration.
    fn append(ticket: u64) -> Append {
        let (index, payload) = (Index(ticket + 1), Payload::new("a"));
        let entries = Entry { index, term: Term(1), kind: EntryKind::Command, payload }.into();
        let (ticket, repairs) = (Ticket(ticket), Vec::new());
        Append { ticket, hard_state: None, reset: None, truncate_after: None, entries, repairs }
    }

    /// Runs the steps that the digits of `steps` name. Then it completes all appends, if the next
    /// digit is even, and closes the log.
    fn run(mut steps: u32) {
        let (preallocation, log_io) = (Preallocation::Inline, LogIo::Manual);
        let options =
            LogOptions { preallocation, log_io, ..LogOptions::with_segment_bytes(16 << 10) };
        let disk = SimDisk::new();
        LogStore::create_with_members(disk.disk(), &options, &Configuration::default()).unwrap();
        let (mut log, mut submitted, mut completed) = (open(&disk, &options), 1, Vec::new());
        log.submit(append(1)).unwrap();
        for _ in 0..STEPS {
            match (steps % KINDS, log.write_mode()) {
                (0, WriteMode::Inline) => log.set_write_mode(WriteMode::Background),
                (0, WriteMode::Background) => log.set_write_mode(WriteMode::Inline),
                (1, _) => {
                    submitted += 1;
                    log.submit(append(submitted)).unwrap();
                }
                (2, _) => completed.extend(log.complete().unwrap()),
                _ => log.compact(Index(1)).unwrap(),
            }
            steps /= KINDS;
        }
        while steps.is_multiple_of(2) && (log.is_pending() || log.is_flushing()) {
            log.run_flush();
            completed.extend(log.complete().unwrap());
            let is_idle = !log.is_flushing() && !log.is_pending();
            assert!(is_idle || log.write_mode() == WriteMode::Background);
        }
        let count = if steps.is_multiple_of(2) { submitted } else { completed.len() as u64 };
        assert_eq!(completed, (1..=count).map(Ticket).collect::<Vec<_>>());
        log.close().unwrap();
        assert_eq!(open(&disk, &options).last().index, Index(submitted + 1));
    }

    const KINDS: u32 = 4;
    const STEPS: u32 = 5;

    #[test]
    fn the_mode_may_change_between_any_two_calls() {
        (0..2 * KINDS.pow(STEPS)).for_each(run);
    }
}
