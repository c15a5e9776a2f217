//! The possible membership changes, and the configurations that implement them. These are pure
//! functions of a configuration, with no access to a node or a log.
//!
//! Every change takes two steps (dissertation 4.3): first a joint configuration, in which a
//! decision needs a majority of the old voters and a majority of the new voters, and then the new
//! configuration alone.

use crate::node::membership::{
    Configuration, ConfigurationError, ConfigurationParts, Learner, LearnerPlan, Voter,
};
use crate::node::types::{Member, NodeId};

/// A requested change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner that is promoted to voter as soon as it has caught up.
    AddVoter {
        /// The server and the incarnation of its directory.
        member: Member,
        /// The address at which other servers reach it, as `host:port`.
        address: String,
    },
    /// Adds a learner, which receives the log but does not vote until it is promoted.
    AddLearner {
        /// The server and the incarnation of its directory.
        member: Member,
        /// The address at which other servers reach it, as `host:port`.
        address: String,
    },
    /// Promotes a learner to voter as soon as it has caught up.
    Promote(NodeId),
    /// Removes a server, with all of its listed incarnations.
    Remove(NodeId),
    /// Replaces a server. The new server joins as a learner, and the change that promotes it also
    /// removes the old server. The new server may be a later incarnation of the old one, whose data
    /// directory was lost.
    Replace {
        /// The server to replace. If it is listed both as a learner and, in another incarnation, as
        /// a voter, the learner is replaced.
        old: NodeId,
        /// The new member.
        member: Member,
        /// The address at which other servers reach it, as `host:port`.
        address: String,
    },
}

/// Why a membership change was rejected. The configuration is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Only one change may be in progress at a time.
    #[error("another membership change is in progress; wait until it finishes")]
    Pending,
    /// Until a leader has committed an entry of its own term, another server may hold an
    /// uncommitted change from an earlier leader that could still take effect (Ongaro, raft-dev,
    /// 2015-07-10).
    #[error("the new leader has not committed an entry in its term yet; try again")]
    TermNotCommitted,
    /// The configuration does not list this server.
    #[error("{0} is not a member of this cluster")]
    Unknown(NodeId),
    /// The server is already a member, or, for a promotion, already a voter.
    #[error("{0} is already a member of this cluster")]
    AlreadyMember(NodeId),
    /// The learner is already scheduled for promotion.
    #[error("{0} will become a voter as soon as it has caught up")]
    PromotionPending(NodeId),
    /// The configuration lists this server with another incarnation.
    #[error("{0} has a new data directory; replace the member instead of adding it")]
    OtherIncarnation(NodeId),
    /// A replacement of this server is already in progress.
    #[error("{by} is about to replace {old}; replace or remove {by} instead")]
    BeingReplaced {
        /// The server that is being replaced.
        old: NodeId,
        /// The learner that will replace it.
        by: NodeId,
    },
    /// A cluster without voters could never again elect a leader or commit an entry.
    #[error("the change would leave the cluster without voters")]
    NoVotersLeft,
    /// The configuration would have too many members.
    #[error("too many members (limit {members_max})")]
    TooMany {
        /// The limit.
        members_max: u32,
    },
    /// The address is empty or too long.
    #[error("an address must be 1 to {bytes_max} bytes long")]
    Address {
        /// The limit.
        bytes_max: u32,
    },
    /// The resulting configuration would be invalid.
    #[error("invalid membership change: {0}")]
    Contradiction(ConfigurationError),
}

impl From<ConfigurationError> for ChangeError {
    fn from(error: ConfigurationError) -> Self {
        match error {
            ConfigurationError::TooMany { members_max } => Self::TooMany { members_max },
            error => Self::Contradiction(error),
        }
    }
}

