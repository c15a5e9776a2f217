//! The requests that this server forwards, and the state of their attempts.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use raft::node::Member;

use super::message::{Attempt, ForwardMessage, ForwardedOperation};
use super::sessions::SessionPool;
use crate::service::error::ServiceError;
use crate::service::request::{Operation, Request, Routing};
use crate::store::command::assemble;
use crate::store::{SessionTag, Store};

/// The wait for a result doubles with each attempt that gets none, at most this many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 3;

/// One forwarded request.
#[derive(Debug)]
pub(super) struct Forwarded<R> {
    pub(super) requester: R,
    pub(super) request: Request,
    attempts: u32,
    /// The attempts that may have been applied or may still be, and where each was sent.
    pub(super) undecided: Vec<(u32, Member)>,
    pub(super) last_error: Option<ServiceError>,
    /// When the next attempt is due. `None` while the request is in the queue.
    retry_at: Option<Duration>,
}

/// Invariants: a request is in `queue` if and only if it has no `retry_at`, and `bytes` is the sum
/// over the operations of all requests. `queue` may also name requests that have ended.
#[derive(Debug)]
pub(in crate::service) struct Forwarder<R> {
    requests: BTreeMap<u64, Forwarded<R>>,
    next_request: u64,
    queue: VecDeque<u64>,
    sessions: SessionPool,
    /// An attempt that has no result after this time is assumed to be lost.
    attempt_timeout: Duration,
    bytes: u64,
    /// The part of `bytes` that belongs to writes.
    write_bytes: u64,
}

impl<R> Forwarder<R> {
    pub(in crate::service) fn new(nonce: u64, attempt_timeout: Duration) -> Forwarder<R> {
        Forwarder {
            requests: BTreeMap::new(),
            // The leader may still respond to an attempt of this server's previous start. That
            // response must not match a request of this one.
            next_request: nonce / 2,
            queue: VecDeque::new(),
            sessions: SessionPool::new(nonce),
            attempt_timeout,
            bytes: 0,
            write_bytes: 0,
        }
    }

    pub(in crate::service) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(in crate::service) fn write_bytes(&self) -> u64 {
        self.write_bytes
    }

    pub(in crate::service) fn requesters(&self) -> impl Iterator<Item = &R> {
        self.requests.values().map(|forwarded| &forwarded.requester)
    }

    /// Queues all requests for another attempt, because the leader has changed.
    pub(in crate::service) fn retry_all(&mut self) {
        self.retry_due(Duration::MAX);
    }

    /// Queues the requests whose next attempt is due. They go to the front: new writes may be
    /// waiting for room in a session, which only these can make.
    pub(super) fn retry_due(&mut self, now: Duration) {
        for (id, forwarded) in self.requests.iter_mut().rev() {
            if forwarded.may_be_retried() && forwarded.retry_at.take_if(|at| *at <= now).is_some() {
                self.queue.push_front(*id);
            }
        }
        self.queue.retain(|id| self.requests.contains_key(id));
    }

    pub(super) fn nonces(&self) -> Range<u64> {
        self.sessions.nonces()
    }

