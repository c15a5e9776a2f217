//! How a leader changes the membership, using joint consensus (dissertation 4.3).
//!
//! 1. The leader appends the joint configuration, which takes effect immediately.
//! 2. When that entry is committed, the leader appends the new configuration alone.
//! 3. When that entry is committed, the change is finished.
//!
//! Servers adopt a configuration at different times, so two configurations can be in use at once.
//! Every quorum of the joint configuration contains a majority of the old voters and a majority of
//! the new voters, so it intersects the quorums of both neighbors. The new configuration is
//! appended only after the joint one is committed, and from then on no server can win an election
//! with the old one. The old and the new voters therefore never decide independently.
//!
//! All steps are recorded in the log. After a crash, the next leader continues any change that it
//! finds there, and promotes the learners that are to become voters (dissertation 4.2.1).
//!
//! A leader that is in neither half of its newest configuration continues to lead, but does not
//! count itself in quorums. It tries to transfer leadership, and steps down once that configuration
//! is committed (dissertation 4.2.2). This applies to a leader that has removed itself, and to a
//! learner that had to be elected because no other server had the most up-to-date log
//! (databendlabs/openraft#2091).

use std::collections::BTreeMap;

use crate::node::Node;
use crate::node::actions::{ChangeEnded, ChangeOutcome};
use crate::node::events::{Event, StepDown, TransferReason};
use crate::node::membership::{Change, ChangeError, Configuration, LearnerPlan};
use crate::node::replication::{Entries, Progress, ProposeError};
use crate::node::role::Role;
use crate::node::types::{Entry, EntryKind, Index, Member, Payload};

/// A leader's state for membership changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Reconfiguration {
    /// The index of the joint configuration of the change whose end must be reported.
    asked: Option<Index>,
    /// The index of the last non-joint configuration that this leader has seen committed.
    finished: Index,
    /// The current catch-up round of each learner that is to be promoted.
    catch_ups: BTreeMap<Member, CatchUp>,
    /// Set while removed members may not know of their removal.
    removal_notice: Option<RemovalNotice>,
}

/// A catch-up round (dissertation 4.2.1). It ends when the learner has all entries that the leader
/// had at the start of the round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct CatchUp {
    target: Index,
    ticks: u32,
}

/// The period after a removal is committed. The leader still sends appends to the removed members,
/// so that they learn of the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct RemovalNotice {
    /// The heartbeat sequence number at the time of the commit. Every message with a higher number
    /// carries a commit index that covers the removal.
    heartbeat_seq: u64,
    ticks: u32,
}

impl Reconfiguration {
    /// Takes the change whose end must be reported, with its outcome as far as it is known.
    pub(in crate::node) fn take_asked(&mut self, commit: Index) -> Option<ChangeEnded> {
        let index = self.asked.take()?;
        // Every later leader has a committed joint configuration (Leader Completeness), and will
        // finish the change.
        let certain = commit >= index;
        let outcome = if certain { ChangeOutcome::Certain } else { ChangeOutcome::Unknown };
        Some(ChangeEnded { index, outcome })
    }
}

impl Node {
    /// Begins a membership change, if this node is the leader and no other change is in progress.
    /// Returns the index of the joint configuration. The end of the change is reported under that
    /// index in [`Actions::changes`](crate::node::Actions::changes), exactly once.
    ///
    /// # Errors
    /// The change was rejected, and nothing was appended.
    pub fn change_membership(&mut self, change: &Change) -> Result<Index, ProposeError> {
        self.begin_requested(|current| current.joint_by(change))
    }

    /// Like [`change_membership`](Self::change_membership), but the end of the change is not
    /// reported. Returns whether it has begun.
    pub fn begin_unreported(&mut self, change: &Change) -> bool {
        self.begin_checked(|current| current.joint_by(change)).is_ok()
    }

    /// Begins to remove one incarnation that is a learner, and keeps the other incarnations of that
    /// server. Returns whether the change has begun.
    pub fn remove_learner(&mut self, member: Member) -> bool {
        let joint = |current: &Configuration| {
            current.learner(member).ok_or(ChangeError::Unknown(member.id))?;
            let mut parts = current.clone().into_parts();
            parts.learners.retain(|learner| learner.member != member);
            current.joint_with(parts)
        };
        self.begin_checked(joint).is_ok()
    }

