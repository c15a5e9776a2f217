//! Measures the event loop: the latency of requests, stalls, and writes to the disk.

mod delays;
mod diagnostics;
mod latency;
mod report;
pub(super) mod round_trips;

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{NodeId, Term};
use raft::replica::SnapshotEvent;

use self::delays::Delays;
use crate::clock;
use crate::config::NodeOptions;
use crate::frontend::{Permits, ReplyTo};
use crate::metrics::{Counters, DiagnosticSource, RequestType};
use crate::service::{Effect, ErrorKind, Response, ServiceError};
use crate::store::Revision;

/// Shorter delays of the disk and of the event loop are normal, and explain no slow request.
const DELAY_US_MIN: u64 = 10_000;

/// The event loop has stalled if it is this late, or takes this long for one step.
const STALL_MIN: Duration = Duration::from_millis(100);

/// All times are on the clock of the service.
#[derive(Debug, Default)]
pub(super) struct Meter {
    slow_request_us: u32,
    slow_apply: Duration,
    counters: Counters,
    delays: Delays,
    disk: latency::Disk,
    links: latency::Links,
    diagnostics: Option<DiagnosticSource>,
    /// When the event loop should have made progress. `None` before its first turn.
    due_us: Option<u64>,
    /// The last leader that this server has known.
    leader: Option<(Term, NodeId)>,
    /// The number of writes that wait for admission.
    pub(super) queued_writes: u64,
    /// When the latest transfer of a snapshot to each server began.
    sending_since: BTreeMap<NodeId, Duration>,
    /// The sender of the latest snapshot, and when its transfer began.
    receiving: Option<(NodeId, Duration)>,
    /// The oldest revision of the history after the previous turn.
    oldest_revision: Option<Revision>,
    /// The heartbeat interval, while this server is the leader.
    pub(super) heartbeat: Option<Duration>,
    /// Counts the open client connections, once the server listens.
    pub(super) clients: Option<Permits>,
}

impl Meter {
    pub(super) fn new(options: &NodeOptions) -> Meter {
        let slow_request_us = u32::try_from(options.slow_request.as_micros()).unwrap_or(u32::MAX);
        Meter { slow_request_us, slow_apply: options.slow_apply, ..Meter::default() }
    }

    /// Call this at the start of a turn, and after each step of it.
    #[inline]
    pub(super) fn on_progress(&mut self, now: Duration) {
        let now_us = microseconds(now);
        let late_us = self.due_us.replace(now_us).map_or(0, |due_us| now_us.saturating_sub(due_us));
        if late_us >= DELAY_US_MIN {
            self.on_late(now, Duration::from_micros(late_us));
        }
    }

    #[cold]
    fn on_late(&mut self, now: Duration, late: Duration) {
        self.delays.event_loop.add(now, late);
        self.counters.late_heartbeats += u64::from(self.heartbeat.is_some_and(|it| late >= it));
        if late >= STALL_MIN {
            self.counters.stalls += 1;
            self.counters.stall_time += late;
        }
    }

    /// The event loop may sleep until `deadline`.
    #[inline]
    pub(super) fn on_sleep(&mut self, deadline: Duration) {
        self.due_us = self.due_us.max(Some(microseconds(deadline)));
    }

    /// A write of the log has ended, at `now` at the latest.
    #[inline]
    pub(super) fn on_log_write(&mut self, now: Duration, took: Duration) {
        let took_us = microseconds(took);
        self.counters.log_writes.record(took_us);
        self.disk.on_write(took);
        if took_us >= DELAY_US_MIN {
            self.delays.disk.add(now, took);
        }
    }

