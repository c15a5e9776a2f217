//! The side of the server that forwards: it makes attempts, and decides when a request has ended.

use std::sync::Arc;
use std::time::Duration;

use raft::node::{Index, Member};

use super::attempts::Attempts;
use super::leader::check_member;
use super::message::{Attempt, ForwardMessage, ForwardedOperation};
use crate::service::error::{Effect, ErrorCause, ErrorKind, ServiceError};
use crate::service::host::{Host, current_leader};
use crate::service::request::{Operation, Request, Requester};
use crate::service::response::ResponseBody;
use crate::service::stage::Stage;
use crate::service::state::Service;
use crate::service::table::{Key, Pending};
use crate::service::{lease, refusal};
use crate::store::command::has_session;
use crate::store::{FeatureLevel, Refusal, SessionTag, View, WriteError, WriteResult};

/// The wait for a result doubles with each attempt that gets none, at most this many times.
const BACKOFF_DOUBLINGS_MAX: usize = 3;

impl<R: Requester> Service<R> {
    /// Queues the first attempt of a running request, or refuses the request.
    pub(in crate::service) fn begin_forwarding(&mut self, host: &mut impl Host, key: Key) {
        if let Err(error) = self.check_forwardable(host, key) {
            return self.end(host, key, Err(error));
        }
        self.table[key].attempts = Some(Attempts::default());
        self.table.set_stage(key, Stage::AwaitsAttempt);
    }

    fn check_forwardable(&self, host: &impl Host, key: Key) -> Result<(), ServiceError> {
        let pending = &self.table[key];
        if pending.proposal().is_some_and(|proposal| has_session(proposal.command())) {
            let message = "a command that is forwarded must not have a session of its own";
            return Err(ServiceError::not_applied(ErrorKind::Invalid, message));
        }
        self.check_serving(host)?;
        refusal::check_quarantine_for(host, &pending.request.operation)?;
        self.check_memory(key)?;
        refusal::awaiting_snapshot(host).map_or(Ok(()), Err)
    }

    /// Makes the queued attempts, as far as the connection to the leader and the sessions allow.
    pub(in crate::service) fn make_attempts(&mut self, host: &mut impl Host, now: Duration) {
        let Some(machine) = host.machine_mut() else { return };
        machine.observe_sessions(self.forwarder.sessions.nonces());
        let Some((me, Some(leader))) = host.node().map(|it| (it.me(), current_leader(it))) else {
            return;
        };
        while let Some(&(_, _, key)) = self.table.queues().attempt.first() {
            let pending = &mut self.table[key];
            if pending.is_cancelled() || pending.request.deadline <= now {
                self.expire(host, now, key);
                continue;
            }
            if let Some(proposal) = pending.proposal_mut()
                && proposal.session.is_none()
            {
                proposal.session =
                    host.store().and_then(|it| self.forwarder.sessions.open(key, it));
                if proposal.session.is_none() {
                    return;
                }
            }
            if leader == me {
                self.make_own_attempt(host, now, key, me);
            } else if !self.send_attempt(host, now, key, leader) {
                return;
            }
        }
    }

    /// This server leads, so the request itself passes through the checks and the replica.
    fn make_own_attempt(&mut self, host: &mut impl Host, now: Duration, key: Key, me: Member) {
        self.table.set_stage(key, Stage::Running);
        let pending = &mut self.table[key];
        attempts_of(pending).latest += 1;
        if let Some(proposal) = pending.proposal_mut() {
            proposal.checked_values = None;
        }
        if let Err(error) = check_member(host, me) {
            return self.on_own_attempt_failed(host, now, key, error);
        }
        lease::renew_on_arrival(host, &pending.request, now);
        self.dispatch(host, now, key);
    }

