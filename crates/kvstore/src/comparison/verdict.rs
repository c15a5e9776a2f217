//! Decides from the digests of one log index whether a member's state may be wrong.
//!
//! A member that differs from a majority of the voters is *outvoted*. If voters differ and no state
//! has a majority, they are in a *dispute*. Either ends when the member agrees with a majority. The
//! operator can also end a dispute, by replacing or removing the members of one side.
//!
//! Servers are named by their IDs here, because a change of address gives a server a new
//! incarnation with the same state.

use std::collections::{BTreeMap, BTreeSet};

use raft::node::{Configuration, Index, LearnerPlan, NodeId};

/// The digests that servers have computed at the same index.
#[derive(Debug)]
pub struct Tally {
    pub(super) index: Index,
    pub(super) digests: BTreeMap<NodeId, u64>,
    /// The voters that decide, including those without a digest. Learners never decide, because
    /// any number of them can be copies of one leader.
    pub(super) jury: BTreeSet<NodeId>,
}

/// Why the state of this server may be wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Mismatch {
    /// The index of the comparison that has found it.
    pub(super) index: Index,
    /// The voters that have another state.
    pub(super) others: BTreeSet<NodeId>,
    pub(super) verdict: Verdict,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    #[default]
    Outvoted,
    /// Only the voters at the beginning of the dispute decide it. A later voter may be a copy of
    /// one side.
    Disputed { jury: BTreeSet<NodeId> },
}

impl Tally {
    /// The digest of a majority of the jury.
    #[must_use]
    pub fn majority(&self) -> Option<u64> {
        let votes = || self.jury.iter().filter_map(|voter| self.digests.get(voter).copied());
        votes().find(|digest| votes().filter(|it| it == digest).count() > self.jury.len() / 2)
    }

    /// The servers whose digest satisfies `select`.
    pub fn servers(&self, select: impl Fn(u64) -> bool) -> impl Iterator<Item = NodeId> {
        self.digests.iter().filter(move |(_, digest)| select(**digest)).map(|(id, _)| *id)
    }

    /// The mismatch of the server `me` after this comparison, given the one that it had before.
    pub(super) fn judge(
        &self,
        (me, members): (NodeId, &Configuration),
        before: Option<&Mismatch>,
    ) -> Option<Mismatch> {
        let is_outdated = before.is_some_and(|before| self.index < before.index);
        let Some(&own) = self.digests.get(&me).filter(|_| !is_outdated) else {
            return before.cloned();
        };
        let (index, is_juror) = (self.index, |id: &NodeId| self.jury.contains(id));
        if let Some(majority) = self.majority() {
            let others = self.servers(|digest| digest == majority).filter(is_juror).collect();
            let outvoted = Mismatch { index, others, verdict: Verdict::Outvoted };
            return (majority != own).then_some(outvoted);
        }
        let others = self.servers(|digest| digest != own).filter(is_juror);
        let mut others = BTreeSet::from_iter(others.filter(|id| !is_leaving(*id, members)));
        match before {
            Some(before) if before.verdict == Verdict::Outvoted => Some(before.clone()),
            Some(before) => {
                others.extend(&before.others);
                Some(Mismatch { others, ..before.clone() })
            }
            None if others.is_empty() => None,
            None => {
                let verdict = Verdict::Disputed { jury: self.jury.clone() };
                Some(Mismatch { index, others, verdict })
            }
        }
    }
}

impl Mismatch {
    /// The voters that decide the dispute, if it is one.
    pub(super) fn jury(&self) -> Option<&BTreeSet<NodeId>> {
        match &self.verdict {
            Verdict::Outvoted => None,
            Verdict::Disputed { jury } => Some(jury),
        }
    }

    /// Whether the operator has chosen the state of `me`, by changing the membership.
    pub(super) fn is_chosen(&self, (me, members): (NodeId, &Configuration)) -> bool {
        match self.verdict {
            // Replacing the other voters with copies of themselves is no choice.
            Verdict::Outvoted => members.voting().all(|voter| voter.member.id == me),
            Verdict::Disputed { .. } => {
                !is_leaving(me, members) && self.others.iter().all(|id| is_leaving(*id, members))
            }
        }
    }
}

