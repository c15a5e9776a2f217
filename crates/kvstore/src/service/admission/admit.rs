//! Queues writes, and starts or refuses them when their turn comes.

use std::time::Duration;

use bytes::Bytes;
use raft::node::RoleName;

use super::fair_queue::{FairQueue, Front, Owner};
use super::state::{Admission, Queued};
use crate::service::error::{ErrorKind, ServiceError};
use crate::service::host::Host;
use crate::service::refusal;
use crate::service::request::{Operation, Request, Requester, Routing};
use crate::service::state::Service;

/// A write is refused this long before its deadline, in addition to the time that it would take.
/// This exceeds the interval of the scan that finds such writes.
const DEADLINE_MARGIN: Duration = Duration::from_millis(150);

/// A command that has waited for this many scans is copied out of the buffer that it shares.
const COPY_AFTER_SCANS: u32 = 10;

impl<R: Requester> Service<R> {
    /// The number of writes that wait for admission.
    #[must_use]
    pub fn queued_writes(&self) -> u64 {
        self.admission.count
    }

    /// Starts a write, or queues it.
    #[inline]
    pub(in crate::service) fn submit_write(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        requester: R,
        request: Request,
    ) {
        let front = Front { cost: request.operation.bytes(), is_light: false };
        let is_free = self.admission.count == 0 && self.has_room(host, now, front);
        if !is_free
            && self.may_queue(host, &request)
            && now < self.end_of_leader_wait(host, request.routing, now)
        {
            return self.enqueue(host, now, requester, request);
        }
        self.admission.window.on_admitted(front.cost);
        self.start(host, now, requester, request);
    }

    /// A request that is only redirected or refused must get that response at once. One that would
    /// wait for an election stays here, or all of them would enter the log together.
    fn may_queue(&self, host: &impl Host, request: &Request) -> bool {
        let is_for_this_server = match (request.routing, host.node()) {
            (Routing::Forward, _) => true,
            (_, Some(node)) if node.role() == RoleName::Leader => true,
            (Routing::Redirect { .. }, Some(node)) => node.leader().is_none(),
            _ => false,
        };
        matches!(&request.operation, Operation::Propose(proposal) if !proposal.is_urgent)
            && is_for_this_server
            && !self.is_stopping
    }

    fn must_refuse(&self, host: &impl Host, now: Duration, queued: &Queued<R>) -> bool {
        now >= queued.refuse_at
            || queued.requester.is_cancelled()
            || now >= self.end_of_leader_wait(host, queued.request.routing, queued.arrived)
    }

    #[inline]
    fn writes_in_flight(&self) -> u64 {
        self.table.write_bytes() + self.forwarder.write_bytes()
    }

    #[inline]
    fn has_room(&mut self, host: &impl Host, now: Duration, front: Front) -> bool {
        let in_flight = self.writes_in_flight();
        let Admission { window, backlog, .. } = &mut self.admission;
        // A light client need not wait for the large write that has filled the window.
        let excess = if front.is_light { 2 * window.bytes_min() } else { 0 };
        if in_flight >= window.bytes() + excess {
            return false;
        }
        host.store().and_then(|store| store.writable_files()).is_none_or(|files| {
            backlog.has_room(files, now, (in_flight + front.cost, front.is_light))
                || host.node().is_some_and(|node| node.lacks_space())
        })
    }

    #[inline(never)]
    fn enqueue(&mut self, host: &mut impl Host, now: Duration, requester: R, request: Request) {
        let user = host.store().and_then(|store| store.auth().name_of(&request.caller));
        let owner = Owner { user: user.unwrap_or_default(), connection: request.connection };
        let admission = &mut self.admission;
        let margin = DEADLINE_MARGIN + 2 * admission.window.latency_target();
        let refuse_at = request.deadline - margin.min(request.deadline.saturating_sub(now) / 4);
        admission.count += 1;
        admission.calls += u64::from(request.routing == Routing::Forward);
        let cost = request.operation.bytes();
        let queued = Queued { requester, request, arrived: now, refuse_at, scans: 0 };
        admission.queue.push(owner, cost, queued);
        if admission.memory_bytes() > self.options.admission.queued_bytes_max {
            // Finding the heaviest client takes a search, so it refuses several writes at once.
            for queued in admission.queue.shed(admission.bytes() / 32 * 31) {
                self.refuse(host, queued, "this client has the most writes waiting");
            }
        }
    }

    /// Starts as many queued writes as there is room for.
    #[inline]
    pub(in crate::service) fn admit_queued(&mut self, host: &mut impl Host, now: Duration) {
        self.admission.window.update(now, self.writes_in_flight());
        if self.admission.count > 0 {
            self.release_while_room(host, now);
        }
    }

    #[inline(never)]
    fn release_while_room(&mut self, host: &mut impl Host, now: Duration) {
        while self.admission.count > 0
            && self.admission.queue.front().is_some_and(|front| self.has_room(host, now, front))
            && let Some(queued) = self.admission.queue.pop()
        {
            self.release(host, now, queued);
        }
        self.admission.window.update(now, self.writes_in_flight());
    }

    /// Ends the waits of the writes that are cancelled, near their deadline, or no longer this
    /// server's to queue.
    pub(in crate::service) fn scan_queued(&mut self, host: &mut impl Host, now: Duration) {
        if !self.admission.queue.has_flows() {
            return;
        }
        let mut queue = std::mem::replace(&mut self.admission.queue, FairQueue::new());
        let ended = queue.extract(|queued| {
            let Queued { request, scans, .. } = queued;
            *scans += 1;
            if let (COPY_AFTER_SCANS, Operation::Propose(it)) = (*scans, &mut request.operation) {
                it.command = Bytes::copy_from_slice(&it.command);
            }
            self.must_refuse(host, now, queued) || !self.may_queue(host, &queued.request)
        });
        self.admission.queue = queue;
        ended.into_iter().for_each(|queued| self.release(host, now, queued));
    }

    fn release(&mut self, host: &mut impl Host, now: Duration, queued: Queued<R>) {
        if self.must_refuse(host, now, &queued) {
            return self.refuse(host, queued, "the write has waited too long for its turn");
        }
        self.admission.on_removed(&queued);
        self.admission.window.on_admitted(queued.request.operation.bytes());
        self.start(host, now, queued.requester, queued.request);
    }

    #[cold]
    fn refuse(&mut self, host: &impl Host, queued: Queued<R>, reason: &str) {
        self.admission.on_removed(&queued);
        let error = match host.node().and_then(|node| node.leader()) {
            _ if queued.requester.is_cancelled() => return,
            None => refusal::no_leader(host),
            Some(_) => ServiceError::not_applied(
                ErrorKind::Overloaded,
                format!("the server is overloaded, and {reason}; retry later, or send less"),
            ),
        };
        self.respond_locally(host, queued.requester, Err(error));
    }
}
