//! The side of the server that forwards: it sends attempts, and decides when a request has ended.

use std::sync::Arc;
use std::time::Duration;

use raft::node::{Index, Member, Node};

use super::forwarder::{Forwarded, message_for};
use super::leader::check_member;
use super::message::Attempt;
use crate::service::error::{Effect, ErrorKind, ServiceError};
use crate::service::host::{Host, SendError, current_leader};
use crate::service::refusal;
use crate::service::request::{Operation, Request, Requester};
use crate::service::response::ResponseBody;
use crate::service::state::Service;
use crate::service::table::Origin;
use crate::service::waiting::timed_out;
use crate::store::command::has_session;
use crate::store::{Refusal, SessionTag, View, WriteError, WriteResult};

impl<R: Requester> Service<R> {
    pub(in crate::service) fn begin_forwarding(
        &mut self,
        host: &impl Host,
        requester: R,
        request: Request,
    ) {
        match self.check_forwardable(host, &request.operation) {
            Ok(()) => self.forwarder.insert(requester, request),
            Err(error) => self.respond_locally(host, requester, Err(error)),
        }
    }

    fn check_forwardable(
        &self,
        host: &impl Host,
        operation: &Operation,
    ) -> Result<(), ServiceError> {
        if matches!(operation, Operation::Propose(proposal) if has_session(&proposal.command)) {
            let message = "a command that is forwarded must not have a session of its own";
            return Err(ServiceError::not_applied(ErrorKind::Invalid, message));
        }
        self.check_serving(host)?;
        refusal::check_quarantine_for(host, operation)?;
        self.check_memory(operation.bytes())?;
        refusal::awaiting_snapshot(host).map_or(Ok(()), Err)
    }

    /// Sends the queued requests to the leader, as far as the connection and the sessions allow.
    pub(in crate::service) fn send_forwarded(&mut self, host: &mut impl Host, now: Duration) {
        let Some(machine) = host.machine_mut() else { return };
        machine.observe_sessions(self.forwarder.nonces());
        let Some((me, Some(leader))) = host.node().map(|it| (it.me(), current_leader(it))) else {
            return;
        };
        while let Some((id, forwarded)) = self.forwarder.front() {
            if forwarded.requester.is_cancelled() || forwarded.request.deadline <= now {
                self.expire(host, id);
                continue;
            }
            let prepared = host.store().and_then(|store| self.forwarder.prepare(id, store));
            let Some((attempt, request)) = prepared else { return };
            if leader == me {
                self.forwarder.on_sent(leader, now);
                match check_member(host, me) {
                    Ok(()) => self.admit(host, now, Origin::Own(attempt), request),
                    Err(error) => self.on_attempt_failed(host, now, (me, attempt), error),
                }
                continue;
            }
            let Some(message) = message_for(attempt, request, now) else { return };
            let sent = host.send(leader, &message);
            if sent == Err(SendError::NotNow) {
                return;
            }
            self.forwarder.on_sent(leader, now);
        }
    }

    /// An attempt that this server has admitted itself has ended.
    pub(in crate::service) fn on_own_attempt_ended(
        &mut self,
        host: &impl Host,
        now: Duration,
        attempt: Attempt,
        result: Result<ResponseBody, ServiceError>,
    ) {
        let Some(me) = host.node().map(Node::me) else { return };
        match result {
            Ok(body) => self.on_result(host, (me, attempt), body),
            Err(error) => self.on_attempt_failed(host, now, (me, attempt), error),
        }
    }

    /// The member to which an attempt was sent reports an error.
    pub(super) fn on_attempt_failed(
        &mut self,
        host: &impl Host,
        now: Duration,
        (from, attempt): (Member, Attempt),
        error: ServiceError,
    ) {
        let Some(forwarded) = self.forwarder.sent_to(from, attempt) else { return };
        if error.effect == Effect::NotApplied {
            forwarded.undecided.retain(|(number, _)| *number != attempt.number);
        }
        // An earlier attempt may still be applied, whatever the leader says about this one.
        if forwarded.may_be_retried() && (is_transient(error.kind) || forwarded.may_be_applied()) {
            return forwarded.on_failed(attempt, error, now);
        }
        self.finish(host, attempt.request, Err(error));
    }

