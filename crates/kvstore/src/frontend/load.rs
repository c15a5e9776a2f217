//! Loads stored values on helper threads, because a worker may share the thread of the event loop.

use std::time::Duration;

use tokio::time::timeout;

use super::handle::Handle;
use super::pool::WorkerPool;
use crate::service::{ErrorKind, ServiceError, ValueCheck};
use crate::store::{HasValues, Unloaded};

/// A request or a watch hub waits for its values at most this long.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl Handle {
    /// Completes a result. It does not wait if all values are in memory.
    ///
    /// # Errors
    /// A stored value cannot be read, or not in time.
    pub async fn load<T>(&self, unloaded: Unloaded<T>) -> Result<T, ServiceError>
    where
        T: HasValues + Send + 'static,
    {
        let unloaded = match unloaded.without_wait() {
            Ok(complete) => return Ok(complete),
            Err(unloaded) => unloaded,
        };
        let loading = async {
            let loaded = self.loads().run(move || unloaded.load()).await;
            Ok(loaded.ok_or_else(ServiceError::shutting_down)??)
        };
        // The box keeps the futures of all reads small.
        Box::pin(timeout(WAIT_MAX, loading)).await.unwrap_or_else(|_| {
            let message = "reading stored values has timed out; use another server";
            Err(ServiceError::not_applied(ErrorKind::NotReady, message))
        })
    }
}

impl WorkerPool {
    /// Runs a check of the service on the threads that load values.
    pub(crate) async fn run_check(&self, check: ValueCheck) {
        self.handle().loads().run(move || check.run()).await;
    }
}
