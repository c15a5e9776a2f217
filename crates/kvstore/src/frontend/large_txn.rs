//! Writes a transaction that does not fit in one log entry, by [uploading](crate::store::upload) it
//! in parts.

use std::time::Duration;

use tokio::task::spawn_blocking;

use super::handle::Handle;
use crate::activity::{InFlight, Subject};
use crate::service::{
    Caller, Effect, ErrorKind, Operation, Proposal, Response, ResponseBody, Scope, ServiceError,
};
use crate::store::upload::{PART_BYTES, REQUEST_BYTES_MAX, TxnPayload, UploadId};
use crate::store::{Extension, FeatureLevel, WriteOutcome};
use crate::wire::request::Consistency;

/// The total size of the requests that one server uploads at a time. The store has room for the
/// uploads of several servers, so that it drops only abandoned ones.
pub(super) const UPLOADING_BYTES_MAX: u32 = REQUEST_BYTES_MAX;

impl Handle {
    /// Like [`write`](Self::write), for a transaction of any size. `request_bytes` is the size of
    /// the client's request, and `timeout` applies to each step.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn write_large(
        &self,
        caller: Caller,
        (payload, request_bytes): (TxnPayload, usize),
        timeout: Duration,
    ) -> Result<Response, ServiceError> {
        let mut in_flight = InFlight::of(self.client(), &caller, Subject::of_txn(&payload.txn));
        in_flight.add_bytes(request_bytes);
        let result = self.upload(caller, (payload, request_bytes), timeout).await;
        in_flight.on_result(&result);
        result
    }

    async fn upload(
        &self,
        caller: Caller,
        (payload, request_bytes): (TxnPayload, usize),
        timeout: Duration,
    ) -> Result<Response, ServiceError> {
        let write = async |command: Extension| {
            let proposal =
                Operation::Propose(Proposal::new(command.to_bytes(None), self.limits())?);
            self.call_unrecorded(caller.clone(), proposal, (self.now(), timeout)).await
        };
        // An older leader cannot decode these commands, so its error would not name the level.
        if self.state().level < FeatureLevel::LARGE {
            let needs = (Consistency::Linearizable, FeatureLevel::LARGE);
            self.read(caller.clone(), needs, Scope::Public, timeout).await?;
        }
        let share = u32::try_from(request_bytes).unwrap_or(u32::MAX).min(UPLOADING_BYTES_MAX);
        let _share = tokio::time::timeout(timeout, self.uploading().acquire_many(share))
            .await
            .map_err(|_| overloaded("too many large writes are waiting"))?;
        let (mut id, limits) = (UploadId([0; 16]), *self.limits());
        getrandom::fill(&mut id.0)
            .map_err(|error| ServiceError::not_applied(ErrorKind::Internal, error.to_string()))?;
        let split = move || payload.validate(&limits).map(|()| payload.split(id, PART_BYTES));
        let (parts, last) =
            spawn_blocking(split).await.map_err(|_| ServiceError::shutting_down())??;
        for part in parts {
            // Even if the outcome of a part is unknown, the transaction has not been proposed.
            write(part).await.map_err(|error| error.with_effect(Effect::NotApplied))?;
        }
        let response = write(last).await?;
        match response.body {
            ResponseBody::Written(_, Ok(WriteOutcome::Recorded)) => {
                Err(overloaded("the cluster has dropped a part of this large write"))
            }
            _ => Ok(response),
        }
    }
}

fn overloaded(cause: &str) -> ServiceError {
    ServiceError::not_applied(ErrorKind::Overloaded, format!("{cause}; retry"))
}
