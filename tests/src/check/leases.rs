//! No lease expires early, and none while its holder relies on it.
//!
//! Simulated clocks jump, and drift by more than the product allows for. So an expiry is judged by
//! the clock of the leader that has proposed it, without tolerance. A holder is excused only where
//! its own clock has counted less than 99 % of what that clock has, since the holder last renewed.

use std::collections::BTreeMap;
use std::time::Duration;

use kvstore::store::{Grant, LeaseRecord};
use raft::node::Term;

use super::Broken;

const NOT_EARLY: &str = "no lease expires early";

/// A lease lasts one heartbeat and one tick of the simulated servers beyond its TTL.
pub(crate) const MARGIN: Duration = Duration::from_millis(55);

/// Declares the cases, each with its name in the report.
macro_rules! cases {
    ($($case:ident $name:literal)*) => {
        /// A case of leases or locks that must come about in some run.
        #[derive(Clone, Copy, Debug)]
        pub(crate) enum Case { $($case),* }

        const NAMES: &[&str] = &[$($name),*];
    };
}

cases! {
    GrantRepeated "lease_grant_repeated"
    IdTaken "lease_id_taken"
    Kept "lease_kept_by_a_set"
    Detached "lease_left_by_a_set"
    Compared "lease_compared"
    EndsWithItsLastKey "lease_ends_with_its_last_key"
    EndsWithSeveralKeys "lease_ends_with_several_keys"
    Restored "lease_after_a_snapshot"
    Renewed "lease_renewed"
    RenewedAfterAStall "lease_renewed_after_a_stall"
    RenewedOnASlowDisk "lease_renewed_on_a_slow_disk"
    RenewedOnAFullDisk "lease_renewed_on_a_full_disk"
    KeepAliveWhileExpiring "lease_keep_alive_while_expiring"
    KeepAliveAtAFollower "lease_keep_alive_at_a_follower"
    KeepAliveForwarded "lease_keep_alive_forwarded"
    Expired "lease_expired"
    ExpiredUnderANewLeader "lease_expired_under_a_new_leader"
    ExpiryProposedAgain "lease_expiry_proposed_again"
    ExpirySparesALaterGrant "lease_expiry_spares_a_later_grant"
    ExpiredAfterItsValidity "lease_expired_after_its_validity"
    ExpiredByAFastClock "lease_expired_by_a_fast_clock"
    ExpiredAtRest "lease_expired_at_rest"
    HolderDies "lease_holder_dies"
    Acquired "lock_acquired"
    AcquiredAfterWaiting "lock_acquired_after_waiting"
    AcquiredAtRest "lock_acquired_at_rest"
    AcquiredFromAPausedHolder "lock_acquired_from_a_paused_holder"
    OwnKeyMissing "lock_own_key_missing"
    FencedWrite "fence_holds"
    FenceWithoutKey "fence_without_its_key"
    FenceWithOldToken "fence_with_an_old_token"
    LaterFenceFails "fence_fails_behind_another"
}

/// How often each case came about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CaseCounts([u64; NAMES.len()]);

impl Default for CaseCounts {
    fn default() -> CaseCounts {
        CaseCounts([0; NAMES.len()])
    }
}

impl CaseCounts {
    pub(crate) fn add(&mut self, case: Case) {
        self.0[case as usize] += 1;
    }

    pub(crate) fn add_if(&mut self, case: Case, has_occurred: bool) {
        self.0[case as usize] += u64::from(has_occurred);
    }

    /// The sums of several counts, by their names in the report.
    pub(crate) fn named(all: &[CaseCounts]) -> impl Iterator<Item = (&'static str, u64)> {
        (0..NAMES.len()).map(|case| (NAMES[case], all.iter().map(|it| it.0[case]).sum()))
    }
}

/// What the clock of each server showed at one moment. A later moment compares greater.
pub(crate) type ServerTimes = Vec<Duration>;

/// When a request was first sent.
#[derive(Clone, Debug)]
pub(crate) struct SentAt {
    pub(crate) holder: Duration,
    pub(crate) servers: ServerTimes,
}

