//! Loads stored values on helper threads, because a worker may share the thread of the event loop.

use std::sync::Arc;

use tokio::task::spawn_blocking;

use super::handle::Handle;
use crate::service::{ErrorKind, ServiceError};
use crate::store::{HasValues, LoadError, Unloaded};

/// The number of results whose values a server loads at a time.
pub(super) const LOADS_MAX: usize = 16;

impl Handle {
    /// Completes a result. It does not wait if all values are inline.
    ///
    /// # Errors
    /// A stored value cannot be read.
    pub async fn load<T>(&self, unloaded: Unloaded<T>) -> Result<T, ServiceError>
    where
        T: HasValues + Send + 'static,
    {
        let unloaded = match unloaded.ready() {
            Ok(complete) => return Ok(complete),
            Err(unloaded) => unloaded,
        };
        // The box keeps the futures of all reads small.
        Box::pin(async {
            let permit = Arc::clone(self.loads()).acquire_owned().await;
            // The permit stays with the thread, which continues if the request is cancelled.
            let loading = spawn_blocking(move || (unloaded.load(), drop(permit)).0);
            Ok(loading.await.map_err(|_| ServiceError::shutting_down())??)
        })
        .await
    }
}

impl From<LoadError> for ServiceError {
    fn from(error: LoadError) -> ServiceError {
        ServiceError::not_applied(ErrorKind::NotReady, format!("{error}; use another server"))
    }
}
