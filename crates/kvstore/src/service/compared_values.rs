//! Loads the values that a command compares before the command is proposed.
//!
//! A committed command cannot be refused, so a server that lacks its value must stop. The leader
//! therefore refuses the command while the value is damaged. The failed load also starts the
//! repair, after which a retry succeeds.

use std::sync::Arc;
use std::time::Duration;

use super::authorize::is_retry;
use super::error::{Effect, ServiceError};
use super::host::Host;
use super::prefix_quota::has_prefix_quotas;
use super::request::{Operation, Proposal, Request, Requester};
use super::state::Service;
use super::table::Pending;
use super::value_check::ValueCheck;
use crate::machine::background::INLINE_WORK_MAX;
use crate::store::SessionTag;
use crate::store::damage::Cached;

/// Whether the result of a request may depend on a value that cannot be read. The check also joins
/// a large transaction for the quotas of prefixes.
#[inline]
pub(super) fn needs_check(host: &impl Host, request: &Request) -> bool {
    let Operation::Propose(proposal @ Proposal { needs_value_check: true, .. }) =
        &request.operation
    else {
        return false;
    };
    if proposal.is_large && has_prefix_quotas(host) {
        return true;
    }
    let store = host.store().filter(|it| it.value_files().is_some_and(|it| it.file_bytes() > 0));
    store.and_then(|store| Some((store, proposal.decode()?))).is_some_and(|(store, command)| {
        store.work_of(&command.mutation, INLINE_WORK_MAX) > INLINE_WORK_MAX
            || store.may_depend_on_damage(&command.mutation, cached(host))
    })
}

fn cached(host: &impl Host) -> Cached {
    let has_others = host.node().is_some_and(|it| it.configuration().members().nth(1).is_some());
    if has_others { Cached::Trust } else { Cached::Verify }
}

impl<R: Requester> Service<R> {
    pub(super) fn check_values(&mut self, host: &mut impl Host, key: usize) {
        let request = self.table.get_mut(key).map(|pending| &mut pending.request);
        let (Some(Request { caller, operation: Operation::Propose(proposal), .. }), Some(store)) =
            (request, host.store().cloned())
        else {
            return;
        };
        proposal.needs_value_check = false;
        let (caller, proposal, shared) = (caller.clone(), proposal.clone(), Arc::default());
        let (cached, result) = (cached(host), Arc::downgrade(&shared));
        host.run_check(ValueCheck { store, caller, proposal, cached, result });
        self.waiting_for_values.push((key, shared));
    }

    /// Continues the requests whose check has ended, and drops the abandoned ones.
    pub(super) fn end_value_checks(&mut self, host: &mut impl Host, now: Duration) {
        for (key, result) in std::mem::take(&mut self.waiting_for_values) {
            let Some(pending) = self.table.get(key) else { continue };
            match result.get() {
                None if !pending.is_abandoned() => self.waiting_for_values.push((key, result)),
                // The session of a retry has its result, so applying it reads no value.
                Some(Err(error)) if !is_retry(host, &pending.request) => {
                    let effect = self.effect_of_refusal(key, pending);
                    let error = ServiceError::from(error.clone()).with_effect(effect);
                    self.respond(host, now, key, Err(error));
                }
                checked => {
                    let request = self.table.get_mut(key).map(|it| &mut it.request.operation);
                    if let (Some(Operation::Propose(it)), Some(Ok(writes))) = (request, checked) {
                        it.checked_writes = writes.clone().map(Box::new);
                    }
                    self.dispatch(host, now, key);
                }
            }
        }
    }

    /// An earlier attempt of the same write may have been proposed before the damage occurred.
    pub(super) fn effect_of_refusal(&self, key: usize, refused: &Pending<R>) -> Effect {
        let write = write_of(refused);
        let mut others = self.table.iter().filter(|(other, _)| *other != key);
        match write.is_some() && others.any(|(_, other)| write_of(other) == write) {
            true => Effect::Unknown,
            false => Effect::NotApplied,
        }
    }
}

/// Identifies a write among its attempts.
fn write_of<R>(pending: &Pending<R>) -> Option<SessionTag> {
    let Operation::Propose(proposal) = &pending.request.operation else { return None };
    Some(SessionTag { lowest_unanswered: 0, ..proposal.decode()?.session? })
}
