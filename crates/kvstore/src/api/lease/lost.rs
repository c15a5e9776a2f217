//! The future that completes when a lease or a lock is lost.

use crate::api::blocking::block_on;
use crate::api::error::Error;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// A future that completes with the cause when a lease or a lock is lost. Created by
/// [`LeaseGuard::lost`](crate::LeaseGuard::lost) and [`LockGuard::lost`](crate::LockGuard::lost).
/// It is cancel safe.
#[must_use = "this future does nothing until it is awaited"]
pub struct Lost<'a>(pub(super) Pin<Box<dyn Future<Output = Error> + Send + Sync + 'a>>);

impl Lost<'_> {
    /// Blocks the current thread until the lease or lock is lost, and returns the cause. Returns an
    /// [`Unexpected`](crate::ErrorKind::Unexpected) error if a thread could not be started.
    #[must_use]
    pub fn wait(self) -> Error {
        block_on(self).unwrap_or_else(|error| error)
    }

    /// Like [`wait`](Self::wait), but returns `None` if the lease or lock is still held after
    /// `timeout`.
    #[must_use]
    pub fn wait_timeout(self, timeout: Duration) -> Option<Error> {
        block_on(async { tokio::time::timeout(timeout, self).await.ok() }).unwrap_or_else(Some)
    }
}

impl Future for Lost<'_> {
    type Output = Error;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Error> {
        self.0.as_mut().poll(context)
    }
}

impl fmt::Debug for Lost<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Lost").finish_non_exhaustive()
    }
}
