//! Measures what fills the store. That visits every version under a prefix, so a server runs one
//! measurement at a time, on a helper thread.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::handle::Handle;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::store::usage::{UsageQuery, UsageReport};
use crate::store::{FeatureLevel, Keys};
use crate::wire::Consistency;

impl Handle {
    /// The caller needs permission to read all keys with the prefix.
    ///
    /// # Errors
    /// As for [`call`](Self::call), or the query is invalid.
    pub async fn usage(
        &self,
        caller: Caller,
        (query, consistency): (UsageQuery, Consistency),
        timeout: Duration,
    ) -> Result<UsageReport, ServiceError> {
        query.validate().map_err(|why| ServiceError::not_applied(ErrorKind::Invalid, why))?;
        let (deadline, keys) = (Instant::now() + timeout, Keys::Prefix(query.prefix.clone()));
        let read = |consistency| {
            self.read(
                caller.clone(),
                (consistency, FeatureLevel::BASE),
                keys.clone().into(),
                timeout,
            )
        };
        // A caller without permission must not take a place in the queue.
        drop(read(consistency).await?);
        let measure = async {
            let turn = self.measuring().lock_owned().await;
            // Any later view is fresh enough, so none is held during the wait.
            let view = read(Consistency::Stale).await?;
            let (sender, measured) = oneshot::channel();
            spawn_blocking(move || {
                let report = view.usage(&query, || !sender.is_closed());
                drop((sender.send(report), turn));
            });
            measured.await.map_err(|_| ServiceError::shutting_down())
        };
        timeout_at(deadline, measure).await.unwrap_or_else(|_| {
            let message = "measuring the keys has timed out; use a longer prefix or timeout";
            Err(ServiceError::not_applied(ErrorKind::Timeout, message))
        })
    }
}
