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
use super::proposal::Proposal;
use super::refusal;
use super::request::Requester;
use super::stage::{Hold, Stage};
use super::state::Service;
use super::table::{Key, Pending};
use super::value_check::ValueCheck;
use crate::machine::background::INLINE_WORK_MAX;
use crate::store::SessionTag;
use crate::store::damage::Cached;

/// Whether the result of a request may depend on a value that cannot be read. The check also joins
/// a large transaction for the quotas of prefixes.
#[inline]
fn needs_check(host: &impl Host, proposal: &Proposal) -> bool {
    if !proposal.uses_values || proposal.checked_values.is_some() {
        return false;
    }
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
    /// Starts to load the values that a command compares, unless that is unnecessary or done.
    #[inline]
    pub(super) fn check_compared_values(
        &self,
        host: &mut impl Host,
        pending: &Pending<R>,
    ) -> Result<(), Hold> {
        let Some(proposal) = pending.proposal().filter(|it| needs_check(host, it)) else {
            return Ok(());
        };
        // An earlier leader may have proposed it, in which case it must not be refused.
        self.check_own_term(host, pending)?;
        let store = host.store().ok_or_else(|| refusal::state_missing(host))?.clone();
        let (caller, proposal) = (pending.request.caller.clone(), proposal.clone());
        let shared = Arc::default();
        let (cached, result) = (cached(host), Arc::downgrade(&shared));
        host.run_check(ValueCheck { store, caller, proposal, cached, result });
        Err(Hold::Wait(Stage::AwaitsValues(shared)))
    }

    /// Continues or refuses the writes whose check has ended.
    pub(super) fn end_value_checks(&mut self, host: &mut impl Host, now: Duration) {
        let ended = self.table.queues().values.iter().filter_map(|(_, key)| {
            let Stage::AwaitsValues(result) = self.table[*key].stage() else { return None };
            result.get().map(|_| (*key, Arc::clone(result)))
        });
        for (key, result) in Vec::from_iter(ended) {
            self.table.set_stage(key, Stage::Running);
            // The session of a retry has its result, so applying it reads no value.
            if let Some(Err(error)) = result.get()
                && !is_retry(host, &self.table[key].request)
            {
                let error = ServiceError::from(error.clone());
                self.conclude(host, now, key, Err(error.with_effect(self.effect_of_refusal(key))));
                continue;
            }
            if let Some(proposal) = self.table[key].proposal_mut() {
                proposal.checked_values = Some(result);
            }
            self.dispatch(host, now, key);
        }
    }

    /// A client or a member may have sent the same write before, and that attempt may be in flight.
    pub(super) fn effect_of_refusal(&self, key: Key) -> Effect {
        let write = write_of(&self.table[key]);
        let mut others = self.table.iter().filter(|(other, _)| *other != key);
        match write.is_some() && others.any(|(_, other)| write_of(other) == write) {
            true => Effect::Unknown,
            false => Effect::NotApplied,
        }
    }
}

/// Identifies a write among its attempts.
fn write_of<R>(pending: &Pending<R>) -> Option<SessionTag> {
    Some(SessionTag { lowest_unanswered: 0, ..pending.proposal()?.decode()?.session? })
}
