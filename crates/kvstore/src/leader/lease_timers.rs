//! The leader's timers for leases. They are not replicated: each leader begins with the full TTL of
//! every lease, and keep-alives do not go through the log.
//!
//! Why no lease expires within a TTL of the sending of a keep-alive that was answered:
//!
//! - The leader that answered restarted its timer after that, and had proposed no expiry.
//! - It had applied an entry of its own term. So an expiry of an earlier leader was applied before,
//!   or is never committed (etcd-io/etcd#15247).
//! - A majority confirmed it after the request arrived. So each later leader was elected after the
//!   sending, and starts its timer later still.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use crate::store::{Grant, LeaseId, LeaseRecord, Leases};

/// The most timers that are started in one turn, and the most expiries proposed at a time.
const BATCH_MAX: usize = 4096;

/// Of a stall, at most this many heartbeat intervals count. No holder could renew during it.
const STALL_HEARTBEATS_MAX: u32 = 4;

/// What a keep-alive has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its full time again.
    Renewed(LeaseRecord),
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
    /// The time that counts for leases: the monotonic clock without stalls.
    clock: Duration,
    /// The monotonic clock when `clock` last advanced.
    advanced_at: Duration,
    deadlines: BTreeMap<Grant, Duration>,
    queue: BTreeSet<(Duration, Grant)>,
    /// The timers of all leases up to this one were started.
    started_through: Option<Grant>,
    /// Where the search for timers of revoked leases goes on.
    swept_through: Option<Grant>,
    /// Leases whose expiry was proposed. This leader never renews them.
    expiring: BTreeSet<Grant>,
}

impl LeaseTimers {
    /// For a leader that takes a turn at least once in each heartbeat interval.
    #[must_use]
    pub fn new(heartbeat: Duration) -> LeaseTimers {
        LeaseTimers { heartbeat, ..LeaseTimers::default() }
    }

    /// Lets time pass, and starts the timers of leases that have none.
    pub fn advance(&mut self, leases: &Leases, now: Duration) {
        self.pass_time(now);
        if leases.count() == 0 {
            return;
        }
        for lease in leases.granted_after(self.started_through).take(BATCH_MAX) {
            self.started_through = Some(lease.grant);
            self.restart(lease);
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
        self.pass_time(now);
        // A lease that has no timer yet gets its full time with it.
        if Some(lease.grant) <= self.started_through {
            self.restart(lease);
        }
        Renewal::Renewed(lease)
    }

    /// How much of its TTL a lease has left.
    #[must_use]
    pub fn remaining(&self, lease: LeaseRecord) -> Duration {
        match self.deadlines.get(&lease.grant) {
            Some(deadline) => deadline.saturating_sub(self.clock + self.margin()),
            None if self.expiring.contains(&lease.grant) => Duration::ZERO,
            None => lease.ttl.duration(),
        }
    }

    /// The leases whose expiry is to be proposed, those too whose proposal has failed.
    pub fn take_expired(&mut self, leases: &Leases) -> Vec<Grant> {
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

    fn pass_time(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.advanced_at);
        self.clock += passed.min(self.heartbeat * STALL_HEARTBEATS_MAX);
        self.advanced_at += passed;
    }

    /// A lease lasts one heartbeat and one tick beyond its TTL.
    fn margin(&self) -> Duration {
        self.heartbeat + self.heartbeat / raft::node::Config::TICKS_PER_HEARTBEAT
    }

    fn restart(&mut self, lease: LeaseRecord) {
        self.stop(lease.grant);
        let deadline = self.clock + lease.ttl.duration() + self.margin();
        self.deadlines.insert(lease.grant, deadline);
        self.queue.insert((deadline, lease.grant));
    }

    fn stop(&mut self, grant: Grant) {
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
