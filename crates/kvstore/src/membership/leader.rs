//! The leader's side of a replacement.

use std::time::Duration;

use raft::node::{Config, Learner, LearnerPlan, Member, Node};

use super::{Action, Cause, Membership, Own, Standing, State};

/// How long a member must be silent before it is replaced. A restart usually takes less, and the
/// original of a copied directory would have responded within this time.
const MISSED_MIN: Duration = Duration::from_secs(5);

/// Whether a leader has not heard a member for so long that it would replace it.
pub(super) fn is_missed(own: &Own<'_>, node: &Node, member: Member) -> bool {
    let heartbeat = Duration::from_millis(own.server.timing.heartbeat_ms.into());
    let (tick, limit) = (heartbeat / Config::TICKS_PER_HEARTBEAT, 2 * own.election_timeout());
    node.silent_ticks_of(member).is_some_and(|ticks| tick * ticks >= limit.max(MISSED_MIN))
}

impl Membership {
    /// Returns the next change. The node refuses it while another change is in progress.
    pub(super) fn step_as_leader(&self, own: &Own<'_>, node: &Node) -> Option<Action> {
        let members = node.configuration();
        if !members.starts().is_empty() {
            return Some(Action::RemoveRecordedStarts);
        }
        for learner in members.learners() {
            let Some(voter) = predecessor_of(learner) else { continue };
            // One member is replaced at a time, unless its successor has stopped responding.
            if !is_missed(own, node, learner.member) {
                return None;
            }
            if node.hears(voter) {
                return Some(Action::CancelReplacement(learner.member));
            }
        }
        self.probes.found(own).find_map(|applicant| self.replacement_by(own, node, applicant))
    }

    fn replacement_by(&self, own: &Own<'_>, node: &Node, applicant: &Standing) -> Option<Action> {
        let Standing { member, state: State::Applicant(cause), may_replace: true, .. } = *applicant
        else {
            return None;
        };
        let members = node.configuration();
        // Learners come last, and a learner is later than the voter that it replaces.
        let (listed, address) = members.addresses().filter(|(it, _)| it.id == member.id).last()?;
        let previous =
            applicant.predecessor.map(|it| Member { incarnation: it.incarnation, ..member });
        let is_at_listed_address = applicant.address == address;
        let may_take_place = match cause {
            // The state of a quarantined leader may be wrong, and the applicant would receive it.
            Cause::Empty | Cause::Damaged if node.is_quarantined() => false,
            Cause::Empty | Cause::Damaged => {
                is_at_listed_address && !self.options.is_replacement_manual
            }
            Cause::RolledBack => is_at_listed_address,
            Cause::Moved if is_at_listed_address => previous.is_some(),
            Cause::Moved => {
                previous.is_some_and(|it| members.contains(it) && is_missed(own, node, it))
            }
            // It must give up its incarnation first.
            Cause::Replaced => false,
        };
        let is_due = may_take_place && !members.contains(member) && is_missed(own, node, listed);
        is_due.then(|| Action::Replace { member, address: applicant.address.clone(), cause })
    }
}

/// The earlier incarnation of the same server that a learner is about to replace.
fn predecessor_of(learner: &Learner) -> Option<Member> {
    match learner.plan {
        LearnerPlan::Promote { replaces } => replaces.filter(|it| it.id == learner.member.id),
        LearnerPlan::Stay => None,
    }
}