/// The proposal of an expiry. Its times are of the leader's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposal {
    pub(crate) server: usize,
    pub(crate) term: Term,
    pub(crate) elected: Duration,
    pub(crate) at: Duration,
}

#[derive(Debug)]
struct Timeline {
    ttl: Duration,
    /// When the last answered keep-alive was sent. Before that, when the grant was first applied,
    /// which is after its first attempt.
    renewed: ServerTimes,
    /// The first one of the latest term. That leader has applied an entry of its own term and still
    /// found the lease, so no earlier proposal is ever committed.
    proposal: Option<Proposal>,
    has_expired: bool,
}

impl Timeline {
    fn expiry(&self) -> Option<Proposal> {
        self.proposal.filter(|_| self.has_expired)
    }

    fn check(&self, grant: Grant) -> Result<(), Broken> {
        let Some(Proposal { server, term, elected, at }) = self.expiry() else { return Ok(()) };
        let (renewed, ttl) = (self.renewed[server], self.ttl);
        if at >= renewed.max(elected) + ttl + MARGIN {
            return Ok(());
        }
        let what = format!(
            "by the clock of s{}, which leads term {term} since {elected:?}, {grant:?} was given \
             {ttl:?} at {renewed:?}, and its expiry proposed at {at:?}",
            server + 1
        );
        Err(Broken::new(NOT_EARLY, what))
    }
}

/// When each lease was renewed, and when it expired.
#[derive(Debug, Default)]
pub(crate) struct LeaseTimes {
    leases: BTreeMap<Grant, Timeline>,
    pub(crate) counts: CaseCounts,
}

impl LeaseTimes {
    pub(crate) fn on_granted(&mut self, lease: LeaseRecord, now: ServerTimes) {
        let ttl = lease.ttl.duration();
        let timeline = Timeline { ttl, renewed: now, proposal: None, has_expired: false };
        self.leases.insert(lease.grant, timeline);
    }

    /// A server answers a keep-alive. Another one may have applied the expiry before.
    pub(crate) fn on_renewed(&mut self, grant: Grant, sent: ServerTimes) -> Result<(), Broken> {
        self.counts.add(Case::Renewed);
        let Some(lease) = self.leases.get_mut(&grant) else { return Ok(()) };
        if sent > lease.renewed {
            lease.renewed = sent;
        }
        lease.check(grant)
    }

    /// A deposed leader may propose an expiry early, so a proposal is judged when it is applied.
    pub(crate) fn on_proposed(&mut self, grant: Grant, proposal: Proposal) {
        let Some(lease) = self.leases.get_mut(&grant) else { return };
        self.counts.add_if(Case::ExpiryProposedAgain, lease.proposal.is_some());
        if !lease.has_expired && lease.proposal.is_none_or(|it| it.term < proposal.term) {
            lease.proposal = Some(proposal);
        }
    }

    pub(crate) fn on_expired(&mut self, grant: Grant) -> Result<(), Broken> {
        let lease = self.leases.get_mut(&grant).expect("the model has granted it");
        let Proposal { server, elected, .. } = lease.proposal.expect("a leader has proposed it");
        lease.has_expired = true;
        self.counts.add(Case::Expired);
        self.counts.add_if(Case::ExpiredUnderANewLeader, elected > lease.renewed[server]);
        lease.check(grant)
    }

    /// A holder whose clock shows `now` relies on a lease, because a request was answered.
    pub(crate) fn on_relied(
        &mut self,
        grant: Grant,
        sent: &SentAt,
        now: Duration,
    ) -> Result<(), Broken> {
        let Some(expiry) = self.leases.get(&grant).and_then(Timeline::expiry) else {
            return Ok(());
        };
        let by_leader = expiry.at.saturating_sub(sent.servers[expiry.server]);
        let by_holder = now - sent.holder;
        if by_holder * 100 < by_leader * 99 {
            self.counts.add(Case::ExpiredByAFastClock);
            return Ok(());
        }
        let what =
            format!("{grant:?} expired after {by_leader:?}, and is valid after {by_holder:?}");
        Err(Broken::new("a lease outlasts its validity", what))
    }
}
