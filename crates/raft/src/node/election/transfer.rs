//! Transfer of leadership (dissertation 3.10). The leader accepts no proposals until the target
//! holds its whole log, and then tells it to campaign at once. That campaign skips the pre-vote,
//! and its vote requests say so: voters that still hear from their leader answer only such
//! requests.
//!
//! Nothing depends on the target's campaign. It is an election like any other, and a target that
//! campaigns late, or never, breaks nothing. So a transfer that takes longer than an election
//! timeout is given up: the leader accepts proposals again. Reads go on all the time.

use crate::node::Node;
use crate::node::actions::{TransferEnded, TransferOutcome};
use crate::node::events::{Event, StepDown, TransferReason as Reason};
use crate::node::message::{CampaignReason, Message};
use crate::node::replication::Progress;
use crate::node::role::{Leader, Role};
use crate::node::types::{Index, Member, NodeId, Position};

/// Why a transfer was not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only a leader has it to give.
    #[error(
        "not the leader{}",
        .leader.map(|id| format!("; the leader is {id}")).unwrap_or_default()
    )]
    NotLeader {
        /// The leader of this term, as far as it is known.
        leader: Option<NodeId>,
    },
    /// It has it.
    #[error("{0} is already the leader")]
    AlreadyLeads(NodeId),
    /// One at a time.
    #[error("a leadership transfer to {to} is already in progress")]
    Pending {
        /// The target of the transfer that is under way.
        to: NodeId,
    },
    /// No such server.
    #[error("{0} is not a member of this cluster")]
    Unknown(NodeId),
    /// A leader that does not vote, or soon will not, would have to transfer leadership itself.
    #[error("{0} is not a voter, so it cannot become the leader")]
    NotAVoter(NodeId),
    /// There is only this server.
    #[error("the cluster has no other voter")]
    NobodyElse,
}

/// A transfer that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Transfer {
    to: Member,
    /// For how long proposals have been refused, and how much of that for this target.
    ticks: u32,
    target_ticks: u32,
    /// Whether the target was told to campaign, and whether it is to be told at once. It is told
    /// again with every heartbeat.
    timeout_now_sent: bool,
    due: bool,
    reason: Reason,
}

/// A transfer that times out has delayed the writes for an election timeout. A leader that gives
/// way by itself therefore waits for so many timeouts before the next attempt.
const PAUSE_TIMEOUTS: u32 = 5;

impl Transfer {
    fn new(to: Member, reason: Reason) -> Self {
        Self { to, ticks: 0, target_ticks: 0, timeout_now_sent: false, due: true, reason }
    }

    pub(in crate::node) fn to(&self) -> NodeId {
        self.to.id
    }

    /// Ticks until it is given up.
    pub(in crate::node) fn ticks_left(&self, ticks_max: u32) -> u32 {
        ticks_max.saturating_sub(self.ticks)
    }

    /// A heartbeat is due: `TimeoutNow` may have been lost, and is sent again.
    pub(in crate::node) fn on_heartbeat(&mut self) {
        self.due = true;
    }

    /// The end to report, if there is one, when the leader steps down.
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
    /// Transfers leadership to a voter. The end is reported in
    /// [`Actions::transfers`](crate::node::Actions::transfers), exactly once.
    ///
    /// A change of the members may be under way: any leader finishes it. But the target must be a
    /// voter afterwards.
    ///
    /// # Errors
    /// Nothing was begun.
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

    /// Transfers leadership to the voter that holds most of the log; returns which. If that one
    /// does not take it, the next is tried. For a server that is about to stop, or cannot go on
    /// leading.
    ///
    /// # Errors
    /// Nothing was begun.
    pub fn transfer_to_any(&mut self) -> Result<NodeId, TransferError> {
        self.check_may_transfer()?;
        let target = self.best_successor().ok_or(TransferError::NobodyElse)?;
        self.begin_transfer(target, Reason::RequestedAny);
        Ok(target.id)
    }

    /// The target of the transfer that is under way.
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

    /// The healthy voter with the highest priority, or else the one with the longest log. In an
    /// idle cluster that includes voters that are down, so the latest acknowledged heartbeat
    /// decides next, and then the order of the voters. One that let a transfer time out comes last:
    /// it may have a slow disk, damage or no state, of which a leader knows nothing.
    fn best_successor(&self) -> Option<Member> {
        let Role::Leader(leader) = &self.role else { return None };
        let voters = self.membership.current().voters().iter().map(|voter| voter.member);
        let others = voters.filter_map(|voter| Some((voter, leader.progress.get(&voter)?)));
        // Of several greatest, the last is taken.
        let fitness = |(voter, progress): &(Member, &Progress)| {
            let is_fit = self.counts(*voter) && !leader.unresponsive.contains(voter);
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
            // All others were unresponsive too, or a caller wants this very one.
            leader.unresponsive.clear();
        }
        leader.retry_transfer_in = None;
        leader.transfer = Some(Transfer::new(target, reason));
        self.events.push(Event::TransferBegun { to: target.id, reason });
    }

    /// A tick of a leader. After an election timeout the transfer is given up, and proposals are
    /// accepted again. If any server may take over, the first target has half of that time and the
    /// next one the other half. A leader without disk space tries again after another election
    /// timeout.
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

    /// The time of this target is over. The next one is told to campaign, if there is one that was
    /// not yet.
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

    /// No server took over from a leader without disk space. If it still has none, it tries again.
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

    /// Tells the target to campaign once it holds the whole log, and all of it is committed, so
    /// that no proposal ends as unknown for the transfer's sake. A leader that leaves does not
    /// wait for the configuration without it to be committed.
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

    /// Tells the target of the transfer, or else the best successor, to campaign.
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

    /// The leader wants this server to take over. If its log ends elsewhere than the leader's
    /// did, the transfer was given up and the message is late.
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
