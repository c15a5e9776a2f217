//! Refuses writes while an alarm is raised, and tells every member whether the leader
//! refuses writes for lack of space.
//!
//! Only the leader knows the latter, so it notifies the other members. A notification expires
//! unless it is repeated, so that a lost message or a lost leader cannot leave an alarm behind.
//!
//! This alarm is not a log entry, because a full disk may have no room for one.

use std::time::Duration;

use raft::node::{Member, RoleName};

use super::error::{ErrorCause, ErrorKind, ServiceError};
use super::forward::message::ForwardMessage;
use super::host::{Host, current_leader};
use super::proposal::Proposal;
use super::request::Operation;
use crate::leader::quota::StorageUsage;
use crate::store::{Alarm, AlarmKind, Class, FeatureLevel, Mutation, Store};

/// The leader repeats an alarm once per election timeout, and it expires after this many.
const VALID_TIMEOUTS: u32 = 3;

/// What this server has sent and received about a lack of space.
#[derive(Debug)]
pub(super) struct SpaceAlarm {
    election_timeout: Duration,
    /// When this server repeats its alarm. `None` if it has raised none.
    repeat_at: Option<Duration>,
    /// The member that has reported an alarm, and when that report expires.
    received: Option<(Member, Duration)>,
}

impl SpaceAlarm {
    pub(super) fn new(election_timeout: Duration) -> SpaceAlarm {
        SpaceAlarm { election_timeout, repeat_at: None, received: None }
    }

    /// The leader, if it refuses writes for lack of space.
    pub(super) fn leader_without_space(&self, host: &impl Host, now: Duration) -> Option<Member> {
        let node = host.node()?;
        if node.role() == RoleName::Leader {
            return refuses_writes(host).then(|| node.me());
        }
        let (member, expires_at) = self.received?;
        (now < expires_at && current_leader(node) == Some(member)).then_some(member)
    }

    /// Called after each turn of the replica.
    pub(super) fn after_turn(&mut self, host: &mut impl Host, now: Duration) {
        let is_raised = refuses_writes(host) && host.level() >= FeatureLevel::ETCD;
        let is_due = self.repeat_at.map_or(is_raised, |at| !is_raised || now >= at);
        let Some(node) = host.node().filter(|_| is_due) else { return };
        self.repeat_at = is_raised.then(|| now + self.election_timeout);
        let others = node.configuration().members().filter(|member| *member != node.me());
        for member in others.collect::<Vec<Member>>() {
            // The next notification, or the expiry, makes up for one that is not sent.
            let _ = host.send(member, &ForwardMessage::NoSpace(is_raised));
        }
    }

    /// `from` has raised or cleared its alarm.
    pub(super) fn on_message(&mut self, now: Duration, from: Member, is_raised: bool) {
        if is_raised {
            let expires_at = now + self.election_timeout * VALID_TIMEOUTS;
            self.received = Some((from, expires_at));
        } else {
            self.received.take_if(|(member, _)| *member == from);
        }
    }
}

/// Whether this server leads, and its disk is full, its log was removed or its quota is reached.
fn refuses_writes(host: &impl Host) -> bool {
    let leader = host.node().filter(|node| node.role() == RoleName::Leader);
    leader.zip(host.store()).is_some_and(|(node, store)| {
        node.lacks_space()
            || node.is_log_removed()
            || StorageUsage::of(store, host.quota()).refuses_writes
    })
}

/// Fails if `operation` is a write that a raised alarm forbids.
#[inline]
pub(super) fn check(host: &impl Host, operation: &Operation) -> Result<(), ServiceError> {
    if let Operation::Propose(proposal) = operation
        && let Some(store) = host.store()
        && let Some(alarm) = store.alarms().most_severe()
    {
        return admit_despite(alarm, store, proposal);
    }
    Ok(())
}

#[cold]
fn admit_despite(alarm: Alarm, store: &Store, proposal: &Proposal) -> Result<(), ServiceError> {
    // The retry of a write that was applied must get its result.
    let is_refused = proposal.decode().is_some_and(|command| {
        forbids(alarm.kind, &command.mutation)
            && !command.session.is_some_and(|tag| store.has_reply(&tag))
    });
    let kind = match alarm.kind {
        AlarmKind::NoSpace => ErrorKind::NoSpace,
        AlarmKind::Corrupt => ErrorKind::Corrupt,
    };
    match is_refused {
        true => Err(ServiceError::not_applied(
            kind,
            format!("the {alarm} is active\nclear it with `etcdctl alarm disarm`"),
        )
        .with_cause(ErrorCause::Alarm)),
        false => Ok(()),
    }
}

fn forbids(kind: AlarmKind, mutation: &Mutation<'_>) -> bool {
    match kind {
        AlarmKind::NoSpace => mutation.set_count() > 0 || matches!(mutation, Mutation::Grant(..)),
        AlarmKind::Corrupt => mutation.class() == Class::Data,
    }
}
