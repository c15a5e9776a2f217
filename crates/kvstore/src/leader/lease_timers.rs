//! The leader's timers for leases. A new leader starts each timer from the lease's checkpoint, or
//! with the full TTL if the lease has none. A keep-alive needs the log only to remove a checkpoint.
//!
//! Why no lease expires within a TTL of the sending of a keep-alive that was answered:
//!
//! - The leader that answered restarted its timer after that, and had proposed no expiry.
//! - It had applied an entry of its own term. So an expiry of an earlier leader was applied before,
//!   or is never committed (etcd-io/etcd#15247).
//! - A majority confirmed it after the request arrived. So each later leader was elected after the
//!   sending, and starts its timer later still.
//! - The lease had no checkpoint, and the leader had none in flight. A checkpoint of an earlier
//!   leader is never committed later, like an expiry. So every later checkpoint counts from a timer
//!   that was started after the sending.
//! - The lease clock adds up intervals that do not overlap: a leader starts measuring after it has
//!   applied all entries of earlier leaders that are ever committed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use raft::node::Index;

use super::lease_checkpoints::Checkpoints;
use crate::store::{Grant, LeaseCheckpoint, LeaseId, LeaseRecord, Leases};

/// The most timers that are started in one turn, and the most expiries proposed at a time.
const BATCH_MAX: usize = 4096;

/// Of a stall, at most this many heartbeat intervals count. No holder could renew during it.
const STALL_HEARTBEATS_MAX: u32 = 4;

/// The holder of a lease with a checkpoint has this many heartbeat intervals to reach a new leader.
const GRACE_HEARTBEATS: u32 = 60;

/// What a keep-alive has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its full time again.
    Renewed(LeaseRecord),
    /// The timer was restarted, but the lease has a checkpoint or may get one. The holder must not
    /// be told before the checkpoint is removed.
    AwaitsReset,
    /// Its expiry is proposed. That may still be lost with the leader, so the holder asks again.
    Expiring,
    /// There is no such lease.
    NoSuchLease,
}

/// The timers of one leader, for one term.
///
/// Invariant: `deadlines` and `queue` hold the same timers, and none of a lease in `expiring`.
#[derive(Debug, Default)]
pub struct LeaseTimers {
    heartbeat: Duration,
    /// The lease clock. It continues from the store's value, and follows the monotonic clock
    /// without stalls.
    clock: Duration,
    /// The monotonic clock when `clock` last advanced. `None` until the timers are first used.
    advanced_at: Option<Duration>,
    /// The applied index and the time at which committed entries began to wait for a slow command.
    blocked_since: Option<(u64, Duration)>,
    deadlines: BTreeMap<Grant, Duration>,
    queue: BTreeSet<(Duration, Grant)>,
    /// The timers of all leases up to this one were started.
    started_through: Option<Grant>,
    /// Where the search for timers of revoked leases goes on.
    swept_through: Option<Grant>,
    /// Leases whose expiry was proposed. This leader never renews them.
    expiring: BTreeSet<Grant>,
    checkpoints: Checkpoints,
}

impl LeaseTimers {
    /// For a leader that takes a turn at least once in each heartbeat interval.
    #[must_use]
    pub fn new(heartbeat: Duration) -> LeaseTimers {
        LeaseTimers { heartbeat, ..LeaseTimers::default() }
    }

    /// Lets time pass, and starts the timers of leases that have none.
    pub fn advance(&mut self, leases: &Leases, now: Duration) {
        self.pass_time(leases, now);
        if leases.count() == 0 {
            return;
        }
        for lease in leases.granted_after(self.started_through).take(BATCH_MAX) {
            self.started_through = Some(lease.grant);
            // A keep-alive may have started the timer already.
            if !self.deadlines.contains_key(&lease.grant) && !self.expiring.contains(&lease.grant) {
                self.start(lease.grant, self.first_ttl_end(leases, lease));
                self.checkpoints.on_first_seen(leases, lease, self.clock);
            }
            // Two for each new one, so the timers of revoked leases cannot pile up.
            self.sweep_one(leases);
            self.sweep_one(leases);
        }
    }

    /// Gives a lease its full time again. That is safe at any time, but the holder may be told only
    /// once a majority has confirmed this leader.
    pub fn renew(&mut self, leases: &Leases, id: LeaseId, now: Duration) -> Renewal {
        let Some(lease) = leases.get(id) else { return Renewal::NoSuchLease };
        if self.expiring.contains(&lease.grant) {
            return Renewal::Expiring;
        }
        // The time before the keep-alive must not count against the new TTL.
        self.pass_time(leases, now);
        self.start(lease.grant, self.clock + lease.ttl.duration());
        self.checkpoints.on_renewed(lease, self.clock);
        match self.checkpoints.request_reset(leases, lease.grant) {
            true => Renewal::AwaitsReset,
            false => Renewal::Renewed(lease),
        }
    }

    /// How much of its TTL a lease has left.
    #[must_use]
    pub fn remaining(&self, leases: &Leases, lease: LeaseRecord) -> Duration {
        match self.deadlines.get(&lease.grant) {
            Some(deadline) => deadline.saturating_sub(self.clock + self.margin()),
            None if self.expiring.contains(&lease.grant) => Duration::ZERO,
            None => self.first_ttl_end(leases, lease).saturating_sub(self.clock_or_stored(leases)),
        }
    }

