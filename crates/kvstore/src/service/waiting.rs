//! How waits end: because what a request waited for has happened, at its deadline, or at shutdown.
//!
//! A request with [`Routing::Redirect`] waits for a leader until the outage has lasted the longest
//! election timeout, so that clients need not poll. A server that has had no leader for longer may
//! be partitioned from servers that have one. It therefore responds immediately, and its clients
//! try the other servers. A client that returns has found no leader there either, so its next
//! request waits for another election timeout. However long an outage lasts, each client sends one
//! request per election timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::Node;

use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::proposal::Proposal;
use super::refusal;
use super::request::{Access, Requester, Routing};
use super::stage::Stage;
use super::state::Service;
use super::table::{Key, Origin, Pending};
use crate::store::Store;

/// Requests rarely reach their deadline, so most are found by a periodic scan instead of a timer.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// A command that has waited this long for admission is copied out of the buffer that it shares.
const SHARING_MAX: Duration = Duration::from_secs(1);

/// What the scan does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// It continues.
    Resume,
    /// It ends without a result.
    Expire,
}

impl<R: Requester> Service<R> {
    /// Ends the waits that are over, and the requests whose deadline has passed. A server without a
    /// replica takes no turns, and must call this itself.
    pub(crate) fn end_waits(&mut self, host: &mut impl Host, now: Duration) {
        self.admission.end_recheck(now);
        while let Some(&(revision, key)) = self.table.queues().revision.first()
            && (host.store().map(Store::revision).is_none_or(|current| current >= revision)
                || refusal::check_quarantine(host).is_err())
        {
            self.resume(host, now, key);
        }
        while let Some(&(until, key)) = self.table.queues().timers.first()
            && until <= now
        {
            self.expire(host, now, key);
        }
        if !self.table.queues().values.is_empty() {
            self.end_value_checks(host, now);
        }
        // The writes that wait for the quota continue in order, until one must wait again.
        while let Some(&first) = self.table.queues().quota.first() {
            self.resume(host, now, first.1);
            if self.table.queues().quota.first() == Some(&first) {
                break;
            }
        }
        if !self.table.queues().reset.is_empty() {
            self.retry_keep_alives(host, now);
        }
        if now >= self.next_scan {
            self.scan(host, now);
        }
    }

