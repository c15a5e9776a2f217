//! Queues writes, and starts or refuses them when their turn comes.

use std::time::Duration;

use raft::node::RoleName;

use super::fair_queue::{Front, Owner};
use super::state::Admission;
use crate::service::host::Host;
use crate::service::refusal;
use crate::service::request::{Operation, Request, Requester, Routing};
use crate::service::stage::Stage;
use crate::service::state::Service;
use crate::service::table::Key;
use crate::service::waiting::Due;

/// A write is refused this long before its deadline, in addition to the time that it would take.
/// This exceeds the interval of the scan that finds such writes.
const DEADLINE_MARGIN: Duration = Duration::from_millis(150);

/// What a call of an HTTP front end takes besides its command.
const CALL_BYTES: u64 = 4 << 10;

/// The time of one byte on a link of 8 Mbit/s, if the writes of other members use most of it.
const SLOW_BYTE_TIME: Duration = Duration::from_micros(4);

impl<R: Requester> Service<R> {
    /// The number of writes that wait for admission.
    #[must_use]
    pub fn queued_writes(&self) -> u64 {
        self.table.queues().unadmitted_writes
    }

    /// How long a forwarded write and the writes before it may need on a slow link, to reach the
    /// leader and then each follower. An earlier retry would only add to the congestion. On such a
    /// link the window has its smallest size.
    pub(in crate::service) fn slow_link_time(&self, host: &impl Host, key: Key) -> Duration {
        let bytes_max = self.admission.window.bytes_min() + self.table[key].bytes();
        let bytes = self.table.queues().admitted_bytes.min(bytes_max);
        let members = host.node().map_or(0, |node| node.configuration().members().count());
        SLOW_BYTE_TIME * u32::try_from(bytes * members as u64).unwrap_or(u32::MAX)
    }

    /// Whether a new request is a write that must wait for its turn.
    #[inline]
    pub(in crate::service) fn must_await_admission(
        &mut self,
        host: &impl Host,
        now: Duration,
        request: &Request,
    ) -> bool {
        if !matches!(request.operation, Operation::Propose(_)) {
            return false;
        }
        let front = Front { cost: request.operation.bytes(), is_light: false };
        let is_free = self.queued_writes() == 0 && self.has_room(host, now, front);
        !is_free
            && self.may_queue(host, request)
            && now < self.end_of_leader_wait(host, request.routing, now)
    }

    /// A request that is only redirected or refused must get that response at once. One that would
    /// wait for an election stays here, or all of them would enter the log together.
    pub(in crate::service) fn may_queue(&self, host: &impl Host, request: &Request) -> bool {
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

    #[inline]
    fn has_room(&mut self, host: &impl Host, now: Duration, front: Front) -> bool {
        let in_flight = self.table.queues().admitted_bytes;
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

    /// Queues a running write. If the queue is then too large, it refuses the newest writes of the
    /// heaviest clients.
    #[inline(never)]
    pub(in crate::service) fn await_admission(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: Key,
    ) {
        let (pending, Admission { queue, window, .. }) = (&self.table[key], &mut self.admission);
        let Request { caller, connection, deadline, .. } = &pending.request;
        let user = host.store().and_then(|store| store.auth().name_of(caller));
        let margin = DEADLINE_MARGIN + 2 * window.latency_target();
        let refuse_at = *deadline - margin.min(deadline.saturating_sub(now) / 4);
        let owner = Owner { user: user.unwrap_or_default(), connection: *connection };
        queue.push(owner, pending.bytes(), key);
        self.table.set_stage(key, Stage::AwaitsAdmission { refuse_at });

        let memory_bytes = queue.cost() + self.table.queues().unadmitted_calls * CALL_BYTES;
        if memory_bytes > self.options.admission.queued_bytes_max {
            // Finding the heaviest client takes a search, so it refuses several writes at once.
            for key in queue.shed(queue.cost() / 32 * 31) {
                let error = refusal::not_admitted(host, "this client has the most writes waiting");
                match self.table[key].is_cancelled() {
                    true => drop(self.detach(key)),
                    false => self.end(host, key, Err(error)),
                }
            }
        }
    }

    /// Starts as many queued writes as there is room for.
    #[inline]
    pub(in crate::service) fn admit_queued(&mut self, host: &mut impl Host, now: Duration) {
        self.admission.window.update(now, self.table.queues().admitted_bytes);
        if self.queued_writes() > 0 {
            self.admit_while_room(host, now);
        }
    }

    #[inline(never)]
    fn admit_while_room(&mut self, host: &mut impl Host, now: Duration) {
        while self.admission.queue.front().is_some_and(|front| self.has_room(host, now, front))
            && let Some(key) = self.admission.queue.pop()
        {
            match self.due(host, now, &self.table[key]) {
                Some(Due::Expire) => self.expire(host, now, key),
                Some(Due::Resume) | None => self.resume(host, now, key),
            }
        }
        self.admission.window.update(now, self.table.queues().admitted_bytes);
    }
}