impl Configuration {
    /// The joint configuration that begins `change`.
    ///
    /// # Errors
    /// The change is not valid in this configuration.
    pub(in crate::node) fn joint_by(&self, change: &Change) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::Pending);
        }
        let mut parts = self.clone().into_parts();
        match change {
            Change::AddVoter { member, address } => {
                self.check_new(*member)?;
                let plan = LearnerPlan::Promote { replaces: None };
                parts.learners.push(learner(*member, address, plan)?);
            }
            Change::AddLearner { member, address } => {
                self.check_new(*member)?;
                parts.learners.push(learner(*member, address, LearnerPlan::Stay)?);
            }
            Change::Promote(id) => promote(&mut parts, *id)?,
            Change::Remove(id) => remove(&mut parts, *id)?,
            Change::Replace { old, member, address } => {
                replace(&mut parts, *old, *member, address)?;
            }
        }
        self.joint_with(parts)
    }

    /// The joint configuration in which `member`, which has caught up, becomes a voter, and the
    /// member that it replaces is removed.
    pub(in crate::node) fn joint_promoting(&self, member: Member) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::Pending);
        }
        let learner = self.learner(member).ok_or(ChangeError::Unknown(member.id))?;
        let mut parts = self.clone().into_parts();
        if let LearnerPlan::Promote { replaces: Some(old) } = learner.plan {
            parts.voters.retain(|voter| voter.member != old);
            forget_replaced(&mut parts, |replaced| replaced == old);
        }
        parts.learners.retain(|other| other.member != member);
        parts.voters.push(Voter { member, address: learner.address.clone() });
        self.joint_with(parts)
    }

    /// The configuration that follows this joint one: the same without the outgoing voters.
    pub(in crate::node) fn final_configuration(&self) -> Self {
        let mut final_configuration = self.clone();
        final_configuration.drop_outgoing();
        final_configuration
    }

    pub(super) fn joint_with(&self, parts: ConfigurationParts) -> Result<Self, ChangeError> {
        if parts.voters.is_empty() {
            return Err(ChangeError::NoVotersLeft);
        }
        let parts = ConfigurationParts { outgoing: self.voters().to_vec(), ..parts };
        Ok(Self::from_parts(parts)?.following(self)?)
    }

    fn check_new(&self, member: Member) -> Result<(), ChangeError> {
        if self.contains(member) {
            return Err(ChangeError::AlreadyMember(member.id));
        }
        if self.members().any(|other| other.id == member.id) {
            return Err(ChangeError::OtherIncarnation(member.id));
        }
        Ok(())
    }
}

fn learner(member: Member, address: &str, plan: LearnerPlan) -> Result<Learner, ChangeError> {
    let bytes_max = Configuration::ADDRESS_BYTES_MAX;
    if address.is_empty() || address.len() > bytes_max as usize {
        return Err(ChangeError::Address { bytes_max });
    }
    Ok(Learner { member, address: address.to_string(), plan })
}

fn promote(parts: &mut ConfigurationParts, id: NodeId) -> Result<(), ChangeError> {
    match parts.learners.iter_mut().find(|learner| learner.member.id == id) {
        Some(learner) if learner.plan == LearnerPlan::Stay => {
            learner.plan = LearnerPlan::Promote { replaces: None };
            Ok(())
        }
        Some(_) => Err(ChangeError::PromotionPending(id)),
        None if parts.voters.iter().any(|voter| voter.member.id == id) => {
            Err(ChangeError::AlreadyMember(id))
        }
        None => Err(ChangeError::Unknown(id)),
    }
}

fn remove(parts: &mut ConfigurationParts, id: NodeId) -> Result<(), ChangeError> {
    let listed = parts.voters.len() + parts.learners.len();
    parts.voters.retain(|voter| voter.member.id != id);
    parts.learners.retain(|learner| learner.member.id != id);
    if parts.voters.len() + parts.learners.len() == listed {
        return Err(ChangeError::Unknown(id));
    }
    forget_replaced(parts, |replaced| replaced.id == id);
    Ok(())
}

/// Clears `replaces` in the plan of every learner that was to replace a removed member. The learner
/// is still promoted.
fn forget_replaced(parts: &mut ConfigurationParts, is_gone: impl Fn(Member) -> bool) {
    for learner in &mut parts.learners {
        if let LearnerPlan::Promote { replaces } = &mut learner.plan {
            *replaces = replaces.filter(|member| !is_gone(*member));
        }
    }
}

