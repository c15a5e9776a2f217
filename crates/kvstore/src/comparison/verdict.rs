//! Decides from the digests of one log index whether a member's state may be wrong.
//!
//! A member that differs from a majority of the voters is *outvoted*. If voters differ and no state
//! has a majority, they are in a *dispute*. Either ends when the member agrees with a majority. The
//! operator can also end a dispute, by replacing or removing the members of one side.

use std::collections::{BTreeMap, BTreeSet};

use raft::node::{Configuration, Index, LearnerPlan, Member};

/// The digests that members have computed at the same index.
#[derive(Debug)]
pub struct Tally {
    pub(super) index: Index,
    pub(super) digests: BTreeMap<Member, u64>,
    /// The voters that decide, including those without a digest. Learners never decide, because
    /// any number of them can be copies of one leader.
    pub(super) jury: BTreeSet<Member>,
}

/// Why the state of this member may be wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Mismatch {
    /// The index of the comparison that has found it.
    pub(super) index: Index,
    /// The voters that have another state.
    pub(super) others: BTreeSet<Member>,
    /// In a dispute, the voters at its beginning. A later voter may be a copy of one side, so it
    /// decides nothing. `None` if this member is outvoted.
    pub(super) jury: Option<BTreeSet<Member>>,
}

impl Tally {
    /// The digest of a majority of the jury.
    #[must_use]
    pub fn majority(&self) -> Option<u64> {
        let votes = || self.jury.iter().filter_map(|voter| self.digests.get(voter).copied());
        votes().find(|digest| votes().filter(|it| it == digest).count() > self.jury.len() / 2)
    }

    /// The members whose digest satisfies `select`.
    pub fn members(&self, select: impl Fn(u64) -> bool) -> impl Iterator<Item = Member> {
        self.digests.iter().filter(move |(_, digest)| select(**digest)).map(|(it, _)| *it)
    }

    /// The mismatch of the member `me` after this comparison, given the one that it had before.
    pub(super) fn judge(
        &self,
        (me, members): (Member, &Configuration),
        before: Option<&Mismatch>,
    ) -> Option<Mismatch> {
        let is_outdated = before.is_some_and(|before| self.index < before.index);
        let Some(&own) = self.digests.get(&me).filter(|_| !is_outdated) else {
            return before.cloned();
        };
        let (index, is_juror) = (self.index, |member: &Member| self.jury.contains(member));
        if let Some(majority) = self.majority() {
            let others = self.members(|digest| digest == majority).filter(is_juror).collect();
            return (majority != own).then_some(Mismatch { index, others, jury: None });
        }
        let others = self.members(|digest| digest != own).filter(is_juror);
        let mut others = BTreeSet::from_iter(others.filter(|it| !is_leaving(*it, members)));
        match before {
            Some(before) if before.is_outvoted() => Some(before.clone()),
            Some(before) => {
                others.extend(&before.others);
                Some(Mismatch { others, ..before.clone() })
            }
            None if others.is_empty() => None,
            None => Some(Mismatch { index, others, jury: Some(self.jury.clone()) }),
        }
    }
}

impl Mismatch {
    pub(super) fn is_outvoted(&self) -> bool {
        self.jury.is_none()
    }

    /// Whether the operator has chosen the state of `me`, by changing the membership. An outvoted
    /// member must be the last voter, because routine replacements also remove its opponents.
    pub(super) fn is_overruled(&self, (me, members): (Member, &Configuration)) -> bool {
        match self.is_outvoted() {
            true => members.voting().all(|voter| voter.member == me),
            false => {
                !is_leaving(me, members) && self.others.iter().all(|it| is_leaving(*it, members))
            }
        }
    }
}

/// Whether the operator has removed this member, or has named its replacement.
pub(super) fn is_leaving(member: Member, members: &Configuration) -> bool {
    let replacement = LearnerPlan::Promote { replaces: Some(member) };
    !members.is_incoming_voter(member) && members.learner(member).is_none()
        || members.learners().iter().any(|learner| learner.plan == replacement)
}

#[cfg(test)]
mod tests {
    use raft::node::{ConfigurationParts, Incarnation, Learner, NodeId, Voter};

    use super::*;

    fn member(number: u64) -> Member {
        Member { id: NodeId::new(&format!("s{number}")).unwrap(), incarnation: Incarnation(number) }
    }

    /// These voters, and the learner 9, which may replace one of them.
    fn members(voters: &[u64], replaced: Option<u64>) -> Configuration {
        let voter = |number: &u64| Voter { member: member(*number), address: "a:1".into() };
        let plan = LearnerPlan::Promote { replaces: replaced.map(member) };
        let learners = vec![Learner { member: member(9), address: "a:1".into(), plan }];
        let (voters, outgoing) = (voters.iter().map(voter).collect(), Vec::new());
        Configuration::from_parts(ConfigurationParts { voters, outgoing, learners }).unwrap()
    }

    /// A comparison at index 5. The digests are those of the members 1, 2 and so on.
    fn tally(digests: &[u64], jury: &[u64]) -> Tally {
        let digests = (1..).map(member).zip(digests.iter().copied()).collect();
        Tally { index: Index(5), digests, jury: jury.iter().copied().map(member).collect() }
    }

    /// The mismatch of member 1 in a cluster of three voters.
    fn judge(digests: &[u64], before: Option<&Mismatch>) -> Option<Mismatch> {
        tally(digests, &[1, 2, 3]).judge((member(1), &members(&[1, 2, 3], None)), before)
    }

    #[test]
    fn a_majority_decides_and_anything_less_is_a_dispute() {
        let outvoted = |digests: &[u64]| judge(digests, None).map(|it| it.is_outvoted());
        assert_eq!([&[7][..], &[7, 7], &[7, 7, 8]].map(outvoted), [None; 3]);
        assert_eq!([&[7, 8][..], &[7, 8, 9]].map(outvoted), [Some(false); 2]);
        assert_eq!(outvoted(&[7, 8, 8]), Some(true));
    }

    #[test]
    fn members_outside_the_jury_neither_decide_nor_dispute() {
        assert!(judge(&[7, 8, 9, 7, 7], None).is_some_and(|it| !it.is_outvoted()));
        assert_eq!(tally(&[7, 8], &[1, 3]).judge((member(1), &members(&[1, 3], None)), None), None);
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
        let (disputed, outvoted) =
            (judge(&[7, 8], None).unwrap(), judge(&[7, 8, 8], None).unwrap());
        let cases = [
            (members(&[1, 2, 3], Some(2)), true, false),
            (members(&[1, 2, 3], Some(3)), false, false),
            (members(&[1, 3], None), true, false),
            (members(&[1, 3], Some(1)), false, false),
            (members(&[1, 4, 5], None), true, false),
            (members(&[1], None), true, true),
        ];
        for (members, ends_dispute, ends_outvoting) in cases {
            let ends = [&disputed, &outvoted].map(|it| it.is_overruled((member(1), &members)));
            assert_eq!(ends, [ends_dispute, ends_outvoting], "{members:?}");
        }
        let replaced = members(&[1, 2, 3], Some(2));
        assert_eq!(tally(&[7, 8], &[1, 2, 3]).judge((member(1), &replaced), None), None);
    }
}
