//! Membership changes that name a member by its number, as etcd's API does.
//!
//! Any member accepts such a change and forwards it. The leader confirms it like a linearizable
//! read, checks it, and passes it to the replica in the same step, so the configuration cannot
//! change between the check and the start.

use raft::node::{
    Change, ChangeError, Configuration, FollowerStatus, Index, LearnerPlan, Member, Node,
    ProgressState, Reservation, ReservationChange, RoleName, majority,
};
use raft::replica::Token;
use serde::{Deserialize, Serialize};

use super::error::{ErrorKind, MemberError, ServiceError};
use super::host::Host;
use super::refusal;
use super::request::{Admin, Operation};
use crate::wire::admin::MemberChange;

/// A learner may be promoted if it lacks at most this many committed entries. It votes only after
/// Raft has seen it catch up completely.
const LEARNER_LAG_ENTRIES_MAX: u64 = 4096;

/// A change of the membership. The order of the variants is part of the forwarding protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NumberedChange {
    /// Reserves a place for a server that has not started yet.
    Reserve(Reservation),
    /// Removes the member or the reservation with this number.
    Remove(u64),
    /// Makes the learner with this number a voter.
    Promote(u64),
}

/// What the replica must do for a change.
enum Plan {
    Members(Change),
    Reservations(ReservationChange),
    /// The learner is already going to vote.
    Nothing,
}

/// The number by which etcd's API names a member: that of the reservation which it has claimed, or
/// else one that depends on its data directory. It is never 0.
#[must_use]
pub fn member_number(configuration: &Configuration, member: Member) -> u64 {
    // The incarnation is a random number already.
    let name = u64::from(crc32fast::hash(member.id.as_str().as_bytes()));
    configuration.claimed_id(member).unwrap_or((member.incarnation.0 ^ (name << 32)).max(1))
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

/// Starts a change that is confirmed and authorized. Returns the commit index if there is nothing
/// to do; otherwise the replica completes `token`.
pub(super) fn start(
    host: &mut impl Host,
    token: Token,
    change: &NumberedChange,
) -> Result<Option<Index>, ServiceError> {
    let leader = host.node().filter(|node| node.role() == RoleName::Leader);
    let node = leader.ok_or_else(|| refusal::not_leader(host))?;
    // A refusal must not depend on a configuration that may never be committed.
    if node.configuration().is_joint() || node.configuration_index() > node.commit() {
        return Err(ServiceError::not_applied(ErrorKind::Busy, ChangeError::Pending.to_string()));
    }
    let (plan, commit) = (plan(node, change)?, node.commit());
    match (plan, host.replica_mut()) {
        (Plan::Members(change), Some(replica)) => replica.change_membership(token, &change),
        (Plan::Reservations(change), Some(replica)) => replica.change_reservations(token, &change),
        _ => return Ok(Some(commit)),
    }
    Ok(None)
}

fn plan(node: &Node, change: &NumberedChange) -> Result<Plan, MemberError> {
    let configuration = node.configuration();
    let is_reserved = |number| configuration.reservations().iter().any(|it| it.id == number);
    let member = |number| {
        let found = configuration.members().find(|it| member_number(configuration, *it) == number);
        found.ok_or(MemberError::NotFound)
    };
    match *change {
        NumberedChange::Reserve(ref reservation) => {
            let mut addresses = configuration.addresses();
            if addresses.any(|(_, address)| reservation.is_at(address))
                || configuration.reservation_at(&reservation.address).is_some()
            {
                return Err(MemberError::AddressInUse);
            }
            Ok(Plan::Reservations(ReservationChange::Reserve(reservation.clone())))
        }
        NumberedChange::Remove(number) if is_reserved(number) => {
            Ok(Plan::Reservations(ReservationChange::Cancel(number)))
        }
        NumberedChange::Remove(number) => plan_removal(node, member(number)?),
        NumberedChange::Promote(number) if is_reserved(number) => Err(MemberError::LearnerNotReady),
        NumberedChange::Promote(number) => plan_promotion(node, member(number)?),
    }
}

/// A removal needs a majority of the remaining voters. Without one it could not be committed, and
/// nothing after it could.
fn plan_removal(node: &Node, removed: Member) -> Result<Plan, MemberError> {
    let voters = node.configuration().voters().iter().map(|voter| voter.member);
    let remaining: Vec<Member> = voters.filter(|voter| voter.id != removed.id).collect();
    if remaining.is_empty() {
        return Err(MemberError::LastVoter);
    }
    let responds = |voter: &&Member| {
        **voter == node.me()
            || progress_of(node, **voter).is_some_and(|it| it.state == ProgressState::Replicate)
    };
    match remaining.iter().filter(responds).count() >= majority(remaining.len()) {
        true => Ok(Plan::Members(Change::Remove(removed.id))),
        false => Err(MemberError::QuorumAtRisk),
    }
}

fn plan_promotion(node: &Node, member: Member) -> Result<Plan, MemberError> {
    let learner = node.configuration().learner(member).ok_or(MemberError::NotLearner)?;
    let needed = node.commit().0.saturating_sub(LEARNER_LAG_ENTRIES_MAX);
    let is_ready = progress_of(node, member).is_some_and(|progress| {
        progress.state == ProgressState::Replicate && progress.matched.0 >= needed.max(1)
    });
    match learner.plan {
        _ if !is_ready => Err(MemberError::LearnerNotReady),
        LearnerPlan::Stay => Ok(Plan::Members(Change::Promote(member.id))),
        LearnerPlan::Promote { .. } => Ok(Plan::Nothing),
    }
}

fn progress_of(node: &Node, member: Member) -> Option<FollowerStatus> {
    node.followers().find(|follower| follower.member == member)
}
