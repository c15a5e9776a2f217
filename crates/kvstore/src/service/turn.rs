//! What the service does around a turn of the replica: it turns completions into responses, and
//! restarts the requests that waited for a change of leadership.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::node::{Event, Index, ProposeError, StepDown, TransferError};
use raft::replica::{Completion, Token};

use super::error::{Effect, ErrorKind, ServiceError};
use super::host::Host;
use super::request::{Operation, Requester};
use super::response::{ResponseBody, TxnResults};
use super::state::{Leadership, Service};
use super::table::{Origin, Pending, key_of};
use super::{admin, refusal};
use crate::machine::observed::Machine;
use crate::store::{View, WriteError, WriteOutcome, WriteResult};

impl<R: Requester> Service<R> {
    /// Call this before each turn of the replica. It admits queued writes, and sends the forwarded
    /// requests that are due.
    #[inline]
    pub fn before_turn(&mut self, host: &mut impl Host, now: Duration) {
        self.admit_queued(host, now);
        if self.forwarder.bytes() > 0 {
            self.send_forwarded(host, now);
        }
    }

    /// Call this after each turn of the replica, with the turn's events and the completions that
    /// belong to the service. Returns whether the leadership has changed.
    pub fn after_turn(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        events: &[Event],
        completions: impl IntoIterator<Item = Completion<WriteResult>>,
    ) -> bool {
        let has_changed = self.observe_leadership(host, now, events);
        self.catch_up.after_turn(host);
        let observations = host.machine_mut().map(Machine::take_observations).unwrap_or_default();
        let pinned = &observations.pinned_views;
        for completion in completions {
            self.on_completion(host, now, completion, pinned);
        }
        for (tag, index, applied) in observations.commands {
            self.on_own_apply(host, tag, (index, applied), pinned);
        }
        self.pinned_views = observations.pinned_views;
        if has_changed {
            self.dispatch_waiting(host, now);
            self.scan_queued(host, now);
        }
        self.maintain_client_urls(host, now);
        self.alarm.after_turn(host, now);
        self.end_waits(host, now);
        self.watching.after_turn(host, now);
        self.before_turn(host, now);
        has_changed
    }

    /// Takes the store as it was just before each compaction of the last turn.
    pub(crate) fn take_pinned_views(&mut self) -> Vec<Arc<View>> {
        std::mem::take(&mut self.pinned_views)
    }

    /// Whether the number of a token or read id belongs to a request of the service.
    #[must_use]
    pub fn holds(&self, number: u64) -> bool {
        self.table.get(key_of(number)).is_some()
    }

    fn observe_leadership(&mut self, host: &impl Host, now: Duration, events: &[Event]) -> bool {
        let Some(after) = host.node().map(Leadership::of) else { return false };
        if self.leadership == Some(after) {
            return false;
        }
        let before = self.leadership.replace(after);
        if after.leader.is_none() && before.is_none_or(|before| before.leader.is_some()) {
            // If a leader has lost its quorum, the others have not heard from it for an election
            // timeout either, and may have elected a new leader already.
            let lost_quorum = |event: &Event| {
                matches!(event, Event::SteppedDown { reason: StepDown::NoQuorum, .. })
            };
            self.leaderless_since = match events.iter().any(lost_quorum) {
                true => now.saturating_sub(self.options.election_timeout),
                false => now,
            };
            self.outage = self.outage.next();
        }
        if before.is_some_and(|before| (before.leader, before.term) != (after.leader, after.term)) {
            self.forwarder.retry_all();
            self.publisher.on_leadership_changed();
        }
        true
    }

