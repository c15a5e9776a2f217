//! What the service does around a turn of the replica: it turns completions into responses, and
//! restarts the requests that waited for a change of leadership.

use std::sync::Arc;
use std::time::Duration;

use raft::node::{Event, Index, Member, ProposeError, ReadId, TransferError};
use raft::replica::{Completion, Token};

use super::error::{Effect, ErrorKind, ServiceError};
use super::host::{Host, current_leader};
use super::isolation::has_lost_quorum;
use super::proposal::Proposal;
use super::request::Requester;
use super::response::{ResponseBody, TxnResults};
use super::stage::Stage;
use super::state::{Leadership, Service};
use super::table::{Key, Origin, Pending, key_of};
use super::{admin, refusal};
use crate::machine::observed::Machine;
use crate::store::{View, WriteError, WriteOutcome, WriteResult};

impl<R: Requester> Service<R> {
    /// Call this before each turn of the replica. It admits queued writes, and sends the forwarded
    /// requests that are due.
    #[inline]
    pub fn before_turn(&mut self, host: &mut impl Host, now: Duration) {
        self.admit_queued(host, now);
        if !self.table.queues().attempt.is_empty()
            || !self.forwarder.sessions.open_writes().is_empty()
        {
            self.make_attempts(host, now);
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
        self.prober.after_turn(host, (now, self.options.election_timeout), events);
        self.catch_up.after_turn(host);
        let observations = host.machine_mut().map(Machine::take_observations).unwrap_or_default();
        let pinned = &observations.pinned_views;
        for completion in completions {
            self.on_completion(host, now, completion, pinned);
        }
        for (tag, index, applied) in observations.commands {
            self.on_session_entry_applied(host, tag, (index, applied), pinned);
        }
        self.pinned_views = observations.pinned_views;
        if has_changed {
            for key in self.table.keys_where(|it| matches!(it.stage(), Stage::AwaitsLeader { .. }))
            {
                self.resume(host, now, key);
            }
            // Writes that await admission may now have to be redirected.
            self.next_scan = now;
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

    /// Whether the number of a token or read id belongs to a request that the service has passed to
    /// the replica, and that the replica has not completed.
    #[must_use]
    pub fn holds(&self, number: u64) -> bool {
        self.table.find(key_of(number)).is_some_and(|it| it.stage().is_with_replica())
    }

    fn observe_leadership(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        events: &[Event],
    ) -> bool {
        let Some(after) = host.node().map(Leadership::of) else { return false };
        if self.leadership == Some(after) {
            return false;
        }
        let before = self.leadership.replace(after);
        if after.leader.is_none() && before.is_none_or(|before| before.leader.is_some()) {
            // If a leader has lost its quorum, the others have not heard from it for an election
            // timeout either, and may have elected a new leader already.
            self.leaderless_since = match has_lost_quorum(events) {
                true => now.saturating_sub(self.options.election_timeout),
                false => now,
            };
            self.outage = self.outage.next();
        }
        if before.is_some_and(|before| (before.leader, before.term) != (after.leader, after.term)) {
            self.retry_sent(host, now);
            self.publisher.on_leadership_changed();
            self.admission.window.reset();
        }
        true
    }

    /// A connection to or from this member has been opened. If the member leads, attempts or their
    /// responses may have been lost with an earlier connection.
    pub fn on_connected(&mut self, host: &mut impl Host, now: Duration, member: Member) {
        if host.node().and_then(current_leader) == Some(member) {
            self.retry_sent(host, now);
        }
    }

    fn retry_sent(&mut self, host: &mut impl Host, now: Duration) {
        let is_sent = |it: &Pending<R>| matches!(it.stage(), Stage::AwaitsResult { .. });
        for key in self.table.keys_where(|it| is_sent(it) && it.may_be_retried()) {
            self.resume(host, now, key);
        }
    }

    #[inline]
    fn on_completion(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        completion: Completion<WriteResult>,
        pinned: &[Arc<View>],
    ) {
        let key = key_of(completed_number(&completion));
        let stage = self.table.set_stage(key, Stage::Running);
        assert!(stage.is_with_replica(), "the replica completes a request once");
        let pending = &self.table[key];
        if matches!(pending.origin, Origin::Ended) {
            return drop(self.table.remove(key));
        }
        let result = match completion {
            Completion::ReadReady(_) => return self.serve(host, now, key),
            // Nothing was read yet, so the read can start again.
            Completion::ReadLost(..) | Completion::ReadRefused(..) => {
                return self.dispatch(host, now, key);
            }
            Completion::Applied(_, index, applied) => match &pending.attempts {
                None => self.result_of(host, key, (index, applied), pinned),
                Some(earlier) => {
                    let attempt = (key, earlier.undecided_count());
                    return self.on_attempt_applied(host, attempt, (index, applied), pinned);
                }
            },
            // The request never entered the log, or another leader's entry has replaced it.
            Completion::Refused(_, ProposeError::NotLeader { .. })
            | Completion::TransferRefused(_, TransferError::NotLeader { .. }) => {
                return self.dispatch(host, now, key);
            }
            // Soon there is another leader, or this one resumes.
            Completion::Refused(_, ProposeError::Transferring { .. }) => {
                let stage = self.leader_wait(host, pending);
                return self.wait(host, key, stage);
            }
            Completion::Refused(_, error) => Err(refused(host, &error)),
            Completion::Unknown(_) => Err(leadership_lost(host)),
            Completion::Changed(_, outcome) => admin::change_result(host, outcome),
            Completion::Transferred(_, ended) => admin::transfer_result(host, ended),
            Completion::TransferRefused(_, error) => Err(admin::not_transferred(error)),
        };
        self.conclude(host, now, key, result);
    }

    /// The response to a command that this server applied in the last turn.
    #[inline(always)]
    pub(super) fn result_of(
        &mut self,
        host: &impl Host,
        key: Key,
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
        let command = self.table[key].proposal().map(Proposal::share_command).unwrap_or_default();
        Ok(ResponseBody::Txn(index, Box::new(TxnResults { command, outcome, view })))
    }
}

/// The number of the token or read ID that a completion belongs to.
pub fn completed_number(completion: &Completion<WriteResult>) -> u64 {
    let (Completion::Applied(Token(number), ..)
    | Completion::Refused(Token(number), _)
    | Completion::Unknown(Token(number))
    | Completion::Changed(Token(number), _)
    | Completion::Transferred(Token(number), _)
    | Completion::TransferRefused(Token(number), _)
    | Completion::ReadReady(ReadId(number))
    | Completion::ReadLost(ReadId(number), _)
    | Completion::ReadRefused(ReadId(number), _)) = completion;
    *number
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