    /// When [`end_waits`](Self::end_waits) must be called at the latest.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let timer = self.table.queues().timers.first().map(|(at, _)| *at);
        let scan = (self.table.len() > 0).then_some(self.next_scan);
        [timer, scan, self.admission.recheck_at(), self.prober.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Rejects new requests from now on, and ends those that only wait. The others continue, so
    /// that their clients learn the outcome.
    pub(crate) fn begin_stop(&mut self, host: &mut impl Host) {
        self.is_stopping = true;
        self.admission.queue.extract(|_| true);
        // The client of a forwarded lease request can retry it on another server at once.
        let only_waits = |it: &Pending<R>| it.attempts.is_some() || !it.stage().is_with_replica();
        for key in self.table.keys_where(|it| only_waits(it) && !it.may_be_applied()) {
            self.end(host, key, Err(ServiceError::shutting_down()));
        }
    }

    /// Continues a request whose wait is over.
    pub(super) fn resume(&mut self, host: &mut impl Host, now: Duration, key: Key) {
        match self.table.set_stage(key, Stage::Running) {
            Stage::AwaitsAdmission { .. } => {
                self.table.renumber(key);
                self.start(host, now, key);
            }
            Stage::AwaitsAttempt | Stage::AwaitsResult { .. } => {
                self.wait(host, key, Stage::AwaitsAttempt);
            }
            Stage::AwaitsRevision(revision) => self.serve_revision(host, now, key, revision),
            Stage::AwaitsReset => self.serve(host, now, key),
            stage => {
                assert!(!stage.is_with_replica(), "only a completion continues such a request");
                self.dispatch(host, now, key);
            }
        }
    }

    /// Ends a request that is cancelled, or whose time is over.
    pub(super) fn expire(&mut self, host: &mut impl Host, now: Duration, key: Key) {
        let pending = &self.table[key];
        if pending.is_cancelled() {
            return drop(self.detach(key));
        }
        let has_leader = host.node().and_then(Node::leader).is_some();
        let timed_out = |message| ServiceError::not_applied(ErrorKind::Timeout, message);
        let error = match (pending.stage(), &pending.attempts) {
            _ if pending.may_be_applied() => refusal::outcome_unknown(host),
            // A wait for a revision ends with the current view.
            (Stage::AwaitsRevision(_), _) => return self.resume(host, now, key),
            (Stage::AwaitsAdmission { .. }, _) => {
                refusal::not_admitted(host, "the write has waited too long for its turn")
            }
            (Stage::AwaitsLeader { .. }, _) => refusal::no_leader(host).with_outage(self.outage),
            (_, Some(_)) if !has_leader => refusal::no_leader(host),
            (Stage::AwaitsAttempt | Stage::AwaitsResult { .. }, Some(attempts)) => {
                let unsent = "the request could not be forwarded to the leader in time";
                attempts.last_error.clone().unwrap_or_else(|| timed_out(unsent))
            }
            _ => timed_out(match pending.request.operation.access() {
                Access::Write => "the write could not be started in time, and was not applied",
                _ => "the read could not be confirmed in time",
            })
            .with_server(refusal::server_state(host)),
        };
        self.end(host, key, Err(error));
    }

    /// Looks at every request, for the events that no queue reports.
    fn scan(&mut self, host: &mut impl Host, now: Duration) {
        self.next_scan = now + SCAN_INTERVAL;
        let due = self.table.iter().filter_map(|(key, it)| Some((key, self.due(host, now, it)?)));
        let due: BTreeMap<Key, Due> = due.collect();
        for key in self.admission.queue.iter() {
            let pending = &mut self.table[*key];
            let is_old = now >= pending.arrived + SHARING_MAX;
            pending
                .proposal_mut()
                .filter(|_| is_old)
                .into_iter()
                .for_each(Proposal::leave_shared_buffer);
        }
        self.admission.queue.extract(|key| due.contains_key(key));
        for (key, due) in due {
            match due {
                Due::Resume => self.resume(host, now, key),
                Due::Expire => self.expire(host, now, key),
            }
        }
    }

    pub(super) fn due(&self, host: &impl Host, now: Duration, pending: &Pending<R>) -> Option<Due> {
        let Pending { request, arrived, .. } = pending;
        match *pending.stage() {
            _ if matches!(pending.origin, Origin::Ended) => None,
            _ if now >= request.deadline || pending.is_cancelled() => Some(Due::Expire),
            Stage::AwaitsAdmission { refuse_at } => {
                match now >= refuse_at.min(self.end_of_leader_wait(host, request.routing, *arrived))
                {
                    true => Some(Due::Expire),
                    false => (!self.may_queue(host, request)).then_some(Due::Resume),
                }
            }
            Stage::AwaitsResult { retry_at } => {
                (now >= retry_at && pending.may_be_retried()).then_some(Due::Resume)
            }
            // Its lease may have been revoked.
            Stage::AwaitsReset => Some(Due::Resume),
            _ => None,
        }
    }

    /// Serves the keep-alives that wait for a reset again, if a checkpoint command or the term has
    /// ended.
    fn retry_keep_alives(&mut self, host: &mut impl Host, now: Duration) {
        let ended = host.lease_timers().map(|(_, timers)| timers.checkpoints_ended());
        if std::mem::replace(&mut self.checkpoints_ended, ended) != ended || ended.is_none() {
            for (_, key) in self.table.queues().reset.clone() {
                self.resume(host, now, key);
            }
        }
    }

    /// The stage in which a request waits for a change of leadership.
    #[cold]
    pub(super) fn leader_wait(&self, host: &impl Host, pending: &Pending<R>) -> Stage {
        let until = self.end_of_leader_wait(host, pending.request.routing, pending.arrived);
        Stage::AwaitsLeader { until: until.min(pending.request.deadline) }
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
}
