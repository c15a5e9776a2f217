//! Runs reads of any size without delaying the heartbeats of the event loop, which may share this
//! thread. A read is tried with a small limit on its work, and repeated with larger ones. Only the
//! last attempt has a thread of its own, and may wait for the stored values that it compares.

use std::sync::Arc;
use std::time::Duration;

use kvstore::store::{ReadError, Work};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Status;

use crate::errors;
use crate::rpc::Call;

/// The work that any number of calls may do between two turns of the event loop.
const SMALL_WORK: u64 = 256;

/// The work that one call at a time may do on a worker's thread: about a millisecond.
const MEDIUM_WORK: u64 = 8192;

/// The most work that one request may take.
const WORK_MAX: u64 = 32_000_000;

/// The number of large reads that run at a time, each on a thread of its own.
const THREADS_MAX: usize = 2;

/// The number of entries that the results of large reads may hold together, at 16 bytes each.
const HELD_ENTRIES_MAX: u32 = 16 << 20;

/// A waiting read keeps its view of the store in memory, so it may not wait for longer than this.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The result of a read, and its share of [`HELD_ENTRIES_MAX`].
pub(crate) type Held<T> = (T, Option<OwnedSemaphorePermit>);

struct LargeReads {
    threads: Arc<Semaphore>,
    entries: Arc<Semaphore>,
}

impl Default for LargeReads {
    fn default() -> LargeReads {
        let entries = Arc::new(Semaphore::new(HELD_ENTRIES_MAX as usize));
        LargeReads { threads: Arc::new(Semaphore::new(THREADS_MAX)), entries }
    }
}

/// Runs `read`, whose result holds `entries_of` entries of the store.
pub(crate) async fn evaluate<T: Send + 'static>(
    call: &Call,
    entries_of: fn(&T) -> usize,
    read: impl Fn(&mut Work) -> Result<T, ReadError> + Send + 'static,
) -> Result<Held<T>, Status> {
    match read(&mut Work::inline(SMALL_WORK)) {
        Err(ReadError::TooMuchWork) => {}
        result => return Ok((result.map_err(status)?, None)),
    }
    let in_turn = evaluate_in_turn(call, entries_of, DropOffThread::new(read));
    Box::pin(timeout(WAIT_MAX, in_turn)).await.map_err(|_| errors::too_many_requests())?
}

async fn evaluate_in_turn<T: Send + 'static, R>(
    call: &Call,
    entries_of: fn(&T) -> usize,
    mut read: DropOffThread<R>,
) -> Result<Held<T>, Status>
where
    R: Fn(&mut Work) -> Result<T, ReadError> + Send + 'static,
{
    call.take_turn().await;
    match read.0.as_ref().map(|read| read(&mut Work::inline(MEDIUM_WORK))) {
        Some(Err(ReadError::TooMuchWork)) | None => {}
        Some(result) => return Ok((result.map_err(status)?, None)),
    }
    let large = call.shared::<LargeReads>();
    let thread = Arc::clone(&large.threads).acquire_owned().await.map_err(|_| errors::stopped())?;
    // The permit stays with the thread, which goes on if the call is cancelled.
    let read = read.0.take().ok_or_else(errors::stopped)?;
    let running = spawn_blocking(move || (read(&mut Work::blocking(WORK_MAX)), thread));
    let (result, _thread) = running.await.map_err(|_| errors::stopped())?;
    let result = result.map_err(status)?;
    // No further read starts on this thread until the result is accounted for.
    let entries = u32::try_from(entries_of(&result)).unwrap_or(u32::MAX).min(HELD_ENTRIES_MAX);
    let held = Arc::clone(&large.entries).acquire_many_owned(entries).await;
    Ok((result, held.ok()))
}

fn status(error: ReadError) -> Status {
    match error {
        ReadError::Rejected(rejection) => errors::rejection(rejection),
        ReadError::Load(error) => errors::service(error.into()),
        ReadError::TooMuchWork => Status::resource_exhausted(format!(
            "the request reads more than {WORK_MAX} keys; read smaller ranges, or set a limit"
        )),
    }
}

/// Drops a value on another thread. The last reference to an old view frees all that only it had.
pub(crate) struct DropOffThread<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DropOffThread<T> {
    pub(crate) fn new(value: T) -> DropOffThread<T> {
        DropOffThread(Some(value))
    }

    /// The value, unless it was moved to another thread.
    pub(crate) fn get(&self) -> Option<&T> {
        self.0.as_ref()
    }
}

impl<T: Send + 'static> Drop for DropOffThread<T> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(drop_off_thread);
    }
}

/// Drops a value that takes long to drop.
pub(super) fn drop_off_thread(value: impl Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn_blocking(move || drop(value));
    }
}