    /// Queues a request. A write gets a new sequence number.
    pub(super) fn insert(&mut self, requester: R, mut request: Request) {
        let bytes = request.operation.bytes();
        if let Operation::Propose(proposal) = &mut request.operation {
            proposal.session = None;
            self.write_bytes += bytes;
        }
        let id = self.next_request;
        self.next_request += 1;
        self.bytes += bytes;
        match request.operation {
            // A keep-alive must not wait behind a backlog of writes.
            Operation::Lease(_) => self.queue.push_front(id),
            _ => self.queue.push_back(id),
        }
        let (last_error, retry_at, undecided) = (None, None, Vec::new());
        let forwarded =
            Forwarded { requester, request, attempts: 0, undecided, last_error, retry_at };
        self.requests.insert(id, forwarded);
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Forwarded<R>> {
        let forwarded = self.requests.remove(&id)?;
        let bytes = forwarded.request.operation.bytes();
        self.bytes -= bytes;
        if let Operation::Propose(_) = forwarded.request.operation {
            self.write_bytes -= bytes;
        }
        if let Some(tag) = forwarded.session() {
            self.sessions.close(tag);
        }
        Some(forwarded)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &Forwarded<R>)> {
        self.requests.iter().map(|(id, forwarded)| (*id, forwarded))
    }

    /// The write that has this session and sequence number, unless it has ended.
    pub(super) fn find(&self, tag: SessionTag) -> Option<(u64, &Forwarded<R>)> {
        let id = self.sessions.request_of(tag)?;
        Some((id, self.requests.get(&id)?))
    }

    /// The request at the front of the queue.
    pub(super) fn front(&mut self) -> Option<(u64, &Forwarded<R>)> {
        while self.queue.pop_front_if(|id| !self.requests.contains_key(id)).is_some() {}
        let id = *self.queue.front()?;
        Some((id, self.requests.get(&id)?))
    }

    /// The next attempt of a request. A write gets its session first, and there is no attempt while
    /// no session has room for it.
    pub(super) fn prepare(&mut self, id: u64, store: &Store) -> Option<(Attempt, Request)> {
        let Forwarded { request, attempts, .. } = self.requests.get_mut(&id)?;
        if let Operation::Propose(proposal) = &mut request.operation
            && proposal.session.is_none()
        {
            proposal.session = Some(self.sessions.open(id, store)?);
        }
        let attempt = Attempt { request: id, number: *attempts + 1 };
        Some((attempt, Request { routing: Routing::LeaderOnly, ..request.clone() }))
    }

    /// The request at the front of the queue was sent to `leader`.
    pub(super) fn on_sent(&mut self, leader: Member, now: Duration) {
        let sent = self.queue.pop_front().and_then(|id| self.requests.get_mut(&id));
        let Some(forwarded) = sent else { return };
        let doublings = u32::try_from(forwarded.undecided.len()).unwrap_or(u32::MAX);
        let timeout = self.attempt_timeout * (1 << doublings.min(BACKOFF_DOUBLINGS_MAX));
        forwarded.attempts += 1;
        forwarded.undecided.push((forwarded.attempts, leader));
        forwarded.retry_at = Some(now + timeout);
    }

    /// The request of an undecided attempt, if that attempt was sent to `member`.
    pub(super) fn sent_to(
        &mut self,
        member: Member,
        attempt: Attempt,
    ) -> Option<&mut Forwarded<R>> {
        let forwarded = self.requests.get_mut(&attempt.request)?;
        forwarded.undecided.contains(&(attempt.number, member)).then_some(forwarded)
    }

    /// The store has evicted the session of this tag.
    pub(super) fn retire_session(&mut self, tag: SessionTag) {
        self.sessions.retire(tag.session);
    }
}

/// The message that carries an attempt to another member.
pub(super) fn message_for(
    attempt: Attempt,
    Request { caller, deadline, operation, .. }: Request,
    now: Duration,
) -> Option<ForwardMessage> {
    let operation = match operation {
        Operation::Propose(proposal) => {
            let command = assemble(None, proposal.session, &proposal.command);
            match proposal.reads() {
                [] => ForwardedOperation::Write(command),
                reads => ForwardedOperation::WriteAndRead(command, reads.into()),
            }
        }
        Operation::Lease(subject) => ForwardedOperation::Lease(*subject),
        other => ForwardedOperation::Members(other.numbered_change()?.clone()),
    };
    let timeout_ms = u32::try_from(deadline.saturating_sub(now).as_millis()).unwrap_or(u32::MAX);
    Some(ForwardMessage::Request { attempt, caller, timeout_ms, operation })
}

impl<R> Forwarded<R> {
    /// The session of a write, from its first attempt on.
    pub(super) fn session(&self) -> Option<SessionTag> {
        let Operation::Propose(proposal) = &self.request.operation else { return None };
        proposal.session
    }

    /// An attempt has failed. If it was the latest one, the next is due at the next scan.
    pub(super) fn on_failed(&mut self, attempt: Attempt, error: ServiceError, now: Duration) {
        if let Some(retry_at) = self.retry_at.as_mut().filter(|_| attempt.number == self.attempts) {
            *retry_at = now;
        }
        self.last_error = Some(error);
    }

    /// Whether this is a write that may have been applied, or may still be.
    pub(super) fn may_be_applied(&self) -> bool {
        self.session().is_some() && !self.undecided.is_empty() || !self.may_be_retried()
    }

    /// A membership change has no session, so it is not sent again while an attempt is undecided.
    /// A late attempt could otherwise bring back a reservation that was removed in between.
    pub(super) fn may_be_retried(&self) -> bool {
        self.request.operation.numbered_change().is_none() || self.undecided.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Caller;
    use crate::wire::lease::LeaseSubject;

    #[test]
    fn two_starts_of_a_server_number_their_requests_differently() {
        let first_request = |nonce| {
            let mut forwarder = Forwarder::new(nonce, Duration::from_secs(1));
            let operation = Operation::Lease(Box::new(LeaseSubject::List(None)));
            let (caller, routing) = (Caller::Anonymous, Routing::Forward);
            forwarder.insert(
                (),
                Request { caller, connection: 0, deadline: Duration::MAX, routing, operation },
            );
            forwarder.front().unwrap().0
        };
        assert!(first_request(u64::MAX).abs_diff(first_request(1 << 40)) > 1 << 32);
    }
}
