//! Leadership transfer (dissertation 3.10).
//!
//! 1. The leader stops accepting proposals, so that the target can catch up. It still serves reads.
//! 2. Once the target has the whole log, the leader sends it `TimeoutNow`.
//! 3. The target starts an election without a pre-vote. Its vote requests are marked as part of a
//!    transfer, which exempts them from leader stickiness.
//!
//! Safety does not depend on the transfer. The target's election follows the normal rules, so it is
//! equivalent to an early election timeout, even if it starts late. The leader can therefore abort
//! a transfer that takes longer than an election timeout, and accept proposals again.

use crate::node::Node;
use crate::node::actions::{TransferEnded, TransferOutcome};
use crate::node::events::{Event, StepDown, TransferReason as Reason};
use crate::node::message::{CampaignReason, Message};
use crate::node::replication::Progress;
use crate::node::role::{Leader, Role};
use crate::node::types::{Index, Member, NodeId, Position};

/// Why a leadership transfer was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This server is not the leader.
    #[error(
        "not the leader{}",
        .leader.map(|id| format!("; the leader is {id}")).unwrap_or_default()
    )]
    NotLeader {
        /// The leader of the current term, if it is known.
        leader: Option<NodeId>,
    },
    /// The target is already the leader.
    #[error("{0} is already the leader")]
    AlreadyLeads(NodeId),
    /// Another transfer is in progress.
    #[error("a leadership transfer to {to} is already in progress")]
    Pending {
        /// The target of that transfer.
        to: NodeId,
    },
    /// The target is not a member.
    #[error("{0} is not a member of this cluster")]
    Unknown(NodeId),
    /// The target is not a voter, or is being removed from the voters. As the leader, it would have
    /// to transfer leadership again.
    #[error("{0} is not a voter, so it cannot become the leader")]
    NotAVoter(NodeId),
    /// There is no other voter.
    #[error("the cluster has no other voter")]
    NobodyElse,
}

/// A leadership transfer in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Transfer {
    to: Member,
    /// The ticks since the transfer began. `target_ticks` counts those spent on the current target.
    ticks: u32,
    target_ticks: u32,
    /// Whether `TimeoutNow` has been sent. `due` is set while it still has to be sent, and again at
    /// every heartbeat.
    timeout_now_sent: bool,
    due: bool,
    reason: Reason,
}

/// The pause after a transfer times out, in election timeouts. Each failed transfer blocks writes
/// for an election timeout, so a leader with a slow disk waits this long before it tries again.
const PAUSE_TIMEOUTS: u32 = 5;

impl Transfer {
    fn new(to: Member, reason: Reason) -> Self {
        Self { to, ticks: 0, target_ticks: 0, timeout_now_sent: false, due: true, reason }
    }

    pub(in crate::node) fn to(&self) -> NodeId {
        self.to.id
    }

    /// The number of ticks until the transfer is aborted.
    pub(in crate::node) fn ticks_left(&self, ticks_max: u32) -> u32 {
        ticks_max.saturating_sub(self.ticks)
    }

    /// Schedules `TimeoutNow` to be sent again, because it may have been lost.
    pub(in crate::node) fn on_heartbeat(&mut self) {
        self.due = true;
    }

    /// Returns the result to report when the leader steps down. Only a transfer that the caller
    /// requested has a result.
    pub(in crate::node) fn end_with_leadership(
        &self,
        reason: Option<StepDown>,
    ) -> Option<TransferEnded> {
        let outcome = match reason {
            Some(StepDown::LaterTerm(_) | StepDown::NotAVoter) if self.timeout_now_sent => {
                TransferOutcome::HandedOver
            }
            _ => TransferOutcome::LeadershipLost,
        };
        self.end(outcome)
    }

    fn end(&self, outcome: TransferOutcome) -> Option<TransferEnded> {
        let is_asked = matches!(self.reason, Reason::Requested | Reason::RequestedAny);
        let timeout_now_sent = self.timeout_now_sent;
        is_asked.then_some(TransferEnded { to: self.to.id, outcome, timeout_now_sent })
    }
}

impl Node {
    /// Transfers leadership to a voter. The outcome is reported exactly once, in
    /// [`Actions::transfers`](crate::node::Actions::transfers).
    ///
    /// A membership change may be in progress, because any leader can complete it. The target must
    /// be a voter in the new configuration.
    ///
    /// # Errors
    /// Returns an error if the transfer cannot start. No outcome is reported in that case.
    pub fn transfer_leadership(&mut self, to: NodeId) -> Result<(), TransferError> {
        let me = self.config.me.id;
        let leader = self.check_may_transfer()?;
        let configuration = self.membership.current();
        let voters = configuration.voters().iter().map(|voter| voter.member);
        let target =
            voters.filter(|voter| voter.id == to).find(|it| leader.progress.contains_key(it));
        let known = configuration.members().any(|member| member.id == to);
        match target {
            Some(target) => self.begin_transfer(target, Reason::Requested),
            None if to == me => return Err(TransferError::AlreadyLeads(to)),
            None if known => return Err(TransferError::NotAVoter(to)),
            None => return Err(TransferError::Unknown(to)),
        }
        Ok(())
    }

