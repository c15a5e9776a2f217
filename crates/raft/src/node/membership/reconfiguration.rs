//! How a leader changes the members (dissertation 4.3). It appends a joint configuration, which is
//! in force at once. When that is committed, it appends the new configuration alone. A new leader
//! continues what it finds: the change of an earlier leader, and learners that are to be promoted
//! (4.2.1).
//!
//! A leader that is in neither half of its newest configuration goes on leading without counting
//! itself, transfers leadership, and steps down once that configuration is committed (4.2.2). That
//! happens to a leader that removed itself, and to a learner that had to be elected because no
//! other server held the longest log (databendlabs/openraft#2091).

use std::collections::BTreeMap;

use crate::node::Node;
use crate::node::actions::{ChangeEnded, ChangeOutcome};
use crate::node::events::{Event, StepDown, TransferReason};
use crate::node::membership::{Change, ChangeError, Configuration, LearnerPlan};
use crate::node::replication::{Entries, Progress, ProposeError};
use crate::node::role::Role;
use crate::node::types::{Entry, EntryKind, Index, Member, Payload};

/// What a leader keeps about the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Reconfiguration {
    /// The joint entry of the change whose end is to be reported.
    asked: Option<Index>,
    /// The last configuration that this leader has found committed, and not joint.
    finished: Index,
    /// How learners that are to vote catch up.
    catch_ups: BTreeMap<Member, CatchUp>,
    /// Removed members that may not know it yet.
    removal_notice: Option<RemovalNotice>,
}

/// A round of catching up (4.2.1): the learner shall hold everything that the log held when the
/// round began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct CatchUp {
    target: Index,
    ticks: u32,
}

/// A configuration without some members is committed; they are still sent appends, so that they
/// learn it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct RemovalNotice {
    /// The heartbeat sequence number at that time. Every message with a later one carries that
    /// commit index.
    heartbeat_seq: u64,
    ticks: u32,
}

impl Reconfiguration {
    /// Takes the change whose end is to be reported, with what is known of its outcome.
    pub(in crate::node) fn take_asked(&mut self, commit: Index) -> Option<ChangeEnded> {
        let index = self.asked.take()?;
        // Any later leader finishes a change whose joint configuration is committed.
        let certain = commit >= index;
        let outcome = if certain { ChangeOutcome::Certain } else { ChangeOutcome::Unknown };
        Some(ChangeEnded { index, outcome })
    }
}

impl Node {
    /// Begins a change of the membership, if this node leads and no other change is under way.
    /// Returns the index of the joint configuration, by which the end of the change is reported in
    /// [`Actions::changes`](crate::node::Actions::changes), exactly once.
    ///
    /// # Errors
    /// Nothing was begun.
    pub fn change_membership(&mut self, change: &Change) -> Result<Index, ProposeError> {
        self.begin_requested(|current| current.joint_by(change))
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

    /// Appends what `joint` makes of the current configuration, if a change may begin now.
    pub(super) fn begin_checked(
        &mut self,
        joint: impl FnOnce(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Index, ProposeError> {
        self.check_takes_proposals()?;
        self.check_may_change()?;
        let joint = joint(self.membership.current())?;
        self.begin_change(joint)
    }

    /// One change at a time, and none before an entry of the own term is committed: an earlier
    /// leader's change could be committed without this one knowing of it.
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

    /// Appends a configuration, which is in force from then on. The one that ends a change is
    /// smaller than the one that began it, and may use the space that is reserved for elections.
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

    /// A configuration was appended and is in force (4.1).
    pub(in crate::node) fn take_configuration(
        &mut self,
        index: Index,
        configuration: Configuration,
    ) {
        self.events.push(Event::MembersChanged { index, configuration: configuration.clone() });
        self.membership.append(index, configuration);
    }

    /// Says which members are in force when they are others than before: a snapshot, or the repair
    /// of a corrupt entry, brought them.
    pub(in crate::node) fn report_members_if_changed(&mut self, before: &Configuration) {
        let configuration = self.membership.current();
        if configuration != before {
            let (index, configuration) = (self.membership.index(), configuration.clone());
            self.events.push(Event::MembersChanged { index, configuration });
        }
    }

    /// Whether the newest configuration in the log has removed this server, which the one before it
    /// lists. That configuration may not be committed yet.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        let me = self.config.me;
        self.knows_configuration()
            && self.membership.before().contains(me)
            && !self.membership.current().contains(me)
    }

    /// Says so when what was committed from `first` on lists this server no more.
    pub(in crate::node) fn report_removal(&mut self, first: Index) {
        let (index, configuration) = (self.membership.index(), self.membership.current());
        // One that is damaged on the disk may say otherwise.
        let is_known = self.knows_configuration();
        let is_news = is_known && first <= index && index <= self.commit;
        if is_news && !configuration.is_joint() && !configuration.contains(self.config.me) {
            self.events.push(Event::Removed { index });
        }
    }

    /// Gives every member that the configuration in force has admitted a record of its progress.
    /// Those that it lists no more keep theirs, until they know.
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

    /// A new leader also sends appends to members that its newest configuration no longer lists, as
    /// long as it does not know that configuration to be committed: they may not know that they are
    /// removed.
    pub(in crate::node) fn track_former_members(&mut self) {
        if self.membership.index() <= self.commit {
            return;
        }
        let (me, last) = (self.config.me, self.log.last().index);
        let Role::Leader(leader) = &mut self.role else { return };
        for member in self.membership.before().members().filter(|member| *member != me) {
            leader.progress.entry(member).or_insert_with(|| Progress::new(last));
        }
    }

    /// Goes on with a change whose latest entry is committed, once an entry of the own term is:
    /// after a joint configuration comes the new one alone; after that, the change is finished.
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

    /// Steps down as a leader that its committed configuration does not let vote. Before, it sends
    /// that commit index to everybody: removed members learn it from no other server.
    fn step_down_after_removal(&mut self) {
        let commit = self.commit;
        let Role::Leader(leader) = &self.role else { return };
        let uninformed =
            leader.progress.iter().filter(|(_, progress)| !progress.was_sent_commit(commit));
        let uninformed: Vec<Member> = uninformed.map(|(member, _)| *member).collect();
        for member in uninformed {
            // The log may have been compacted since it was last looked at what they lack.
            self.offer_if_compacted(member);
            self.send_append(member, Entries::default());
        }
        self.send_timeout_now();
        self.step_down(StepDown::NotAVoter);
    }

    /// A tick of a leader.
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
                // They are down or cut off. If they come back and do not know that they are
                // removed, they disturb nobody: leader stickiness.
                reconfiguration.removal_notice = None;
                let configuration = self.membership.current();
                leader.progress.retain(|member, _| configuration.contains(*member));
            }
        }
        self.transfer_if_not_voter();
    }

    /// A leader that is no voter of its configuration transfers leadership, again and again until
    /// somebody takes it.
    pub(in crate::node) fn transfer_if_not_voter(&mut self) {
        if !self.membership.current().is_voter(self.config.me) {
            self.give_way(TransferReason::Removal);
        }
    }

    /// A member acknowledged a heartbeat. If it is removed, and knows it, it is sent nothing more.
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

    /// A learner acknowledged entries. It is caught up when it held, in less than an election
    /// timeout, all that the log had when that time began: then waiting for it to vote would stop
    /// nobody for longer (4.2.1).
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
            && self.counts(from)
            && let Ok(joint) = self.membership.current().joint_promoting(from)
        {
            // If there is no disk space for it now, it is tried again with the next
            // acknowledgement.
            let _ = self.begin_change(joint);
        }
    }
}
