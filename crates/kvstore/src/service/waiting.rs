//! Requests that wait: for a leader, for a revision, for the reset of a lease checkpoint, or for
//! the replica beyond their deadline.
//!
//! A request with [`Routing::Redirect`] waits for a leader until the outage has lasted the longest
//! election timeout, so that clients need not poll. A server that has had no leader for longer may
//! be partitioned from servers that have one. It therefore responds immediately, and its clients
//! try the other servers. A client that returns has found no leader there either, so its next
//! request waits for another election timeout. However long an outage lasts, each client sends one
//! request per election timeout.

use std::time::Duration;

use bytes::Bytes;

use super::error::{Effect, ErrorKind, ServiceError};
use super::host::Host;
use super::refusal;
use super::request::{Operation, Requester, Routing};
use super::response::ResponseBody;
use super::state::Service;
use super::table::{Origin, Pending};
use crate::store::{Revision, Store};

/// Requests rarely reach their deadline in the replica or the forwarder, so they are found by a
/// periodic scan instead of being kept in order.
const DEADLINE_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum number of requests that wait for a revision.
const REVISION_WAITS_MAX: usize = 1 << 16;

impl<R: Requester> Service<R> {
    pub(super) fn wait_for_leader(&mut self, host: &impl Host, key: usize) {
        let Some(pending) = self.table.get(key) else { return };
        let until = self.end_of_leader_wait(host, pending.request.routing, pending.arrived);
        self.waiting_for_leader.insert((until.min(pending.request.deadline), key));
        let Some(pending) = self.table.get_mut(key) else { return };
        // The command shares a buffer with other data, which a long wait would keep in memory.
        if let Operation::Propose(proposal) = &mut pending.request.operation {
            proposal.command = Bytes::copy_from_slice(&proposal.command);
        }
    }

    /// When a request learns that there is no leader, regardless of its deadline.
    pub(super) fn end_of_leader_wait(
        &self,
        host: &impl Host,
        routing: Routing,
        arrived: Duration,
    ) -> Duration {
        // A leadership transfer and a leader's first commit end by themselves.
        let has_leader = host.node().is_some_and(|node| node.leader().is_some());
        let since = match routing {
            _ if has_leader => None,
            Routing::Forward => None,
            Routing::Redirect { returns_during } if returns_during == Some(self.outage) => {
                Some(arrived)
            }
            Routing::Redirect { .. } | Routing::LeaderOnly => Some(self.leaderless_since),
        };
        since.map_or(Duration::MAX, |since| since + self.options.election_timeout)
    }

    /// Restarts the requests that wait for a leader.
    pub(super) fn dispatch_waiting(&mut self, host: &mut impl Host, now: Duration) {
        for (_, key) in std::mem::take(&mut self.waiting_for_leader) {
            self.dispatch(host, now, key);
        }
    }

    /// Responds to a wait for `revision` if it is over, and queues it otherwise.
    pub(super) fn wait_for_revision(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: usize,
        revision: Revision,
    ) {
        let Some(deadline) = self.table.get(key).map(|it| it.request.deadline) else { return };
        if let Err(error) = refusal::check_quarantine(host) {
            return self.respond(host, now, key, Err(error));
        }
        let result = match (host.store(), self.check_serving(host)) {
            (None, _) => Err(refusal::state_missing(host)),
            (Some(store), Err(error)) if store.revision() < revision => Err(error),
            (Some(store), _) if store.revision() < revision && now < deadline => {
                if self.revision_deadlines.len() >= REVISION_WAITS_MAX {
                    let message = format!(
                        "too many requests are waiting for a revision (limit \
                         {REVISION_WAITS_MAX}); retry later"
                    );
                    let error = ServiceError::not_applied(ErrorKind::Overloaded, message);
                    return self.respond(host, now, key, Err(error));
                }
                self.waiting_for_revision.insert((revision, key));
                self.revision_deadlines.insert((deadline, key));
                return self.watching.on_wait(host, now);
            }
            (Some(store), _) => Ok(ResponseBody::View(self.view(store))),
        };
        self.respond(host, now, key, result);
    }

    fn end_revision_wait(&mut self, host: &mut impl Host, now: Duration, key: usize) {
        let request = self.table.get(key).map(|pending| &pending.request);
        let Some((deadline, &Operation::WaitForRevision(revision))) =
            request.map(|request| (request.deadline, &request.operation))
        else {
            return;
        };
        self.waiting_for_revision.remove(&(revision, key));
        self.revision_deadlines.remove(&(deadline, key));
        self.wait_for_revision(host, now, key, revision);
    }

