//! Membership changes that name a member by its number, as etcd's API does.
//!
//! Any member accepts such a change and forwards it. The leader confirms it like a linearizable
//! read, checks it, and passes it to the replica in the same step, so the configuration cannot
//! change between the check and the start.

use std::time::Duration;

use raft::node::{
    Change, ChangeError, Index, LearnerPlan, Member, Node, ProgressState, ReservationChange,
    RoleName, Term, majority,
};
use raft::replica::Token;

use super::error::{ErrorKind, MemberError, ServiceError};
use super::host::Host;
use super::peer_urls::{plan_member_update, plan_reservation, plan_reservation_update};
use super::refusal;
use super::request::{Admin, NumberedChange, Operation};
use crate::etcd_members::member_number;
use crate::store::Store;
use crate::wire::admin::MemberChange;

/// A learner may be promoted if it lacks at most this many committed entries. It votes only after
/// Raft has seen it catch up completely.
const LEARNER_LAG_ENTRIES_MAX: u64 = 4096;

/// What the replica must do for a change.
enum Plan {
    Members(Change),
    Reservations(ReservationChange),
    /// The learner is already going to vote.
    Nothing,
}

/// Lets `kvctl member remove` name a reservation by its number.
pub(super) fn recognize_reservation(host: &impl Host, operation: &mut Operation) {
    let (Operation::Admin(admin), Some(node)) = (operation, host.node()) else { return };
    let Admin::ChangeMembers(MemberChange::Remove { id }) = &**admin else { return };
    let configuration = node.configuration();
    let reserved = configuration.reservations().iter().find(|it| format!("{:x}", it.id) == *id);
    let is_member = configuration.members().any(|member| member.id.as_str() == id);
    if let Some(reservation) = reserved.filter(|_| !is_member) {
        **admin = Admin::ChangeByNumber(NumberedChange::Remove(reservation.id));
    }
}

/// Checks and starts the changes that reach a leader.
#[derive(Debug)]
pub(super) struct MemberChanges {
    /// How long a removal waits for the responses of the remaining voters.
    response_timeout: Duration,
    probe: Option<Probe>,
}

/// The heartbeat that the remaining voters must acknowledge before a removal starts. A voter that
/// has just failed would otherwise look healthy for an election timeout.
#[derive(Clone, Copy, Debug)]
struct Probe {
    removed: Member,
    term: Term,
    heartbeat_seq: u64,
    started: Duration,
}

impl MemberChanges {
    pub(super) fn new(response_timeout: Duration) -> MemberChanges {
        MemberChanges { response_timeout, probe: None }
    }

    /// Starts a change that is confirmed and authorized. Returns the commit index if there is
    /// nothing to do; otherwise the replica completes `token`.
    pub(super) fn start(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        token: Token,
        change: &NumberedChange,
    ) -> Result<Option<Index>, ServiceError> {
        let leader = host.node().filter(|node| node.role() == RoleName::Leader);
        let node = leader.ok_or_else(|| refusal::not_leader(host))?;
        // A refusal must not depend on a configuration that may never be committed.
        if node.configuration().is_joint() || node.configuration_index() > node.commit() {
            let text = ChangeError::Pending.to_string();
            return Err(ServiceError::not_applied(ErrorKind::Busy, text));
        }
        let store = host.store().ok_or_else(|| refusal::state_missing(host))?;
        let (plan, commit) = (self.plan((node, store), now, change)?, node.commit());
        match (plan, host.replica_mut()) {
            (Plan::Members(change), Some(it)) => it.change_membership(token, &change),
            (Plan::Reservations(change), Some(it)) => it.change_reservations(token, &change),
            _ => return Ok(Some(commit)),
        }
        Ok(None)
    }

