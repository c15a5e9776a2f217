//! Names for writes that are sent later.

use super::call::check_runtime;
use super::diagnose;
use super::error::ClientError;
use super::server_pool::ServerChoice;
use super::session::RequestId;
use super::transport::Transport;
use std::pin::pin;
use tokio::time::timeout;

impl Transport {
    /// Reserves the name of a write that is not sent yet.
    pub(crate) async fn reserve_request(&self) -> Result<RequestId, ClientError> {
        check_runtime()?;
        let patience = self.inner.options.timeout;
        let diagnosis_time = diagnose::STATUS_TIMEOUT.min(patience / 2);
        let mut is_window_full = false;
        let reserving = self.try_reserve(&mut is_window_full);
        match timeout(patience - diagnosis_time, reserving).await {
            Ok(Some(reserved)) => reserved,
            Err(_) if is_window_full => {
                let text = "too many writes in flight; wait for some to complete";
                Err(ClientError::Invalid(text.to_owned()))
            }
            Ok(None) | Err(_) => {
                let found = self.inner.diagnose(diagnosis_time).await;
                Err(ClientError::without_server(found.servers))
            }
        }
    }

    /// `None` if no server can be reached.
    async fn try_reserve(
        &self,
        is_window_full: &mut bool,
    ) -> Option<Result<RequestId, ClientError>> {
        let sessions = &self.inner.sessions;
        loop {
            let mut space_freed = pin!(sessions.space_freed.notified());
            space_freed.as_mut().enable();
            let reach =
                self.inner.pool.reach(ServerChoice::Any, None, self.inner.options.retry_limit);
            let pooled = reach.await.ok()?;
            match sessions.reserve(pooled.connection.welcome.commit) {
                Ok(Some(request)) => return Some(Ok(request)),
                Ok(None) => {
                    *is_window_full = true;
                    space_freed.await;
                }
                Err(error) => {
                    let text = format!("cannot generate a random session ID: {error}");
                    return Some(Err(ClientError::Invalid(text)));
                }
            }
        }
    }
}
