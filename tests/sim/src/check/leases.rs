//! No lease expires early, and none while its holder relies on it.
//!
//! Simulated clocks jump, and drift by more than the product allows for. So the time of a lease is
//! measured by the clock of each leader in turn, without tolerance. A holder is excused only where
//! its own clock has counted less than 99 % of that time, since the holder last renewed.
//!
//! A lease must last its TTL plus one heartbeat interval and one tick. That time starts at the
//! latest of the leader's election, the grant, and the sending of an acknowledged keep-alive. With
//! a lease checkpoint, the time that earlier leaders have recorded also counts.

use std::collections::BTreeMap;
use std::time::Duration;

use kvstore::store::{Grant, LeaseCheckpoint, LeaseRecord};
use raft::node::Term;

use super::Broken;

const NOT_EARLY: &str = "no lease expires early";
const KEEPS_TTL: &str = "a checkpoint keeps the TTL";
const GRACE_KEPT: &str = "a holder has time to reconnect";

/// The grace period of the simulated servers, for a lease with at least this TTL.
const GRACE: Duration = Duration::from_secs(3);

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
    ExpiredAfterItsValidity "lease_expired_after_its_validity"
    ExpiredByAFastClock "lease_expired_by_a_fast_clock"
    ExpiredAtRest "lease_expired_at_rest"
    Checkpointed "lease_checkpointed"
    CheckpointLost "lease_checkpoint_lost"
    CheckpointOfAnEarlierLeader "lease_checkpoint_of_an_earlier_leader"
    Reset "lease_checkpoint_reset"
    KeepAliveDuringACheckpoint "lease_keep_alive_during_a_checkpoint"
    ExpiredByACheckpoint "lease_expired_by_a_checkpoint"
    ExpiredDespiteLeaderChanges "lease_expired_despite_leader_changes"
    HolderDies "lease_holder_dies"
    Acquired "lock_acquired"
    AcquiredAfterWaiting "lock_acquired_after_waiting"
    AcquiredAtRest "lock_acquired_at_rest"
    AcquiredFromAPausedHolder "lock_acquired_from_a_paused_holder"
    OwnKeyMissing "lock_own_key_missing"
    FencedWrite "fence_holds"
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

    /// The counts, by their names in the report.
    pub(crate) fn named(self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES.iter().copied().zip(self.0)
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

/// The proposal of an expiry or a checkpoint. Its times are of the leader's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposal {
    pub(crate) server: usize,
    pub(crate) term: Term,
    pub(crate) elected: Duration,
    pub(crate) at: Duration,
}

impl Proposal {
    /// The time that this leader had measured since `start`.
    fn measured_since(&self, start: &ServerTimes) -> Duration {
        self.at.saturating_sub(self.elected.max(start[self.server]))
    }
}

/// The last applied checkpoint command of each term.
type Recorded = BTreeMap<Term, Proposal>;

/// The time that the leaders before `term` have measured since `start` and recorded in the log.
fn recorded_before(recorded: &Recorded, term: Term, start: &ServerTimes) -> Duration {
    recorded.range(..term).map(|(_, it)| it.measured_since(start)).sum()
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
    /// The end of the TTL on the lease clock, while the lease has a checkpoint.
    checkpoint_ms: Option<u64>,
}

impl Timeline {
    fn expiry(&self) -> Option<Proposal> {
        self.proposal.filter(|_| self.has_expired)
    }

    /// The time between `start` and an expiry that may count against the lease. The time of earlier
    /// leaders counts only if the lease has a checkpoint.
    fn counted(&self, expiry: Proposal, recorded: &Recorded, start: &ServerTimes) -> Duration {
        let earlier = self.checkpoint_ms.map(|_| recorded_before(recorded, expiry.term, start));
        earlier.unwrap_or_default() + expiry.measured_since(start)
    }

    fn check_expiry(&self, grant: Grant, recorded: &Recorded) -> Result<(), Broken> {
        let Some(expiry) = self.expiry() else { return Ok(()) };
        let Proposal { server, term, elected, at } = expiry;
        let (counted, ttl) = (self.counted(expiry, recorded, &self.renewed), self.ttl);
        let grace = ttl.min(GRACE);
        let invariant = if counted < ttl + MARGIN {
            NOT_EARLY
        } else if at < elected + grace && counted < ttl + grace {
            GRACE_KEPT
        } else {
            return Ok(());
        };
        let what = format!(
            "by the clock of s{}, which leads term {term} since {elected:?}, {grant:?} was given \
             {ttl:?} at {:?}, and its expiry proposed at {at:?}; leaders had counted {counted:?}",
            server + 1,
            self.renewed[server]
        );
        Err(Broken::new(invariant, what))
    }
}