/// Whether the operator has removed this server, or has named another one as its replacement.
pub(super) fn is_leaving(id: NodeId, members: &Configuration) -> bool {
    let voters = members.voters().iter().map(|voter| voter.member);
    let mut staying = voters.chain(members.learners().iter().map(|learner| learner.member));
    let is_replaced = members.learners().iter().any(|learner| {
        matches!(learner.plan, LearnerPlan::Promote { replaces: Some(old) } if old.id == id)
            && learner.member.id != id
    });
    is_replaced || !staying.any(|member| member.id == id)
}

#[cfg(test)]
mod tests {
    use raft::node::{ConfigurationParts, Incarnation, Learner, Member, Voter};

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(&format!("s{number}")).unwrap()
    }

    /// These voters. If there is a replacement, its second server is to replace its first.
    fn members(voters: &[u64], replacement: Option<(u64, u64)>) -> Configuration {
        let member = |number, life| Member { id: id(number), incarnation: Incarnation(life) };
        let voter = |number: &u64| Voter { member: member(*number, 1), address: "a:1".into() };
        let learners = Vec::from_iter(replacement.map(|(old, new)| {
            let plan = LearnerPlan::Promote { replaces: Some(member(old, 1)) };
            Learner { member: member(new, 2), address: "a:1".into(), plan }
        }));
        let (voters, outgoing) = (voters.iter().map(voter).collect(), Vec::new());
        Configuration::from_parts(ConfigurationParts { voters, outgoing, learners }).unwrap()
    }

    /// A comparison at index 5. The digests are those of the servers 1, 2 and so on.
    fn tally(digests: &[u64], jury: &[u64]) -> Tally {
        let digests = (1..).map(id).zip(digests.iter().copied()).collect();
        Tally { index: Index(5), digests, jury: jury.iter().copied().map(id).collect() }
    }

    /// The mismatch of server 1 in a cluster of three voters.
    fn judge(digests: &[u64], before: Option<&Mismatch>) -> Option<Mismatch> {
        tally(digests, &[1, 2, 3]).judge((id(1), &members(&[1, 2, 3], None)), before)
    }

    #[test]
    fn a_majority_decides_and_anything_less_is_a_dispute() {
        let outvoted = |digests: &[u64]| judge(digests, None).map(|it| it.jury().is_none());
        assert_eq!([&[7][..], &[7, 7], &[7, 7, 8]].map(outvoted), [None; 3]);
        assert_eq!([&[7, 8][..], &[7, 8, 9]].map(outvoted), [Some(false); 2]);
        assert_eq!(outvoted(&[7, 8, 8]), Some(true));
    }

    #[test]
    fn servers_outside_the_jury_neither_decide_nor_dispute() {
        assert!(judge(&[7, 8, 9, 7, 7], None).is_some_and(|it| it.jury().is_some()));
        assert_eq!(tally(&[7, 8], &[1, 3]).judge((id(1), &members(&[1, 3], None)), None), None);
    }

    #[test]
    fn only_a_later_majority_lifts_a_mismatch() {
        for before in [judge(&[7, 8], None), judge(&[7, 8, 8], None)] {
            assert_eq!(judge(&[7], before.as_ref()), before);
            assert_eq!(judge(&[7, 8, 7], before.as_ref()), None);
            let newer = before.map(|it| Mismatch { index: Index(6), ..it });
            assert_eq!(judge(&[7, 8, 7], newer.as_ref()), newer);
        }
    }

    #[test]
    fn the_operator_ends_a_dispute_by_replacing_or_removing_the_other_side() {
        let mismatches = [&[7, 8][..], &[7, 8, 8]].map(|digests| judge(digests, None).unwrap());
        let cases = [
            (members(&[1, 2, 3], Some((2, 9))), true, false),
            (members(&[1, 2, 3], Some((3, 9))), false, false),
            // Server 2 has only changed its address.
            (members(&[1, 2, 3], Some((2, 2))), false, false),
            (members(&[1, 3], None), true, false),
            (members(&[1, 3], Some((1, 9))), false, false),
            (members(&[1, 4, 5], None), true, false),
            (members(&[1], None), true, true),
        ];
        for (members, ends_dispute, ends_outvoting) in cases {
            let ends = mismatches.each_ref().map(|it| it.is_chosen((id(1), &members)));
            assert_eq!(ends, [ends_dispute, ends_outvoting], "{members:?}");
        }
        let replaced = members(&[1, 2, 3], Some((2, 9)));
        assert_eq!(tally(&[7, 8], &[1, 2, 3]).judge((id(1), &replaced), None), None);
    }
}