    /// Transfers leadership to the most suitable voter, and returns its ID. If that voter does not
    /// take over, the next one is tried. Use this before a server stops, or when it can no longer
    /// lead.
    ///
    /// # Errors
    /// Returns an error if the transfer cannot start. No outcome is reported in that case.
    pub fn transfer_to_any(&mut self) -> Result<NodeId, TransferError> {
        self.check_may_transfer()?;
        let target = self.best_successor().ok_or(TransferError::NobodyElse)?;
        self.begin_transfer(target, Reason::RequestedAny);
        Ok(target.id)
    }

    /// The target of the transfer in progress, if any.
    #[must_use]
    pub fn transferring_to(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(leader) => leader.transfer.as_ref().map(Transfer::to),
            _ => None,
        }
    }

    fn check_may_transfer(&self) -> Result<&Leader, TransferError> {
        let Role::Leader(leader) = &self.role else {
            return Err(TransferError::NotLeader { leader: self.leader() });
        };
        match &leader.transfer {
            Some(transfer) => Err(TransferError::Pending { to: transfer.to() }),
            None => Ok(leader),
        }
    }

    /// Chooses the target of a transfer. The criteria are, in order:
    ///
    /// 1. The voter counts in quorums, and no transfer to it has timed out. A timeout may indicate
    ///    a slow disk, corrupt entries or a missing state machine, none of which the leader can
    ///    see.
    /// 2. It has the highest proven priority.
    /// 3. It has the longest matching log.
    /// 4. It has acknowledged the latest heartbeat. In an idle cluster, even a voter that is down
    ///    has the whole log.
    /// 5. It comes first in the configuration.
    fn best_successor(&self) -> Option<Member> {
        let Role::Leader(leader) = &self.role else { return None };
        let voters = self.membership.current().voters().iter().map(|voter| voter.member);
        let others = voters.filter_map(|voter| Some((voter, leader.progress.get(&voter)?)));
        // `max_by_key` returns the last of equal maxima, so the voters are iterated in reverse.
        let fitness = |(voter, progress): &(Member, &Progress)| {
            let is_fit = !leader.unresponsive.contains(voter);
            (is_fit, self.proven_priority(leader, *voter), progress.matched(), progress.seq_acked())
        };
        others.rev().max_by_key(fitness).map(|(voter, _)| voter)
    }

    /// Begins a transfer to the best successor, unless one is in progress.
    pub(in crate::node) fn give_way(&mut self, reason: Reason) {
        let may_begin =
            |leader: &Leader| reason != Reason::SlowDisk || leader.pause_ticks_left == 0;
        if self.check_may_transfer().is_ok_and(may_begin)
            && let Some(target) = self.best_successor()
        {
            self.begin_transfer(target, reason);
        }
    }

    /// An attachment of an offered snapshot is damaged. A leader that has committed nothing in its
    /// term transfers leadership: the others may have applied more and discarded the content that
    /// it needs for a repair, and its quorum may depend on the follower that needs the snapshot.
    #[doc(hidden)]
    pub fn on_attachment_damaged(&mut self) {
        if self.check_may_transfer().is_ok_and(|leader| self.commit < leader.term_start) {
            self.give_way(Reason::DamagedAttachment);
        }
    }

    pub(super) fn begin_transfer(&mut self, target: Member, reason: Reason) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.unresponsive.contains(&target) {
            // Either all other voters were unresponsive too, or this target was chosen explicitly.
            leader.unresponsive.clear();
        }
        leader.retry_transfer_in = None;
        leader.transfer = Some(Transfer::new(target, reason));
        self.events.push(Event::TransferBegun { to: target.id, reason });
    }

    /// Advances the transfer by one tick. After an election timeout, the transfer is aborted and
    /// proposals are accepted again (3.10).
    ///
    /// If any voter may take over, the first target gets half of that time, and the next target
    /// gets the rest. A leader without disk space retries after another election timeout.
    pub(in crate::node) fn tick_transfer(&mut self) {
        let ticks_max = self.config.election_ticks_min;
        let Role::Leader(leader) = &mut self.role else { return };
        leader.pause_ticks_left = leader.pause_ticks_left.saturating_sub(1);
        let Some(transfer) = &mut leader.transfer else { return self.tick_transfer_retry() };
        transfer.ticks += 1;
        transfer.target_ticks += 1;
        let to = transfer.to;
        let is_over = transfer.ticks_left(ticks_max) == 0;
        let has_one_target = matches!(transfer.reason, Reason::Requested | Reason::Priority);
        if !is_over && (has_one_target || transfer.target_ticks < ticks_max / 2) {
            return;
        }
        if leader.contenders.remove(&to).is_some() {
            self.priorities.on_tenure_ended(to, 0);
        }
        if !leader.unresponsive.contains(&to) {
            leader.unresponsive.push(to);
        }
        if !is_over {
            return self.try_next_successor();
        }
        self.transfers.extend(transfer.end(TransferOutcome::TimedOut));
        if transfer.reason == Reason::NoSpace {
            leader.retry_transfer_in = Some(ticks_max);
        }
        (leader.transfer, leader.pause_ticks_left) = (None, PAUSE_TIMEOUTS * ticks_max);
        self.events.push(Event::TransferTimedOut { to: to.id });
    }

    /// Redirects the transfer to the next successor, if there is one that has not timed out yet.
    fn try_next_successor(&mut self) {
        let next = self.best_successor();
        let Role::Leader(leader) = &mut self.role else { return };
        let next = next.filter(|next| !leader.unresponsive.contains(next));
        let (Some(transfer), Some(next)) = (&mut leader.transfer, next) else { return };
        let to = std::mem::replace(&mut transfer.to, next).id;
        (transfer.target_ticks, transfer.due) = (0, true);
        let reason = transfer.reason;
        self.events.push(Event::TransferTimedOut { to });
        self.events.push(Event::TransferBegun { to: next.id, reason });
    }

    /// Retries the transfer of a leader that still has no disk space, once the retry delay has
    /// passed.
    fn tick_transfer_retry(&mut self) {
        let is_lacking = self.refused_proposal_bytes.is_some();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.retry_transfer_in =
            leader.retry_transfer_in.filter(|_| is_lacking).map(|ticks| ticks - 1);
        if leader.retry_transfer_in == Some(0) {
            leader.retry_transfer_in = None;
            self.give_way(Reason::NoSpace);
        }
    }

    /// Sends `TimeoutNow` once the target has the whole log. Its log is then at least as up to date
    /// as that of any follower of this leader, so it can win the election (3.10).
    ///
    /// Normally the log must also be committed, so that the transfer leaves no proposal with an
    /// unknown outcome. A leader that is being removed does not wait for the commit of the
    /// configuration that removes it.
    pub(in crate::node) fn advance_transfer(&mut self) {
        let last = self.log.last();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let committed = match transfer.reason {
            // This leader may never be able to commit, so its proposals may end as unknown.
            Reason::DamagedAttachment if self.commit < leader.term_start => Index(0),
            Reason::DamagedAttachment | Reason::Priority => last.index,
            // The commit may depend on the slow disk. The successor has the entries, and commits
            // them.
            Reason::SlowDisk => Index(0),
            Reason::Requested | Reason::RequestedAny | Reason::NoSpace => last.index,
            Reason::Removal => self.membership.index().previous(),
        };
        let matched = leader.progress.get(&transfer.to).map_or(Index(0), |it| it.matched());
        if transfer.due && matched >= last.index && self.commit >= committed {
            self.send_timeout_now();
        }
    }

    /// Sends `TimeoutNow` to the target of the transfer, or to the best successor if there is no
    /// transfer.
    pub(in crate::node) fn send_timeout_now(&mut self) {
        let (last, best) = (self.log.last(), self.best_successor());
        let Role::Leader(leader) = &mut self.role else { return };
        let target = match &mut leader.transfer {
            Some(transfer) => {
                (transfer.timeout_now_sent, transfer.due) = (true, false);
                Some(transfer.to)
            }
            None => best,
        };
        if let Some(target) = target {
            self.send(target, Message::TimeoutNow { last });
        }
    }

    /// Starts an election at the leader's request.
    ///
    /// The leader appends no proposals during a transfer. If this log does not end at `last`, the
    /// message is therefore left over from an aborted transfer, and is ignored.
    pub(in crate::node) fn on_timeout_now(&mut self, from: Member, last: Position) {
        let from_leader = match &self.role {
            Role::Follower(follower) => follower.leader.is_none_or(|leader| leader == from),
            Role::PreCandidate(_) => true,
            Role::Candidate(_) | Role::Leader(_) => false,
        };
        let fit = self.campaign_blocker().is_none() && !self.is_yielding();
        if from_leader && fit && last == self.log.last() {
            self.start_election(CampaignReason::Transfer);
        }
    }
}