    /// Ends the waits that are over, and the requests whose deadline has passed. A server without a
    /// replica takes no turns, and must call this itself.
    pub fn end_waits(&mut self, host: &mut impl Host, now: Duration) {
        self.admission.end_recheck(now);
        while let Some(&(revision, key)) = self.waiting_for_revision.first()
            && (host.store().map(Store::revision).is_none_or(|current| current >= revision)
                || refusal::check_quarantine(host).is_err())
        {
            self.waiting_for_revision.pop_first();
            self.end_revision_wait(host, now, key);
        }
        while let Some(&(deadline, key)) = self.revision_deadlines.first()
            && deadline <= now
        {
            self.revision_deadlines.pop_first();
            self.end_revision_wait(host, now, key);
        }
        while let Some(&(until, key)) = self.waiting_for_leader.first()
            && until <= now
        {
            self.waiting_for_leader.pop_first();
            let error = refusal::no_leader(host).with_outage(self.outage);
            self.respond(host, now, key, Err(error));
        }
        self.end_value_checks(host, now);
        self.dispatch_queued_writes(host, now);
        if !self.waiting_for_reset.is_empty() {
            self.retry_keep_alives(host, now);
        }
        if now >= self.next_deadline_scan {
            self.next_deadline_scan = now + DEADLINE_SCAN_INTERVAL;
            self.drop_cancelled_revision_waits();
            self.expire_overdue(host, now);
            self.expire_forwarded(host, now);
            self.scan_queued(host, now);
        }
    }

    /// Serves the keep-alives that wait for a reset again, if a checkpoint command or the term has
    /// ended. The periodic scan finds those that were abandoned or whose lease was revoked.
    fn retry_keep_alives(&mut self, host: &mut impl Host, now: Duration) {
        let ended = host.lease_timers().map(|(_, timers)| timers.checkpoints_ended());
        let is_unchanged = std::mem::replace(&mut self.checkpoints_ended, ended) == ended;
        if is_unchanged && ended.is_some() && now < self.next_deadline_scan {
            return;
        }
        for key in std::mem::take(&mut self.waiting_for_reset) {
            match self.table.get(key).is_some_and(Pending::is_abandoned) {
                true => drop(self.table.remove(key)),
                false => self.serve_read(host, now, key),
            }
        }
    }

    /// When [`end_waits`](Self::end_waits) must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        let waits = [self.waiting_for_leader.first(), self.revision_deadlines.first()];
        let needs_scan = self.forwarder.bytes() + self.admission.bytes() > 0;
        let scan = needs_scan.then_some(self.next_deadline_scan);
        waits
            .into_iter()
            .flatten()
            .map(|(at, _)| *at)
            .chain(scan)
            .chain(self.admission.recheck_at())
            .min()
    }

    /// Rejects new requests from now on, and ends those that only wait.
    pub fn begin_stop(&mut self, host: &mut impl Host, now: Duration) {
        self.is_stopping = true;
        self.scan_queued(host, now);
        self.stop_forwarding(host);
        self.dispatch_waiting(host, now);
        self.dispatch_queued_writes(host, now);
        for (_, key) in std::mem::take(&mut self.revision_deadlines) {
            self.end_revision_wait(host, now, key);
        }
    }

    fn drop_cancelled_revision_waits(&mut self) {
        let table = &mut self.table;
        self.revision_deadlines.retain(|(_, key)| {
            !(table.get(*key).is_some_and(Pending::is_abandoned) && table.remove(*key).is_some())
        });
        self.waiting_for_revision.retain(|(_, key)| table.get(*key).is_some());
    }

    /// Responds to the requests that the replica has not completed in time.
    fn expire_overdue(&mut self, host: &mut impl Host, now: Duration) {
        let overdue = self.table.iter().filter(|(_, pending)| {
            pending.request.deadline <= now && !matches!(pending.origin, Origin::Abandoned)
        });
        let overdue: Vec<usize> = overdue.map(|(key, _)| key).collect();
        for key in overdue {
            let Some(pending) = self.table.get_mut(key) else { continue };
            let origin = std::mem::replace(&mut pending.origin, Origin::Abandoned);
            let error = timed_out(host, pending.request.operation.effect_without_result());
            self.respond_to(host, now, origin, Err(error));
        }
    }
}

pub(super) fn timed_out(host: &impl Host, effect: Effect) -> ServiceError {
    let message = match effect {
        Effect::Unknown => "the write was not committed in time; it may or may not be applied",
        Effect::NotApplied => "the read could not be confirmed in time",
    };
    let error = ServiceError::not_applied(ErrorKind::Timeout, message).with_effect(effect);
    error.with_server(refusal::server_state(host))
}
