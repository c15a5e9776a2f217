//! How members return whose data directories were rolled back. Such a server has forgotten votes
//! and entries, so it gives up its incarnation, keeps its log, and requests to join.
//!
//! If a dial finds it at the member's address, the listed incarnation is gone. A leader then
//! replaces that one, and the server counts in no quorum until it is promoted. If the remaining
//! voters are no quorum, they give up their incarnations too, and all elect a leader unanimously
//! (`raft/src/node/membership/relocation.rs`). Acknowledged writes may be lost in that case.
//!
//! After such an election, the term and the revision jump to values from the clock, so that the
//! revisions of the lost writes are not used again.

use raft::node::{Configuration, Member, NodeId, Payload, Voter};

use super::{KnownPeers, LocalServer};
use crate::store::{Action, Extension, FeatureLevel, Revision};

/// What a server does next for the members that were rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RejoinStep {
    /// As the leader, it replaces the listed incarnation of this server.
    Replace(Member),
    /// No quorum is left, so it gives up its own incarnation.
    Reincarnate,
    /// It is the only voter that its copy knows. The cluster may have grown since, or a learner may
    /// have the lost writes, so an operator must decide.
    Alone,
    /// It waits for new incarnations of these voters.
    Await(Vec<NodeId>),
    /// These voters do not allow the feature level that can skip revisions.
    Held(Vec<NodeId>),
    /// These new incarnations of all voters elect a leader. Learners are left out, because they may
    /// have applied entries that no voter has any more.
    Elect(Configuration),
}

impl RejoinStep {
    /// The commands with which the leader of [`Elect`](Self::Elect) begins.
    #[must_use]
    pub fn first_commands(revision: Revision) -> Vec<Payload> {
        let raise = Action::RaiseLevel(FeatureLevel::FENCES).to_bytes(None);
        vec![Payload::new(raise), Payload::new(Extension::SkipTo(revision).to_bytes(None))]
    }
}

impl LocalServer<'_> {
    /// Decides the next step. `applicants` are the servers that request to join now. It includes
    /// this one if that has given up its incarnation, and still listens at its listed address.
    #[must_use]
    pub fn rejoin_step(&self, known: &KnownPeers, applicants: &[Member]) -> Option<RejoinStep> {
        let node = self.node.filter(|_| self.knows_members())?;
        let members = node.configuration();
        let successor = |id: NodeId| {
            let address = members.address_of(id)?;
            let is_there = |it: Member| {
                it == self.me || known.dialed_address(self.cluster_id, it) == Some(address)
            };
            let mut unlisted = applicants.iter().copied().filter(|it| !members.contains(*it));
            let member = unlisted.find(|it| it.id == id && is_there(*it))?;
            Some(Voter { member, address: address.to_owned() })
        };
        let is_gone = |it: &Voter| successor(it.member.id).is_some() || is_succeeded(members, it);
        // A start that is not dialed yet may count once it is.
        let may_count = members.voting().any(|voter| known.is_undialed(voter.member));
        let has_quorum = !members.voting().any(is_gone)
            || node.can_decide(|voter| !is_gone(voter))
            || may_count && members.quorum().has(|voter| !is_gone(voter));
        if node.leader() == Some(self.me.id) && has_quorum {
            let mut successors = members.members().filter_map(|member| successor(member.id));
            return successors.next().map(|it| RejoinStep::Replace(it.member));
        }
        let mut ids = Vec::from_iter(members.voting().map(|voter| voter.member.id));
        ids.sort();
        ids.dedup();
        // A member that the log does not list shows that the cluster may still have a quorum.
        let is_outdated = known.peers(self).iter().any(|it| members.address_of(it.id).is_none());
        if has_quorum || is_outdated || node.leader().is_some() || !ids.contains(&self.me.id) {
            return None;
        }
        if ids.len() == 1 {
            return successor(self.me.id)
                .filter(|it| it.member == self.me)
                .map(|_| RejoinStep::Alone);
        }
        // A voter keeps its incarnation until the election can take place. Until then, the operator
        // can still put back the latest directories.
        let present = |id: NodeId| {
            let is_there = |it: &Member| {
                *it == self.me || known.dialed_address(self.cluster_id, *it).is_some()
            };
            let listed = members.members().filter(|it| it.id == id).filter(is_there).last();
            successor(id).map(|it| it.member).or(listed)
        };
        let select = |is_it: &dyn Fn(NodeId) -> bool| {
            Some(Vec::from_iter(ids.iter().copied().filter(|id| is_it(*id))))
                .filter(|it| !it.is_empty())
        };
        let holds = |it| known.level_allowed_by(self, it).max(self.level) < FeatureLevel::FENCES;
        if let Some(absent) = select(&|id| present(id).is_none()) {
            return Some(RejoinStep::Await(absent));
        }
        if let Some(holders) = select(&|id| present(id).is_some_and(holds)) {
            return Some(RejoinStep::Held(holders));
        }
        if members.contains(self.me) {
            return Some(RejoinStep::Reincarnate);
        }
        match select(&|id| successor(id).is_none()) {
            Some(unready) => Some(RejoinStep::Await(unready)),
            None => Configuration::new(ids.into_iter().filter_map(successor).collect())
                .ok()
                .map(RejoinStep::Elect),
        }
    }
}

/// Whether a later incarnation is listed at the address of this voter, in order to replace it.
fn is_succeeded(members: &Configuration, voter: &Voter) -> bool {
    let is_later = |member| members.learner(member).is_some() || members.is_incoming_voter(member);
    members.addresses().any(|(member, address)| {
        (member.id, address) == (voter.member.id, voter.address.as_str())
            && member != voter.member
            && is_later(member)
    })
}