    fn plan(
        &mut self,
        (node, store): (&Node, &Store),
        now: Duration,
        change: &NumberedChange,
    ) -> Result<Plan, ServiceError> {
        let configuration = node.configuration();
        let is_reserved = |number| configuration.reservations().iter().any(|it| it.id == number);
        let member = |number| {
            let has_number = |it: &Member| member_number(configuration, *it) == number;
            configuration.members().find(has_number).ok_or(MemberError::NotFound)
        };
        match *change {
            NumberedChange::Reserve(ref reservation) => {
                Ok(Plan::Reservations(plan_reservation(configuration, reservation, &[])?))
            }
            NumberedChange::ReserveWithUrls(ref reservation, ref urls) => {
                let change = plan_reservation(configuration, reservation, urls.as_slice())?;
                Ok(Plan::Reservations(change))
            }
            NumberedChange::Remove(number) if is_reserved(number) => {
                Ok(Plan::Reservations(ReservationChange::Cancel(number)))
            }
            NumberedChange::Remove(number) => self.plan_removal(node, now, member(number)?),
            NumberedChange::Promote(number) if is_reserved(number) => {
                Err(MemberError::LearnerNotReady.into())
            }
            NumberedChange::Promote(number) => Ok(plan_promotion(node, member(number)?)?),
            NumberedChange::Update(number, ref urls) => {
                let reserved = configuration.reservations().iter().find(|it| it.id == number);
                Ok(Plan::Reservations(match reserved {
                    Some(old) => plan_reservation_update(configuration, old, urls)?,
                    None => plan_member_update((configuration, store), member(number)?, urls)?,
                }))
            }
        }
    }

    /// A removal needs a majority of the remaining voters. Without one it could not be committed,
    /// and nothing after it could. The error is `Busy` while their responses may still arrive, so
    /// that the request is retried.
    fn plan_removal(
        &mut self,
        node: &Node,
        now: Duration,
        removed: Member,
    ) -> Result<Plan, ServiceError> {
        let (configuration, id) = (node.configuration(), removed.id);
        if configuration.members().any(|other| other.id == id && other != removed) {
            let text = format!(
                "{id} is being replaced and has two IDs; wait until it has one, or remove both \
                 with `kvctl member remove {id}`"
            );
            return Err(ServiceError::not_applied(ErrorKind::Invalid, text));
        }
        let voters = configuration.voters().iter().map(|voter| voter.member);
        let remaining: Vec<Member> = voters.filter(|voter| *voter != removed).collect();
        if remaining.is_empty() {
            return Err(MemberError::LastVoter.into());
        }
        let (term, heartbeat_seq) = (node.term(), node.heartbeat_seq().unwrap_or(u64::MAX));
        let is_current = |it: &Probe| {
            (it.removed, it.term) == (removed, term) && now < it.started + 2 * self.response_timeout
        };
        let probe = self.probe.take().filter(is_current);
        let probe = probe.unwrap_or(Probe { removed, term, heartbeat_seq, started: now });
        let responsive =
            remaining.iter().filter(|it| node.is_responsive(**it, probe.heartbeat_seq));
        if responsive.count() >= majority(remaining.len()) {
            return Ok(Plan::Members(Change::Remove(id)));
        }
        if now >= probe.started + self.response_timeout {
            return Err(MemberError::QuorumAtRisk.into());
        }
        self.probe = Some(probe);
        let text = "a majority of the remaining voters has not responded yet; retry later";
        Err(ServiceError::not_applied(ErrorKind::Busy, text))
    }
}

fn plan_promotion(node: &Node, member: Member) -> Result<Plan, MemberError> {
    let learner = node.configuration().learner(member).ok_or(MemberError::NotLearner)?;
    let needed = node.commit().0.saturating_sub(LEARNER_LAG_ENTRIES_MAX).max(1);
    let is_ready = node.followers().any(|it| {
        it.member == member && it.state == ProgressState::Replicate && it.matched.0 >= needed
    });
    match learner.plan {
        _ if !is_ready => Err(MemberError::LearnerNotReady),
        LearnerPlan::Stay => Ok(Plan::Members(Change::Promote(member.id))),
        LearnerPlan::Promote { .. } => Ok(Plan::Nothing),
    }
}