fn replace(
    parts: &mut ConfigurationParts,
    old: NodeId,
    member: Member,
    address: &str,
) -> Result<(), ChangeError> {
    let id = member.id;
    if parts.voters.iter().any(|voter| voter.member == member) {
        return Err(ChangeError::AlreadyMember(id));
    }
    // If `old` is a learner, the new member inherits its plan. For example, when a voter loses its
    // directory twice, the third incarnation replaces the voter in place of the second.
    let place = parts.learners.iter().position(|learner| learner.member.id == old);
    let (gone, plan) = match place.map(|at| parts.learners.remove(at)) {
        Some(gone) => (gone.member, gone.plan),
        None => {
            let voter = parts.voters.iter().find(|voter| voter.member.id == old);
            let gone = voter.ok_or(ChangeError::Unknown(old))?.member;
            (gone, LearnerPlan::Promote { replaces: Some(gone) })
        }
    };
    if gone == member {
        return Err(ChangeError::AlreadyMember(id));
    }
    if let LearnerPlan::Promote { replaces: Some(_) } = plan
        && let Some(successor) = parts.learners.iter().find(|learner| learner.plan == plan)
    {
        let by = successor.member.id;
        let asked_twice = successor.member == member;
        return Err(if asked_twice {
            ChangeError::PromotionPending(id)
        } else {
            ChangeError::BeingReplaced { old, by }
        });
    }
    // The new member may already be a learner, in which case it only gets the new plan. No other
    // incarnation of it may be listed, except the one that it replaces.
    parts.learners.retain(|learner| learner.member != member);
    let replaced = match plan {
        LearnerPlan::Promote { replaces } => replaces,
        LearnerPlan::Stay => None,
    };
    let voting = parts.voters.iter().map(|voter| voter.member);
    let mut listed = voting.chain(parts.learners.iter().map(|learner| learner.member));
    if listed.any(|other| other.id == id && Some(other) != replaced) {
        return Err(ChangeError::OtherIncarnation(id));
    }
    parts.learners.push(learner(member, address, plan)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::types::Incarnation;

    const PROMOTE: LearnerPlan = LearnerPlan::Promote { replaces: None };

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    /// A server in its first incarnation, or, as `s1'`, in its second.
    fn member(name: &str) -> Member {
        let bare = name.trim_end_matches('\'');
        Member { id: id(bare), incarnation: Incarnation((name.len() - bare.len()) as u64) }
    }

    fn voter(name: &str) -> Voter {
        Voter { member: member(name), address: "a:1".into() }
    }

    fn configuration(voters: &[&str], learners: &[(&str, LearnerPlan)]) -> Configuration {
        let learner = |(name, plan): &(&str, LearnerPlan)| Learner {
            member: member(name),
            address: "a:1".into(),
            plan: *plan,
        };
        Configuration::from_parts(ConfigurationParts {
            voters: voters.iter().map(|name| voter(name)).collect(),
            outgoing: Vec::new(),
            learners: learners.iter().map(learner).collect(),
        })
        .unwrap()
    }

    fn replace(old: &str, new: &str) -> Change {
        Change::Replace { old: id(old), member: member(new), address: "a:1".into() }
    }

    fn add(name: &str) -> Change {
        Change::AddVoter { member: member(name), address: "a:1".into() }
    }

    /// The configuration after `change` has finished.
    fn after(before: &Configuration, change: &Change) -> Result<Configuration, ChangeError> {
        let joint = before.joint_by(change)?;
        assert_eq!(joint.outgoing(), before.voters(), "the outgoing half are the voters before");
        Ok(joint.final_configuration())
    }

    #[test]
    fn a_new_server_learns_and_is_meant_to_vote_or_not() {
        let two = configuration(&["s1", "s2"], &[]);
        assert_eq!(after(&two, &add("s3")), Ok(configuration(&["s1", "s2"], &[("s3", PROMOTE)])));
        let learner = Change::AddLearner { member: member("s3"), address: "a:1".into() };
        let learns = configuration(&["s1", "s2"], &[("s3", LearnerPlan::Stay)]);
        assert_eq!(after(&two, &learner), Ok(learns.clone()));
        let promoted = configuration(&["s1", "s2"], &[("s3", PROMOTE)]);
        assert_eq!(after(&learns, &Change::Promote(id("s3"))), Ok(promoted.clone()));
        let joint = promoted.joint_promoting(member("s3")).unwrap();
        assert_eq!(joint.final_configuration(), configuration(&["s1", "s2", "s3"], &[]));
    }

    #[test]
    fn what_is_there_is_not_added_again() {
        let three = configuration(&["s1", "s2"], &[("s3", PROMOTE)]);
        assert_eq!(after(&three, &add("s1")), Err(ChangeError::AlreadyMember(id("s1"))));
        assert_eq!(after(&three, &add("s3")), Err(ChangeError::AlreadyMember(id("s3"))));
        assert_eq!(after(&three, &add("s1'")), Err(ChangeError::OtherIncarnation(id("s1"))));
        let promote = |name| after(&three, &Change::Promote(id(name)));
        assert_eq!(promote("s3"), Err(ChangeError::PromotionPending(id("s3"))));
        assert_eq!(promote("s1"), Err(ChangeError::AlreadyMember(id("s1"))));
        assert_eq!(promote("s9"), Err(ChangeError::Unknown(id("s9"))));
    }

    #[test]
    fn a_removed_server_leaves_all_its_places() {
        let replaces = LearnerPlan::Promote { replaces: Some(member("s2")) };
        let before = configuration(&["s1", "s2"], &[("s2'", replaces)]);
        let alone = configuration(&["s1"], &[]);
        assert_eq!(after(&before, &Change::Remove(id("s2"))), Ok(alone.clone()));
        assert_eq!(after(&alone, &Change::Remove(id("s1"))), Err(ChangeError::NoVotersLeft));
        assert_eq!(after(&alone, &Change::Remove(id("s2"))), Err(ChangeError::Unknown(id("s2"))));
        let successor = configuration(&["s1", "s2"], &[("s3", replaces)]);
        let expected = configuration(&["s1"], &[("s3", PROMOTE)]);
        assert_eq!(after(&successor, &Change::Remove(id("s2"))), Ok(expected));
    }

    #[test]
    fn the_new_server_comes_in_the_change_in_which_the_old_one_goes() {
        let replaces = LearnerPlan::Promote { replaces: Some(member("s2")) };
        for new in ["s3", "s2'"] {
            let before = configuration(&["s1", "s2"], &[]);
            let learns = after(&before, &replace("s2", new)).unwrap();
            assert_eq!(learns, configuration(&["s1", "s2"], &[(new, replaces)]));
            let joint = learns.joint_promoting(member(new)).unwrap();
            assert_eq!(joint.outgoing(), before.voters());
            assert_eq!(joint.final_configuration(), configuration(&["s1", new], &[]));
        }
    }

    #[test]
    fn a_server_that_was_wiped_twice_is_replaced_by_its_third_life() {
        let replaces = LearnerPlan::Promote { replaces: Some(member("s2")) };
        let twice = configuration(&["s1", "s2"], &[("s2'", replaces)]);
        let third = configuration(&["s1", "s2"], &[("s2''", replaces)]);
        assert_eq!(after(&twice, &replace("s2", "s2''")), Ok(third));
        assert_eq!(
            after(&twice, &replace("s2", "s2'")),
            Err(ChangeError::AlreadyMember(id("s2"))),
            "what was asked for twice is there once"
        );
        assert_eq!(
            after(&twice, &replace("s1", "s2''")),
            Err(ChangeError::OtherIncarnation(id("s2"))),
            "a later life takes no other server's place"
        );
    }

    #[test]
    fn a_place_has_one_heir() {
        let replaces = LearnerPlan::Promote { replaces: Some(member("s2")) };
        let successor = configuration(&["s1", "s2"], &[("s3", replaces)]);
        let refused = ChangeError::BeingReplaced { old: id("s2"), by: id("s3") };
        assert_eq!(after(&successor, &replace("s2", "s4")), Err(refused));
        let again = after(&successor, &replace("s2", "s3"));
        assert_eq!(again, Err(ChangeError::PromotionPending(id("s3"))));
        let other = configuration(&["s1", "s2"], &[("s4", replaces)]);
        assert_eq!(after(&successor, &replace("s3", "s4")), Ok(other));
    }

    #[test]
    fn a_learner_can_take_a_voters_place() {
        let replaces = LearnerPlan::Promote { replaces: Some(member("s2")) };
        let learns = configuration(&["s1", "s2"], &[("s3", LearnerPlan::Stay)]);
        let successor = configuration(&["s1", "s2"], &[("s3", replaces)]);
        assert_eq!(after(&learns, &replace("s2", "s3")), Ok(successor));
        assert_eq!(
            after(&learns, &replace("s3", "s3'")),
            Ok(configuration(&["s1", "s2"], &[("s3'", LearnerPlan::Stay)])),
            "a learner that was wiped goes on learning"
        );
    }

    #[test]
    fn one_change_follows_another() {
        let joint = configuration(&["s1"], &[]).joint_by(&add("s2")).unwrap();
        assert_eq!(joint.joint_by(&add("s3")), Err(ChangeError::Pending));
        assert_eq!(joint.joint_promoting(member("s2")), Err(ChangeError::Pending));
    }

    #[test]
    fn members_and_addresses_have_limits() {
        let names: Vec<String> = (0..Configuration::MEMBERS_MAX).map(|n| format!("s{n}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let full = configuration(&names, &[]);
        assert!(matches!(full.joint_by(&add("extra")), Err(ChangeError::TooMany { .. })));
        let address = "x".repeat(Configuration::ADDRESS_BYTES_MAX as usize + 1);
        let long = Change::AddVoter { member: member("s2"), address };
        let one = configuration(&["s1"], &[]);
        assert!(matches!(one.joint_by(&long), Err(ChangeError::Address { .. })));
    }
}