/// When each lease was renewed, and when it expired.
#[derive(Debug, Default)]
pub(crate) struct LeaseTimes {
    leases: BTreeMap<Grant, Timeline>,
    /// The checkpoint commands that were proposed and not applied.
    proposed: BTreeMap<LeaseCheckpoint, Proposal>,
    recorded: Recorded,
    clock_ms: u64,
    pub(crate) counts: CaseCounts,
}

impl LeaseTimes {
    pub(crate) fn on_granted(&mut self, lease: LeaseRecord, now: ServerTimes) {
        let ttl = lease.ttl.duration();
        let timeline =
            Timeline { ttl, renewed: now, proposal: None, has_expired: false, checkpoint_ms: None };
        self.leases.insert(lease.grant, timeline);
    }

    /// A server answers a keep-alive. Another one may have applied the expiry before.
    pub(crate) fn on_renewed(&mut self, grant: Grant, sent: ServerTimes) -> Result<(), Broken> {
        self.counts.add(Case::Renewed);
        let Some(lease) = self.leases.get_mut(&grant) else { return Ok(()) };
        if sent > lease.renewed {
            lease.renewed = sent;
        }
        lease.check_expiry(grant, &self.recorded)?;
        self.check_checkpoint(grant)
    }

    /// Whether the leader of `term` has proposed a checkpoint for the lease that is not applied.
    pub(crate) fn is_checkpoint_in_flight(&self, grant: Grant, term: Term) -> bool {
        let mut own = self.proposed.iter().filter(|(_, proposal)| proposal.term == term);
        own.any(|(command, _)| command.remaining_ms.iter().any(|(it, _)| *it == grant))
    }

    /// If two leaders propose the same command, only that of the later one can still be applied.
    pub(crate) fn on_checkpoint_proposed(&mut self, command: LeaseCheckpoint, proposal: Proposal) {
        if self.proposed.get(&command).is_none_or(|it| it.term <= proposal.term) {
            self.proposed.insert(command, proposal);
        }
    }

    /// A checkpoint command was applied, while `term` is the latest term of any server.
    pub(crate) fn on_checkpointed(
        &mut self,
        command: &LeaseCheckpoint,
        term: Term,
    ) -> Result<(), Broken> {
        let proposal = self.proposed.remove(command).expect("a leader has proposed it");
        let before = self.proposed.len();
        self.proposed.retain(|_, it| it.term >= proposal.term);
        self.counts.add_if(Case::CheckpointLost, self.proposed.len() < before);
        self.counts.add_if(Case::CheckpointOfAnEarlierLeader, proposal.term < term);
        self.counts.add_if(Case::Checkpointed, !command.remaining_ms.is_empty());
        self.counts.add_if(Case::Reset, !command.resets.is_empty());
        self.recorded.insert(proposal.term, proposal);
        self.clock_ms = command.clock_ms;
        let resets = command.resets.iter().map(|grant| (grant, None));
        let ends = command.remaining_ms.iter().map(|(it, ms)| (it, Some(command.clock_ms + ms)));
        for (grant, end_ms) in resets.chain(ends) {
            self.leases.get_mut(grant).expect("the model has granted it").checkpoint_ms = end_ms;
        }
        self.leases.keys().try_for_each(|grant| self.check_checkpoint(*grant))
    }

    /// A leader that starts from the checkpoint of a lease must not let it expire early.
    fn check_checkpoint(&self, grant: Grant) -> Result<(), Broken> {
        let lease = &self.leases[&grant];
        let Some(end_ms) = lease.checkpoint_ms.filter(|_| !lease.has_expired) else {
            return Ok(());
        };
        let remaining = Duration::from_millis(end_ms.saturating_sub(self.clock_ms));
        let counted = recorded_before(&self.recorded, Term(u64::MAX), &lease.renewed);
        if counted + remaining >= lease.ttl {
            return Ok(());
        }
        let ttl = lease.ttl;
        let what =
            format!("{grant:?} has {remaining:?} of {ttl:?} left, {counted:?} after renewal");
        Err(Broken::new(KEEPS_TTL, what))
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
        let Proposal { server, elected, at, .. } =
            lease.proposal.expect("a leader has proposed it");
        lease.has_expired = true;
        self.counts.add(Case::Expired);
        self.counts.add_if(Case::ExpiredUnderANewLeader, elected > lease.renewed[server]);
        self.counts.add_if(Case::ExpiredByACheckpoint, at < elected + lease.ttl);
        lease.check_expiry(grant, &self.recorded)
    }

    /// A holder whose clock shows `now` relies on a lease, because a request was answered.
    pub(crate) fn on_relied(
        &mut self,
        grant: Grant,
        sent: &SentAt,
        now: Duration,
    ) -> Result<(), Broken> {
        let Some(lease) = self.leases.get(&grant) else { return Ok(()) };
        let Some(expiry) = lease.expiry() else { return Ok(()) };
        let by_leader = lease.counted(expiry, &self.recorded, &sent.servers);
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