    /// Returns false if the connection has no room for the attempt.
    fn send_attempt(&mut self, host: &mut impl Host, now: Duration, key: Key, to: Member) -> bool {
        let pending = &mut self.table[key];
        let attempt =
            Attempt { request: pending.serial(), number: attempts_of(pending).latest + 1 };
        let message = message_for(attempt, &mut pending.request, host.level(), now);
        assert!(
            message.is_some(),
            "only writes, lease requests and numbered changes are forwarded"
        );
        if message.is_none_or(|message| host.send(to, &message).is_err()) {
            return false;
        }
        let attempts = attempts_of(pending);
        let backoff = 1 << attempts.undecided.len().min(BACKOFF_DOUBLINGS_MAX);
        attempts.latest = attempt.number;
        attempts.undecided.push((attempt.number, to));
        self.forwarder.sent.insert(attempt.request, key);
        let wait = self.options.election_timeout * backoff + self.slow_link_time(host, key);
        self.await_result(key, now + wait);
        true
    }

    fn await_result(&mut self, key: Key, retry_at: Duration) {
        self.table.set_stage(key, Stage::Running);
        self.table.set_stage(key, Stage::AwaitsResult { retry_at });
    }

    /// The attempt that this server has made as the leader has ended with an error.
    pub(in crate::service) fn on_own_attempt_failed(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: Key,
        error: ServiceError,
    ) {
        let (me, leader) = host.node().map(|it| (it.me(), current_leader(it))).unzip();
        let attempts = attempts_of(&mut self.table[key]);
        if error.effect == Effect::Unknown {
            attempts.undecided.extend(me.map(|me| (attempts.latest, me)));
        }
        if self.survives_failure(host, key, error) {
            // The same leader would refuse it again now, so that retry waits for the next scan.
            match leader.flatten() == me {
                true => self.await_result(key, now),
                false => self.wait(host, key, Stage::AwaitsAttempt),
            }
        }
    }

    /// The member to which an attempt was sent reports an error.
    pub(super) fn on_attempt_failed(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        (from, attempt): (Member, Attempt),
        error: ServiceError,
    ) {
        let Some(key) = self.forwarder.request_of(&self.table, from, attempt) else { return };
        let attempts = attempts_of(&mut self.table[key]);
        if error.effect == Effect::NotApplied {
            attempts.undecided.retain(|(number, _)| *number != attempt.number);
        }
        let is_latest = attempt.number == attempts.latest;
        if self.survives_failure(host, key, error)
            && is_latest
            && matches!(self.table[key].stage(), Stage::AwaitsResult { .. })
        {
            self.await_result(key, now);
        }
    }

    /// Returns whether a request continues after one of its attempts has failed, and ends it
    /// otherwise. Another attempt may still be applied, whatever the error says about this one.
    fn survives_failure(&mut self, host: &mut impl Host, key: Key, error: ServiceError) -> bool {
        let pending = &mut self.table[key];
        let continues =
            pending.may_be_retried() && (is_transient(error.kind) || pending.may_be_applied());
        match continues {
            true => attempts_of(pending).last_error = Some(error),
            false => self.end(host, key, Err(error)),
        }
        continues
    }

    /// The leader reports the result of a request that is not a command.
    pub(super) fn on_result(
        &mut self,
        host: &mut impl Host,
        (from, attempt): (Member, Attempt),
        result: ResponseBody,
    ) {
        let key = self.forwarder.request_of(&self.table, from, attempt);
        if let Some(key) = key.filter(|key| self.table[*key].proposal().is_none()) {
            self.end(host, key, Ok(result));
        }
    }

    /// This server has applied an entry of one of its own sessions. The completions of a turn are
    /// handled first, so if the write is still in flight, the entry is an undecided attempt.
    pub(in crate::service) fn on_session_entry_applied(
        &mut self,
        host: &mut impl Host,
        tag: SessionTag,
        applied: (Index, WriteResult),
        pinned: &[Arc<View>],
    ) {
        let Some(key) = self.forwarder.sessions.request_of(tag) else { return };
        let pending = &mut self.table[key];
        let own = usize::from(pending.stage().is_with_replica());
        let other_attempts = attempts_of(pending).undecided.len().saturating_sub(1) + own;
        self.on_attempt_applied(host, (key, other_attempts), applied, pinned);
    }

