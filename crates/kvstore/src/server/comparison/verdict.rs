//! Decides from the digests of one log index whose state is wrong.

use std::collections::BTreeMap;

use raft::node::Member;

/// The digests that members have computed at the same index.
#[derive(Debug)]
pub(super) struct Tally {
    pub(super) digests: BTreeMap<Member, u64>,
    /// All voters, including those without a digest. Learners do not count toward a majority,
    /// because any number of them can be copies of one leader.
    pub(super) voters: Vec<Member>,
}

/// What a comparison says about one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It agrees with a majority, or with all members that have responded.
    Agreed,
    /// These members have another state, which is that of a majority.
    Outvoted(Vec<Member>),
    /// These members have another state, and no state has a majority.
    Disputed(Vec<Member>),
}

impl Tally {
    /// The digest of a majority of the voters.
    pub(super) fn majority(&self) -> Option<u64> {
        let votes = || self.voters.iter().filter_map(|voter| self.digests.get(voter).copied());
        votes().find(|digest| votes().filter(|it| it == digest).count() > self.voters.len() / 2)
    }

    /// The members whose digest satisfies `select`.
    pub(super) fn members(&self, select: impl Fn(u64) -> bool) -> Vec<Member> {
        self.digests.iter().filter(|(_, digest)| select(**digest)).map(|(it, _)| *it).collect()
    }

    /// Returns `None` unless `member` and at least one other member have a digest.
    pub(super) fn verdict(&self, member: Member) -> Option<Verdict> {
        let own = *self.digests.get(&member).filter(|_| self.digests.len() > 1)?;
        let differing = self.members(|digest| digest != own);
        Some(match self.majority() {
            Some(majority) if majority != own => {
                Verdict::Outvoted(self.members(|digest| digest == majority))
            }
            None if !differing.is_empty() => Verdict::Disputed(differing),
            _ => Verdict::Agreed,
        })
    }
}

#[cfg(test)]
mod tests {
    use raft::node::{Incarnation, NodeId};

    use super::*;

    fn member(number: u64) -> Member {
        Member { id: NodeId::new(&format!("s{number}")).unwrap(), incarnation: Incarnation(number) }
    }

    /// The verdict on the first member.
    fn verdict(digests: &[u64], voter_count: u64) -> Option<Verdict> {
        let digests = (1..).map(member).zip(digests.iter().copied()).collect();
        Tally { digests, voters: (1..=voter_count).map(member).collect() }.verdict(member(1))
    }

    #[test]
    fn only_a_majority_of_all_voters_can_blame_one() {
        let others = vec![member(2), member(3)];
        assert_eq!(verdict(&[7], 3), None);
        assert_eq!(verdict(&[7, 7], 5), Some(Verdict::Agreed));
        assert_eq!(verdict(&[7, 7, 8], 3), Some(Verdict::Agreed));
        assert_eq!(verdict(&[7, 7, 8, 8, 8], 3), Some(Verdict::Agreed));
        assert_eq!(verdict(&[7, 8, 8], 3), Some(Verdict::Outvoted(others.clone())));
        assert_eq!(verdict(&[7, 8, 8], 4), Some(Verdict::Disputed(others.clone())));
        assert_eq!(verdict(&[7, 8, 9], 3), Some(Verdict::Disputed(others)));
    }
}
