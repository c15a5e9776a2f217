//! Admits writes under the leader's quota.
//!
//! Each write in flight reserves the most that it can add. A write is refused only because of what
//! the store already holds. If its fate depends on the writes in flight, it waits for them, and
//! later writes queue behind it so that it cannot starve.
//!
//! A put that keeps its value is small in the log and large in the history. Such writes are limited
//! in the same way even without a quota, so that compaction can keep up with them.

use super::error::{ErrorCause, ErrorKind, ServiceError};
use super::host::Host;
use super::refusal;
use super::stage::{Hold, Stage};
use super::table::{Pending, Queues};
use crate::leader::quota::Quota;
use crate::store::auth::{Caller, Need};
use crate::store::{LogCommand, Store};

/// The most that the writes in flight may copy if there is no quota.
const COPIED_BYTES_MAX: u64 = 256 << 20;

/// Returns the part of the quota that a write holds while it is with the replica.
#[inline]
pub(super) fn check<R>(
    host: &impl Host,
    pending: &Pending<R>,
    queues: &Queues,
) -> Result<u64, Hold> {
    let (Some(proposal), Some(store)) = (pending.proposal(), host.store()) else { return Ok(0) };
    let (quota, copied) = (host.quota(), proposal.copied_bytes_max(store));
    if quota.is_none() && copied == 0 {
        return Ok(0);
    }
    let (bytes, in_flight) = (proposal.growth_max(), queues.reserved_bytes);
    let must_wait = match quota {
        Some(quota) => quota.must_wait(store, in_flight, bytes + copied),
        None => in_flight > 0 && in_flight + copied > COPIED_BYTES_MAX,
    };
    if must_wait || queues.quota.first().is_some_and(|(first, _)| *first < pending.serial()) {
        return Err(Hold::Wait(Stage::AwaitsQuota));
    }
    if let Some(quota) = quota.filter(|quota| quota.refuses(store, bytes))
        && let Some(command) = proposal.decode()
        && needs_space(store, &pending.request.caller, &command)
    {
        let error = exceeded(quota, store.key_bytes(), bytes);
        return Err(error.with_server(refusal::server_state(host)).into());
    }
    Ok(bytes + copied)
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
    ServiceError::not_applied(ErrorKind::NoSpace, message).with_cause(ErrorCause::Quota)
}