    #[inline]
    fn on_completion(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        completion: Completion<WriteResult>,
        pinned: &[Arc<View>],
    ) {
        let (Token(number), result) = match completion {
            Completion::ReadReady(id) => return self.serve_read(host, now, key_of(id.0)),
            // Nothing was read yet, so the read can start again.
            Completion::ReadLost(id, _) | Completion::ReadRefused(id, _) => {
                return self.dispatch(host, now, key_of(id.0));
            }
            Completion::Applied(token, index, applied) => {
                let Some(Pending { origin, request, .. }) = self.table.remove(key_of(token.0))
                else {
                    return;
                };
                let Operation::Propose(proposal) = request.operation else { return };
                // `on_own_apply` responds when this server applies the entry, as on a follower.
                if matches!(origin, Origin::Own(_)) && !matches!(applied, Err(WriteError::Auth(_)))
                {
                    return;
                }
                let result = self.result_of(host, proposal.command, (index, applied), pinned);
                return self.respond_to(host, now, origin, result);
            }
            // The request never entered the log, or another leader's entry has replaced it.
            Completion::Refused(token, ProposeError::NotLeader { .. })
            | Completion::TransferRefused(token, TransferError::NotLeader { .. }) => {
                self.table.reserve(key_of(token.0), 0);
                return self.dispatch(host, now, key_of(token.0));
            }
            // Soon there is another leader, or this one resumes.
            Completion::Refused(token, ProposeError::Transferring { .. }) => {
                self.table.reserve(key_of(token.0), 0);
                return self.wait_for_leader(host, key_of(token.0));
            }
            Completion::Refused(token, error) => (token, Err(refused(host, &error))),
            Completion::Unknown(token) => (token, Err(leadership_lost(host))),
            Completion::Changed(token, outcome) => (token, admin::change_result(host, outcome)),
            Completion::Transferred(token, ended) => (token, admin::transfer_result(host, ended)),
            Completion::TransferRefused(token, error) => {
                (token, Err(admin::not_transferred(error)))
            }
        };
        self.respond(host, now, key_of(number), result);
    }

    /// The response to a command that this server applied in the last turn.
    #[inline(always)]
    pub(super) fn result_of(
        &mut self,
        host: &impl Host,
        command: Bytes,
        (index, applied): (Index, WriteResult),
        pinned: &[Arc<View>],
    ) -> Result<ResponseBody, ServiceError> {
        refusal::check_quarantine(host).map_err(|error| error.with_effect(Effect::Unknown))?;
        let outcome = match applied {
            Ok(WriteOutcome::Txn(outcome)) => outcome,
            Err(WriteError::Auth(error)) => return Err(error.into()),
            _ => return Ok(ResponseBody::Written(index, applied)),
        };
        let view = match (pinned.iter().find(|view| view.applied() >= index.0), host.store()) {
            (Some(view), _) => Arc::clone(view),
            (None, Some(store)) => self.view(store),
            (None, None) => return Err(refusal::state_missing(host).with_effect(Effect::Unknown)),
        };
        Ok(ResponseBody::Txn(index, Box::new(TxnResults { command, outcome, view })))
    }
}

#[cold]
fn refused(host: &impl Host, error: &ProposeError) -> ServiceError {
    let (kind, message) = match error {
        ProposeError::NoSpace { .. } => (ErrorKind::NoSpace, host.no_space_message()),
        ProposeError::LogRemoved => (ErrorKind::Internal, error.to_string()),
        ProposeError::Membership(cause) => (admin::change_error_kind(cause), error.to_string()),
        ProposeError::Overloaded { .. } => (ErrorKind::Overloaded, error.to_string()),
        ProposeError::TooLarge { .. } => (ErrorKind::TooLarge, error.to_string()),
        ProposeError::NotLeader { .. } | ProposeError::Transferring { .. } => {
            (ErrorKind::NotLeader, error.to_string())
        }
    };
    ServiceError::not_applied(kind, message).with_server(refusal::server_state(host))
}

#[cold]
fn leadership_lost(host: &impl Host) -> ServiceError {
    let message =
        "this server lost leadership before the write was committed; it may or may not be applied";
    let error = ServiceError::unknown(ErrorKind::NotLeader, message);
    error.with_server(refusal::server_state(host)).with_leader(host.leader_hint())
}