    pub(super) fn on_snapshot(&mut self, now: Duration, event: &SnapshotEvent) {
        let Counters { snapshots, transfers, .. } = &mut self.counters;
        match (event, self.receiving) {
            (SnapshotEvent::Written { took, .. }, _) => snapshots.record(microseconds(*took)),
            (SnapshotEvent::Sending { to, .. }, _) => {
                let is_retry = self.sending_since.insert(*to, now).is_some();
                transfers.entry(*to).or_default().send_failures += u64::from(is_retry);
            }
            (SnapshotEvent::Sent { to, .. }, _) => {
                let Some(since) = self.sending_since.remove(to) else { return };
                let took = now.saturating_sub(since);
                transfers.entry(*to).or_default().sent.record(microseconds(took));
            }
            (SnapshotEvent::Receiving { from, .. }, _) => self.receiving = Some((*from, now)),
            (SnapshotEvent::Received { .. }, Some((from, since))) => {
                let took = now.saturating_sub(since);
                transfers.entry(from).or_default().received.record(microseconds(took));
            }
            (SnapshotEvent::NotReceived { .. }, Some((from, _))) => {
                transfers.entry(from).or_default().receive_failures += 1;
            }
            _ => {}
        }
    }

    pub(super) fn on_lease_renewed(&mut self) {
        self.counters.lease_renewals += 1;
    }

    /// A command was applied on a helper thread. All others are too small to be slow.
    pub(super) fn on_background_command(&mut self, took: Duration) {
        self.counters.slow_applies += u64::from(took >= self.slow_apply);
    }

    /// Call this after commands were applied.
    #[inline]
    pub(super) fn on_applied(&mut self, oldest_revision: Option<Revision>) {
        let before = std::mem::replace(&mut self.oldest_revision, oldest_revision);
        if before.is_some() && before < oldest_revision {
            self.counters.compacted_at = clock::unix_time().as_secs();
        }
    }

    /// Call this whenever the leadership may have changed.
    pub(super) fn on_leadership(&mut self, now: Duration, term: Term, leader: Option<NodeId>) {
        let Some(leader) = leader else {
            self.delays.leader_since = None;
            return;
        };
        let is_new = self.leader.replace((term, leader)) != Some((term, leader));
        self.counters.leader_changes += u64::from(is_new);
        if is_new || self.delays.leader_since.is_none() {
            self.delays.leader_since = Some(now);
        }
    }

    pub(super) fn on_member_replaced(&mut self) {
        self.counters.member_replacements += 1;
    }

    /// Counts a response. `now_us` is `now` as a timestamp.
    #[inline]
    pub(super) fn on_response(
        &mut self,
        (now, now_us): (Duration, u32),
        (reply_to, outcome): &(ReplyTo, Result<Response, ServiceError>),
    ) {
        let Some((request_type, took_us)) = reply_to.age_us(now_us) else { return };
        if let Some(histogram) = self.counters.requests.get_mut(request_type as usize) {
            histogram.record(took_us.into());
        }
        if outcome.as_ref().is_err_and(is_cluster_failure) {
            self.counters.failed_writes += u64::from(request_type == RequestType::Write);
            self.counters.failed_reads += u64::from(request_type == RequestType::Read);
        }
        // A membership change waits for the new member to catch up.
        if took_us >= self.slow_request_us && request_type != RequestType::Admin {
            self.on_slow_request(now, request_type, Duration::from_micros(took_us.into()));
        }
    }

    #[cold]
    fn on_slow_request(&mut self, now: Duration, request_type: RequestType, took: Duration) {
        self.counters.slow_reads += u64::from(request_type == RequestType::Read);
        let cause = self.delays.cause(request_type, now, took);
        if let Some(count) = self.counters.slow_requests.get_mut(cause as usize) {
            *count += 1;
        }
    }

    /// Call this at the end of a turn.
    #[inline]
    pub(super) fn on_queued_writes(&mut self, now: Duration, count: u64) {
        self.queued_writes = count;
        if count > 0 {
            self.delays.queued_at = Some(now);
        }
    }
}

#[inline]
fn microseconds(time: Duration) -> u64 {
    // It overflows after half a million years.
    time.as_micros() as u64
}

/// Whether the cluster has failed to serve a request. A redirect, an invalid request and a denied
/// one are no failures of the cluster.
fn is_cluster_failure(error: &ServiceError) -> bool {
    error.effect == Effect::Unknown
        || matches!(error.kind, ErrorKind::NoLeader | ErrorKind::Timeout | ErrorKind::Overloaded)
}