    /// The leader reports the result of a request that is not a command.
    pub(super) fn on_result(
        &mut self,
        host: &impl Host,
        (from, attempt): (Member, Attempt),
        result: ResponseBody,
    ) {
        if self.forwarder.sent_to(from, attempt).is_some_and(|it| it.session().is_none()) {
            self.finish(host, attempt.request, Ok(result));
        }
    }

    /// This server has applied an entry of one of its own sessions.
    pub(in crate::service) fn on_own_apply(
        &mut self,
        host: &impl Host,
        tag: SessionTag,
        (index, applied): (Index, WriteResult),
        pinned: &[Arc<View>],
    ) {
        let Some((id, _)) = self.forwarder.find(tag) else { return };
        let Some(forwarded) = self.forwarder.remove(id) else { return };
        let Forwarded { requester, request, undecided, .. } = forwarded;
        // A wrong state may refuse a session that the other members have accepted.
        let refused = session_refusal(applied).filter(|_| refusal::check_quarantine(host).is_ok());
        let result = match refused {
            None => {
                let Operation::Propose(proposal) = request.operation else { return };
                self.result_of(host, proposal.command, (index, applied), pinned)
                    .and_then(with_results)
            }
            Some(refusal) => {
                self.forwarder.retire_session(tag);
                // If this entry is the only attempt, the write can start again in a new session.
                if undecided.len() == 1 {
                    return self.forwarder.insert(requester, request);
                }
                let message = format!("the write may or may not have been applied: {refusal}");
                Err(ServiceError::unknown(ErrorKind::Timeout, message))
            }
        };
        self.respond_locally(host, requester, result);
    }

    /// Ends the requests that are cancelled or overdue, and queues the retries that are due.
    pub(in crate::service) fn expire_forwarded(&mut self, host: &impl Host, now: Duration) {
        let has_ended =
            |it: &Forwarded<R>| it.request.deadline <= now || it.requester.is_cancelled();
        let ended = self.forwarder.iter().filter(|(_, forwarded)| has_ended(forwarded));
        for id in ended.map(|(id, _)| id).collect::<Vec<u64>>() {
            self.expire(host, id);
        }
        self.forwarder.retry_due(now);
    }

    /// Ends the requests that can have had no effect so far, because this server is shutting down.
    pub(in crate::service) fn stop_forwarding(&mut self, host: &impl Host) {
        let harmless = self.forwarder.iter().filter(|(_, it)| !it.may_be_applied());
        for id in harmless.map(|(id, _)| id).collect::<Vec<u64>>() {
            self.finish(host, id, Err(ServiceError::shutting_down()));
        }
    }

    fn expire(&mut self, host: &impl Host, id: u64) {
        let Some(forwarded) = self.forwarder.remove(id) else { return };
        let error = match &forwarded.last_error {
            _ if forwarded.requester.is_cancelled() => return,
            _ if forwarded.may_be_applied() => timed_out(host, Effect::Unknown),
            _ if host.node().and_then(Node::leader).is_none() => refusal::no_leader(host),
            Some(error) => error.clone(),
            None => {
                let message = "the request could not be forwarded to the leader in time";
                ServiceError::not_applied(ErrorKind::Timeout, message)
            }
        };
        self.respond_locally(host, forwarded.requester, Err(error));
    }

    fn finish(&mut self, host: &impl Host, id: u64, result: Result<ResponseBody, ServiceError>) {
        if let Some(forwarded) = self.forwarder.remove(id) {
            self.respond_locally(host, forwarded.requester, result);
        }
    }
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
        return Err(ServiceError::unknown(ErrorKind::Timeout, message));
    }
    Ok(body)
}