    /// The leases whose expiry is to be proposed, those too whose proposal has failed.
    pub(crate) fn take_expired(&mut self, leases: &Leases) -> Vec<Grant> {
        let mut expired = Vec::new();
        if !self.expiring.is_empty() {
            expired.extend(std::mem::take(&mut self.expiring));
            expired.retain(|grant| leases.contains(*grant));
        }
        for _ in expired.len()..BATCH_MAX {
            let due = self.queue.first().filter(|(deadline, _)| *deadline <= self.clock);
            let Some(&(_, grant)) = due else { break };
            self.stop(grant);
            expired.extend(leases.contains(grant).then_some(grant));
        }
        self.expiring.extend(&expired);
        expired
    }

    /// The checkpoint command to propose now, if one is due. Its outcome must be reported before
    /// the next one is returned.
    pub(crate) fn take_checkpoint(&mut self, leases: &Leases) -> Option<LeaseCheckpoint> {
        let (deadlines, margin) = (&self.deadlines, self.margin());
        let ttl_end = |grant| deadlines.get(&grant).map(|it| it.saturating_sub(margin));
        self.checkpoints.take_due(leases, self.clock, ttl_end)
    }

    /// Like [`take_checkpoint`](Self::take_checkpoint), but only with the resets that keep-alives
    /// wait for.
    pub(crate) fn take_resets(&mut self, leases: &Leases) -> Option<LeaseCheckpoint> {
        self.checkpoints.take_resets(leases, self.clock)
    }

    /// The store has applied the last checkpoint command.
    pub(crate) fn on_checkpoint_applied(&mut self) {
        self.checkpoints.on_applied();
    }

    /// The last checkpoint command did not enter the log.
    pub(crate) fn on_checkpoint_refused(&mut self) {
        self.checkpoints.on_refused(self.clock, |grant| self.deadlines.contains_key(&grant));
    }

    /// The number of checkpoint commands that were applied or refused. When it changes, keep-alives
    /// that await a reset should be tried again.
    #[must_use]
    pub(crate) fn checkpoints_ended(&self) -> u64 {
        self.checkpoints.ended()
    }

    /// Keep-alives are not acknowledged while a slow command is applied, so that counts as a stall.
    pub(super) fn observe_applied(&mut self, applied: u64, commit: Index, now: Duration) {
        let unchanged = self.blocked_since.filter(|(index, _)| *index == applied);
        self.blocked_since = (applied < commit.0).then(|| unchanged.unwrap_or((applied, now)));
    }

    fn pass_time(&mut self, leases: &Leases, now: Duration) {
        if self.advanced_at.is_none() {
            self.clock = self.clock_or_stored(leases);
            self.checkpoints = Checkpoints::new(self.heartbeat, leases, self.clock);
        }
        let advanced_at = self.advanced_at.get_or_insert(now);
        let passed = now.saturating_sub(*advanced_at);
        let stall_max = self.heartbeat * STALL_HEARTBEATS_MAX;
        if self.blocked_since.is_none_or(|(_, since)| now.saturating_sub(since) <= stall_max) {
            self.clock += passed.min(stall_max);
        }
        *advanced_at += passed;
    }

    /// The lease clock, also before the timers are first used.
    fn clock_or_stored(&self, leases: &Leases) -> Duration {
        self.clock.max(Duration::from_millis(leases.clock_ms()))
    }

    /// When the TTL of a lease ends that this leader has not renewed.
    fn first_ttl_end(&self, leases: &Leases, lease: LeaseRecord) -> Duration {
        let (clock, ttl) = (self.clock_or_stored(leases), lease.ttl.duration());
        let Some(end) = leases.checkpoint_ms(lease.grant).map(Duration::from_millis) else {
            return clock + ttl;
        };
        // The time that earlier leaders have served after the end of the TTL counts towards the
        // grace period. Otherwise frequent leader changes would keep the lease alive.
        let grace = ttl.min(self.heartbeat * GRACE_HEARTBEATS);
        end.max(clock.min(end) + grace)
    }

    /// A lease lasts one heartbeat and one tick beyond its TTL.
    fn margin(&self) -> Duration {
        self.heartbeat + self.heartbeat / raft::node::Config::TICKS_PER_HEARTBEAT
    }

    fn start(&mut self, grant: Grant, ttl_end: Duration) {
        let deadline = ttl_end + self.margin();
        if let Some(earlier) = self.deadlines.insert(grant, deadline) {
            self.queue.remove(&(earlier, grant));
        }
        self.queue.insert((deadline, grant));
    }

    fn stop(&mut self, grant: Grant) {
        self.checkpoints.unschedule(grant);
        if let Some(deadline) = self.deadlines.remove(&grant) {
            self.queue.remove(&(deadline, grant));
        }
    }

    /// Looks at the next timer in turn, and stops it if its lease is gone.
    fn sweep_one(&mut self, leases: &Leases) {
        let after = self.swept_through.map_or(Unbounded, Excluded);
        self.swept_through = self.deadlines.range((after, Unbounded)).next().map(|(it, _)| *it);
        if let Some(grant) = self.swept_through.filter(|grant| !leases.contains(*grant)) {
            self.stop(grant);
        }
    }
}