    /// Begins a change that keeps all members, and only removes the recorded starts. Returns
    /// whether it has begun.
    pub fn remove_recorded_starts(&mut self) -> bool {
        self.begin_checked(|current| current.joint_with(current.clone().into_parts())).is_ok()
    }

    /// On a leader, the number of ticks since the last message of a member, or else since the
    /// leader began to replicate to it.
    #[must_use]
    pub fn silent_ticks_of(&self, member: Member) -> Option<u32> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.progress.get(&member).map(Progress::silent_ticks)
    }

    /// Whether this server leads, and a member has responded within the minimum election timeout.
    #[must_use]
    pub fn hears(&self, member: Member) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let is_heard = |progress: &Progress| {
            progress.seq_acked() > 0 && progress.silent_ticks() < self.config.election_ticks_min
        };
        member == self.config.me || leader.progress.get(&member).is_some_and(is_heard)
    }

    /// Begins a change whose end is to be reported.
    pub(super) fn begin_requested(
        &mut self,
        joint: impl FnOnce(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Index, ProposeError> {
        let index = self.begin_checked(joint)?;
        if let Role::Leader(leader) = &mut self.role {
            leader.reconfiguration.asked = Some(index);
        }
        self.assert_invariants();
        Ok(index)
    }

    /// Appends the result of `joint` for the current configuration, if a change may begin now.
    pub(super) fn begin_checked(
        &mut self,
        joint: impl FnOnce(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Index, ProposeError> {
        self.check_takes_proposals()?;
        self.check_may_change()?;
        let joint = joint(self.membership.current())?;
        self.begin_change(joint)
    }

    /// Checks that a change may begin.
    ///
    /// Only the quorums of consecutive configurations are guaranteed to intersect, so the previous
    /// change must be finished and committed. The leader must also have committed an entry of its
    /// own term. Until then, a server that holds an uncommitted change from an earlier leader could
    /// still be elected and commit it (Ongaro, raft-dev, 2015-07-10).
    fn check_may_change(&self) -> Result<(), ChangeError> {
        let Role::Leader(leader) = &self.role else { return Err(ChangeError::Pending) };
        if self.commit < leader.term_start {
            return Err(ChangeError::TermNotCommitted);
        }
        if self.membership.current().is_joint() || self.membership.index() > self.commit {
            return Err(ChangeError::Pending);
        }
        Ok(())
    }

    fn begin_change(&mut self, joint: Configuration) -> Result<Index, ProposeError> {
        let bytes = joint.encode().len() as u64;
        let bytes_max = self.config.command_bytes_max;
        if bytes > bytes_max {
            return Err(ProposeError::TooLarge { bytes, bytes_max });
        }
        let bytes = bytes + Entry::OVERHEAD_BYTES;
        if bytes > self.free_bytes {
            return Err(ProposeError::NoSpace { bytes, free_bytes: self.free_bytes });
        }
        Ok(self.append_configuration(joint))
    }

    /// Appends a configuration, which takes effect immediately. Free space is not checked here: the
    /// entry that ends a change is smaller than the one that began it, and may use the space that
    /// is reserved for elections.
    pub(in crate::node) fn append_configuration(&mut self, configuration: Configuration) -> Index {
        let payload = Payload::new(configuration.encode());
        self.free_bytes =
            self.free_bytes.saturating_sub(payload.bytes.len() as u64 + Entry::OVERHEAD_BYTES);
        self.append_own(EntryKind::Configuration, payload);
        let index = self.log.last().index;
        self.take_configuration(index, configuration);
        self.track_members();
        self.transfer_if_not_voter();
        index
    }

    /// Adopts a configuration as soon as it is appended, committed or not (dissertation 4.1).
    pub(in crate::node) fn take_configuration(
        &mut self,
        index: Index,
        configuration: Configuration,
    ) {
        self.events.push(Event::MembersChanged { index, configuration: configuration.clone() });
        self.membership.append(index, configuration);
    }

    /// Emits an event if the configuration differs from `before`. Installing a snapshot or
    /// repairing a corrupt entry can change the configuration without an append.
    pub(in crate::node) fn report_members_if_changed(&mut self, before: &Configuration) {
        let configuration = self.membership.current();
        if configuration != before {
            let (index, configuration) = (self.membership.index(), configuration.clone());
            self.events.push(Event::MembersChanged { index, configuration });
        }
    }

    /// Whether the newest configuration in the log removes this server, that is, only its
    /// predecessor lists the server. The removal may not be committed yet.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        let me = self.config.me;
        self.knows_configuration()
            && self.membership.before().contains(me)
            && !self.membership.current().contains(me)
    }

    /// Emits an event if the newest configuration omits this server and is among the newly
    /// committed entries, which start at `first`.
    pub(in crate::node) fn report_removal(&mut self, first: Index) {
        let (index, configuration) = (self.membership.index(), self.membership.current());
        // A corrupt entry may contain a newer configuration that lists this server.
        let is_known = self.knows_configuration();
        let is_new = is_known && first <= index && index <= self.commit;
        if is_new && !configuration.is_joint() && !configuration.contains(self.config.me) {
            self.events.push(Event::Removed { index });
        }
    }

    /// Starts to track the progress of every admitted member, and the catch-up of every learner
    /// that is to be promoted. Removed members keep their progress until they know of their
    /// removal.
    pub(in crate::node) fn track_members(&mut self) {
        let (me, last) = (self.config.me, self.log.last().index);
        let configuration = self.membership.current();
        let others = configuration.members().filter(|it| *it != me && self.has_admitted(*it));
        let others: Vec<Member> = others.collect();
        let Role::Leader(leader) = &mut self.role else { return };
        for member in others {
            leader.progress.entry(member).or_insert_with(|| Progress::new(last));
        }
        let is_meant_to_vote = |member: &Member| {
            let learner = configuration.learner(*member);
            learner.is_some_and(|learner| learner.plan != LearnerPlan::Stay)
        };
        let catch_ups = &mut leader.reconfiguration.catch_ups;
        catch_ups.retain(|member, _| is_meant_to_vote(member));
        for learner in configuration.learners().iter().map(|learner| learner.member) {
            if is_meant_to_vote(&learner) {
                catch_ups.entry(learner).or_insert(CatchUp { target: last, ticks: 0 });
            }
        }
    }

    /// Makes a new leader also replicate to the members that its newest configuration has removed,
    /// unless it knows that configuration to be committed. Those members may not know of their
    /// removal.
    ///
    /// The voters that a relocation has replaced get no messages. If they still run, the new voters
    /// are copies of them.
    pub(in crate::node) fn track_former_members(&mut self) {
        if self.membership.index() <= self.commit || self.has_replaced_all_voters() {
            return;
        }
        let (me, last) = (self.config.me, self.log.last().index);
        let Role::Leader(leader) = &mut self.role else { return };
        for member in self.membership.before().members().filter(|member| *member != me) {
            leader.progress.entry(member).or_insert_with(|| Progress::new(last));
        }
    }

    /// Takes the next step of a change, once its latest entry and an entry of this leader's term
    /// are committed. After a joint configuration, the leader appends the new configuration alone.
    /// After the new configuration, the change is finished.
    pub(in crate::node) fn continue_change(&mut self) {
        let (me, index) = (self.config.me, self.membership.index());
        let Role::Leader(leader) = &mut self.role else { return };
        let known = leader.reconfiguration.finished == index;
        if known || self.commit < leader.term_start || self.commit < index {
            return;
        }
        let configuration = self.membership.current();
        if configuration.is_joint() {
            let final_configuration = configuration.final_configuration();
            self.append_configuration(final_configuration);
            return;
        }
        // A leader of an earlier release commits the list of new voters before it confirms it.
        if self.has_replaced_all_voters() {
            let same = self.membership.current().clone();
            self.append_configuration(same);
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let configuration = self.membership.current();
        leader.reconfiguration.finished = index;
        let has_removed_members =
            leader.progress.keys().any(|member| !configuration.contains(*member));
        let heartbeat_seq = leader.pending_reads.heartbeat_seq();
        leader.reconfiguration.removal_notice =
            has_removed_members.then_some(RemovalNotice { heartbeat_seq, ticks: 0 });
        if let Some(ended) = leader.reconfiguration.take_asked(self.commit) {
            self.changes.push(ChangeEnded { outcome: ChangeOutcome::Finished, ..ended });
        }
        if !configuration.is_voter(me) {
            self.step_down_after_removal();
        }
    }

    /// Steps down because the committed configuration does not list this leader as a voter
    /// (dissertation 4.2.2). The leader first sends the commit index to all peers, because the next
    /// leader may not contact the removed members.
    fn step_down_after_removal(&mut self) {
        let commit = self.commit;
        let Role::Leader(leader) = &self.role else { return };
        let uninformed =
            leader.progress.iter().filter(|(_, progress)| !progress.was_sent_commit(commit));
        let uninformed: Vec<Member> = uninformed.map(|(member, _)| *member).collect();
        for member in uninformed {
            // The entries that this member needs may have been compacted since the last append.
            self.offer_if_compacted(member);
            self.send_append(member, Entries::default());
        }
        self.send_timeout_now();
        self.step_down(StepDown::NotAVoter);
    }

    /// Advances the leader's timers for catch-up rounds and for the removal notice.
    pub(in crate::node) fn tick_change(&mut self) {
        let ticks_max = self.config.election_ticks_max;
        let Role::Leader(leader) = &mut self.role else { return };
        let reconfiguration = &mut leader.reconfiguration;
        for catch_up in reconfiguration.catch_ups.values_mut() {
            catch_up.ticks = catch_up.ticks.saturating_add(1);
        }
        if let Some(removal_notice) = &mut reconfiguration.removal_notice {
            removal_notice.ticks = removal_notice.ticks.saturating_add(1);
            if removal_notice.ticks >= ticks_max
                && reconfiguration.finished == self.membership.index()
            {
                // The removed members are down or partitioned. If they return unaware of their
                // removal, leader stickiness keeps them from disrupting the cluster (dissertation
                // 4.2.3).
                reconfiguration.removal_notice = None;
                let configuration = self.membership.current();
                leader.progress.retain(|member, _| configuration.contains(*member));
            }
        }
        self.transfer_if_not_voter();
    }

    /// Starts a leadership transfer if this leader is not a voter. It is called on every tick, so a
    /// failed transfer is retried.
    pub(in crate::node) fn transfer_if_not_voter(&mut self) {
        if !self.membership.current().is_voter(self.config.me) {
            self.give_way(TransferReason::Removal);
        }
    }

    /// Handles a heartbeat acknowledgement: stops replicating to `from` if it was removed and knows
    /// that the removal is committed.
    pub(in crate::node) fn drop_removed_peer(&mut self, from: Member) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(removal_notice) = &leader.reconfiguration.removal_notice else { return };
        let finished = leader.reconfiguration.finished;
        let knows = |progress: &Progress| {
            progress.matched() >= finished && progress.seq_acked() > removal_notice.heartbeat_seq
        };
        // The notice of an earlier removal says nothing about one that is still in progress.
        if finished == self.membership.index()
            && !self.membership.current().contains(from)
            && leader.progress.get(&from).is_some_and(knows)
        {
            leader.progress.remove(&from);
        }
    }

    /// Handles a learner's acknowledgement, and begins its promotion if it has caught up.
    ///
    /// A learner has caught up when it completes a round in less than an election timeout. If a
    /// quorum then depends on the new voter, commits are delayed by about that long at most
    /// (dissertation 4.2.1).
    pub(in crate::node) fn promote_if_caught_up(&mut self, from: Member) {
        let last = self.log.last().index;
        let in_time_ticks = self.config.election_ticks_min;
        let may_change = self.check_takes_proposals().is_ok() && self.check_may_change().is_ok();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get(&from) else { return };
        let Some(catch_up) = leader.reconfiguration.catch_ups.get_mut(&from) else { return };
        if progress.matched() < catch_up.target {
            return;
        }
        let in_time = catch_up.ticks < in_time_ticks;
        *catch_up = CatchUp { target: last, ticks: 0 };
        if in_time
            && may_change
            && !self.is_quarantined
            && let Ok(joint) = self.membership.current().joint_promoting(from)
        {
            // If the disk has no space for the entry, a later acknowledgement retries the
            // promotion.
            let _ = self.begin_change(joint);
        }
    }
}
