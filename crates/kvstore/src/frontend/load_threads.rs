//! The threads that wait for value files. Requests wait for them, so they do not have the low
//! priority of the other helper threads.

use std::io;
use std::sync::Arc;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

/// The number of results whose values a server loads at a time.
const THREADS_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct LoadThreads {
    /// Only its pool of blocking threads is used. It is `None` while it is dropped.
    pool: Option<Runtime>,
    /// A request that is cancelled while it waits for a permit leaves no work behind.
    permits: Arc<Semaphore>,
}

impl LoadThreads {
    pub(super) fn new() -> io::Result<LoadThreads> {
        let mut pool = Builder::new_current_thread();
        let pool = Some(pool.thread_name("kvctl-load").max_blocking_threads(THREADS_MAX).build()?);
        Ok(LoadThreads { pool, permits: Arc::new(Semaphore::new(THREADS_MAX)) })
    }

    /// Returns `None` if the server is stopping.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        load: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        // The permit stays with the thread, which continues if the request is cancelled.
        self.pool.as_ref()?.spawn_blocking(move || (load(), drop(permit)).0).await.ok()
    }
}

impl Drop for LoadThreads {
    fn drop(&mut self) {
        self.pool.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