    /// This server has applied one attempt of a forwarded write.
    pub(in crate::service) fn on_attempt_applied(
        &mut self,
        host: &mut impl Host,
        (key, other_attempts): (Key, usize),
        (index, applied): (Index, WriteResult),
        pinned: &[Arc<View>],
    ) {
        // A wrong state may refuse a session that the other members have accepted.
        let refused = session_refusal(applied).filter(|_| refusal::check_quarantine(host).is_ok());
        let Some(refusal) = refused else {
            let result = self.result_of(host, key, (index, applied), pinned);
            return self.end(host, key, result.and_then(with_results));
        };
        let session = self.table[key].proposal().and_then(|proposal| proposal.session);
        session.into_iter().for_each(|tag| self.forwarder.sessions.retire(tag.session));
        if other_attempts > 0 {
            let message = format!("the write may or may not have been applied: {refusal}");
            return self.end(host, key, Err(ServiceError::unknown(ErrorKind::Timeout, message)));
        }
        // The only attempt was refused, so the write can start again in a new session.
        self.table.set_stage(key, Stage::Running);
        let pending = &mut self.table[key];
        self.forwarder.forget(pending);
        pending.proposal_mut().into_iter().for_each(|proposal| proposal.leave_session());
        pending.attempts = Some(Attempts::default());
        self.table.renumber(key);
        self.table.set_stage(key, Stage::AwaitsAttempt);
    }
}

fn attempts_of<R>(pending: &mut Pending<R>) -> &mut Attempts {
    assert!(pending.attempts.is_some(), "only a forwarded request has attempts");
    pending.attempts.get_or_insert_default()
}

/// The message that carries an attempt to another member.
fn message_for(
    attempt: Attempt,
    request: &mut Request,
    level: FeatureLevel,
    now: Duration,
) -> Option<ForwardMessage> {
    let operation = match &mut request.operation {
        Operation::Propose(proposal) => {
            let mut command = proposal.assemble(None);
            if level >= FeatureLevel::FENCES {
                command = proposal.precompressed(&command).unwrap_or(command);
            }
            match proposal.reads() {
                [] => ForwardedOperation::Write(command),
                reads => ForwardedOperation::WriteAndRead(command, reads.into()),
            }
        }
        Operation::Lease(subject) => ForwardedOperation::Lease((**subject).clone()),
        other => ForwardedOperation::Members(other.numbered_change()?.clone()),
    };
    let timeout_ms = request.deadline.saturating_sub(now).as_millis();
    let timeout_ms = u32::try_from(timeout_ms).unwrap_or(u32::MAX);
    Some(ForwardMessage::Request { attempt, caller: request.caller.clone(), timeout_ms, operation })
}

/// Whether a later attempt can succeed without any action of the client or an operator.
fn is_transient(kind: ErrorKind) -> bool {
    use ErrorKind::{Busy, NoLeader, NotLeader, NotReady, ShuttingDown, Timeout};
    matches!(kind, NotLeader | NoLeader | NotReady | ShuttingDown | Busy | Timeout)
}

/// The refusal of an entry by its session. It says nothing about other attempts of the same write.
fn session_refusal(result: WriteResult) -> Option<Refusal> {
    match result {
        // The session keeps this refusal, so it is the result of every attempt.
        Err(WriteError::Refused(_, Refusal::Full { .. })) => None,
        Err(WriteError::Refused(_, refusal)) => Some(refusal),
        _ => None,
    }
}

/// The results of a transaction are lost if a snapshot skipped its entry and its revision was
/// compacted before the retry.
fn with_results(body: ResponseBody) -> Result<ResponseBody, ServiceError> {
    if let ResponseBody::Txn(_, txn) = &body
        && let Err(rejection) = txn.view.check_txn_results(txn.outcome)
    {
        let message = format!("the transaction was applied, but its results are lost: {rejection}");
        let error = ServiceError::unknown(ErrorKind::Timeout, message);
        return Err(error.with_cause(ErrorCause::ResultsLost));
    }
    Ok(body)
}
