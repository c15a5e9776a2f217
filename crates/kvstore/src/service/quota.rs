//! Admits writes under the leader's quota.
//!
//! Each write in flight reserves the most that it can add. A write is refused only because of what
//! the store already holds. If its fate depends on the writes in flight, it waits for them, and
//! later writes queue behind it so that it cannot starve.
//!
//! A put that keeps its value is small in the log and large in the history. Such writes are limited
//! in the same way even without a quota, so that compaction can keep up with them.

use std::time::Duration;

use super::dispatch::Queueing;
use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::refusal;
use super::request::{Operation, Request, Requester};
use super::state::Service;
use crate::leader::quota::Quota;
use crate::store::auth::{Caller, Need};
use crate::store::{LogCommand, Store};

/// The most that the writes in flight may copy if there is no quota.
const COPIED_BYTES_MAX: u64 = 256 << 20;

impl<R: Requester> Service<R> {
    /// Decides on a request that is about to go to the replica. Returns false if it is queued.
    #[inline]
    pub(super) fn reserve_quota(
        &mut self,
        host: &impl Host,
        key: usize,
        queueing: Queueing,
    ) -> Result<bool, ServiceError> {
        let request = self.table.get(key).map(|pending| &pending.request);
        let (Some(Request { caller, operation: Operation::Propose(proposal), .. }), Some(store)) =
            (request, host.store())
        else {
            return Ok(true);
        };
        let (quota, copied) = (host.quota(), proposal.copied_bytes_max(store));
        if quota.is_none() && copied == 0 {
            return Ok(true);
        }
        let (bytes, in_flight) = (proposal.growth_max(), self.table.reserved_bytes());
        let must_wait = match quota {
            Some(quota) => quota.must_wait(store, in_flight, bytes + copied),
            None => in_flight > 0 && in_flight + copied > COPIED_BYTES_MAX,
        };
        if must_wait || queueing == Queueing::Last && !self.waiting_for_quota.is_empty() {
            match queueing {
                Queueing::First => self.waiting_for_quota.push_front(key),
                Queueing::Last => self.waiting_for_quota.push_back(key),
            }
            return Ok(false);
        }
        if let Some(quota) = quota.filter(|quota| quota.refuses(store, bytes))
            && let Some(command) = proposal.decode()
            && needs_space(store, caller, &command)
        {
            let error = exceeded(quota, store.key_bytes(), bytes);
            return Err(error.with_server(refusal::server_state(host)));
        }
        self.table.reserve(key, bytes + copied);
        Ok(true)
    }

    /// Restarts the queued writes in order, until one of them must wait again.
    pub(super) fn dispatch_queued_writes(&mut self, host: &mut impl Host, now: Duration) {
        while let Some(key) = self.waiting_for_quota.pop_front() {
            self.dispatch_as(host, now, key, Queueing::First);
            if self.waiting_for_quota.front() == Some(&key) {
                return;
            }
        }
    }
}

/// For a caller that may not make the write, the result must not depend on the current values, or
/// it would reveal their size.
fn needs_space(store: &Store, caller: &Caller, command: &LogCommand<'_>) -> bool {
    match store.authorize(caller, Need::Command(&command.mutation, &[])) {
        Ok(_) => store.would_grow(command),
        Err(_) => {
            let is_retry = command.session.is_some_and(|tag| store.has_reply(&tag));
            command.mutation.set_count() > 0 && !is_retry
        }
    }
}

#[cold]
fn exceeded(Quota(quota): Quota, key_bytes: u64, write_bytes: u64) -> ServiceError {
    let message = match key_bytes >= quota {
        true => format!(
            "the storage quota is reached: the keys use {key_bytes} bytes (quota {quota})\ndelete \
             keys with `kvctl del`, or raise `[limits] quota`"
        ),
        false => format!(
            "the write is larger than the storage quota: {write_bytes} bytes (quota {quota})\n\
             raise `[limits] quota`"
        ),
    };
    ServiceError::not_applied(ErrorKind::NoSpace, message)
}
