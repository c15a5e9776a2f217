//! Majority arithmetic for one group of voters, or for the two groups of a joint configuration
//! (dissertation 4.3).
//!
//! The safety of Raft rests on one property of this module: any two majorities of a group have a
//! voter in common. The module has no protocol state, and is tested exhaustively.

/// The size of the smallest majority of `voters`: more than half, for example three of four.
#[must_use]
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the highest value that a majority of `values` has reached, or `None` if there are no
/// values. Reorders `values`.
///
/// This deliberately uses a plain sort. An optimized algorithm in another implementation committed
/// entries without a quorum (databendlabs/openraft#1802).
#[must_use]
fn reached_by_majority(values: &mut [u64]) -> Option<u64> {
    values.sort_unstable_by(|left, right| right.cmp(left));
    // In descending order, the value at position `majority - 1` has a majority at or above it.
    values.get(majority(values.len()) - 1).copied()
}

/// The state of a vote count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// A majority of each group has granted its vote.
    Won,
    /// At least one group can no longer reach a majority.
    Lost,
    /// The result depends on voters that have not responded yet.
    Pending,
}

/// One group of voters, or the two groups of a joint configuration.
///
/// A joint quorum needs a separate majority of each group (4.3). A majority of the union would not
/// be enough, because it need not intersect every majority of either group. A voter that belongs to
/// both groups counts in both.
#[derive(Clone, Copy, Debug)]
pub struct Quorum<'a, V> {
    group: &'a [V],
    /// The second group of a joint configuration, or else empty.
    second: &'a [V],
}

impl<'a, V> Quorum<'a, V> {
    /// Creates a quorum of `group`, or a joint quorum of both groups if `second` is not empty.
    #[must_use]
    pub fn new(group: &'a [V], second: &'a [V]) -> Self {
        Self { group, second }
    }

    /// The groups that must agree.
    fn groups(&self) -> impl Iterator<Item = &'a [V]> + use<'a, V> {
        let second = (!self.second.is_empty()).then_some(self.second);
        std::iter::once(self.group).chain(second)
    }

    /// Returns the highest value that a majority of each group has reached, where `at` gives the
    /// value of each voter. Returns `None` if there are no voters.
    #[must_use]
    pub fn reached(&self, at: impl Fn(&V) -> u64) -> Option<u64> {
        let in_group = |group: &[V]| {
            let mut values: Vec<u64> = group.iter().map(&at).collect();
            reached_by_majority(&mut values)
        };
        // `None` is less than any value.
        self.groups().map(in_group).min().flatten()
    }

    /// Whether the voters that satisfy `in_it` include a majority of each group.
    #[must_use]
    pub fn has(&self, in_it: impl Fn(&V) -> bool) -> bool {
        self.groups()
            .all(|group| group.iter().filter(|voter| in_it(voter)).count() >= majority(group.len()))
    }

    /// Counts the votes. `vote` returns whether a voter granted its vote, or `None` if it has not
    /// responded.
    #[must_use]
    pub fn vote_result(&self, vote: impl Fn(&V) -> Option<bool>) -> VoteResult {
        if self.has(|voter| vote(voter) == Some(true)) {
            VoteResult::Won
        } else if self.has(|voter| vote(voter) != Some(false)) {
            VoteResult::Pending
        } else {
            VoteResult::Lost
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_more_than_half() {
        let expected = [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)];
        for (voters, needed) in expected {
            assert_eq!(majority(voters), needed, "of {voters}");
        }
    }

    #[test]
    fn nobody_reaches_nothing_and_wins_nothing() {
        let nobody = Quorum::<u32>::new(&[], &[]);
        assert_eq!(nobody.reached(|_| 1), None);
        assert!(!nobody.has(|_| true));
        assert_eq!(nobody.vote_result(|_| Some(true)), VoteResult::Lost);
        assert_eq!(Quorum::new(&[], &[1]).reached(|_| 1), None);
    }

    /// Compares every assignment of small values to up to seven voters with the definition.
    #[test]
    fn the_reached_value_is_the_largest_that_a_majority_is_at_or_above() {
        for voters in 1..=7_u32 {
            for code in 0..4_u32.pow(voters) {
                let values: Vec<u64> =
                    (0..voters).map(|voter| u64::from(code / 4_u32.pow(voter) % 4)).collect();
                let at_or_above = |value| values.iter().filter(|&&v| v >= value).count();
                let defined = (0..4).rev().find(|&v| 2 * at_or_above(v) > values.len());
                assert_eq!(reached_by_majority(&mut values.clone()), defined, "{values:?}");
                let members: Vec<usize> = (0..values.len()).collect();
                let quorum = Quorum::new(&members, &[]);
                assert_eq!(quorum.reached(|&voter| values[voter]), defined, "{values:?}");
            }
        }
    }

    /// Calls `check` with every single group and every pair of groups of up to seven voters. Each
    /// voter is in the first group, the second, or both. Voters are interchangeable, so it is
    /// enough to enumerate the sizes of these three sets.
    fn pairs_of_groups(check: impl Fn(&[usize], &[usize], usize)) {
        for voters in 1..=7_usize {
            let all: Vec<usize> = (0..voters).collect();
            check(&all, &[], voters);
            for only_first in 0..=voters {
                for both in 0..=voters - only_first {
                    let first: Vec<usize> = (0..only_first + both).collect();
                    let second: Vec<usize> = (only_first..voters).collect();
                    if !first.is_empty() && !second.is_empty() {
                        check(&first, &second, voters);
                    }
                }
            }
        }
    }

    /// Whether the bit set `set` contains more than half of `group`. An empty group always passes.
    fn more_than_half(group: &[usize], set: u32) -> bool {
        group.is_empty()
            || 2 * group.iter().filter(|&&voter| set & (1 << voter) != 0).count() > group.len()
    }

    #[test]
    fn a_quorum_of_two_groups_has_a_majority_of_each() {
        pairs_of_groups(|first, second, voters| {
            for set in 0..1_u32 << voters {
                let defined = more_than_half(first, set) && more_than_half(second, set);
                let quorum = Quorum::new(first, second);
                let has = quorum.has(|&voter| set & (1 << voter) != 0);
                assert_eq!(has, defined, "{first:?} {second:?} {set:b}");
            }
        });
    }

    #[test]
    fn what_two_groups_reached_is_the_largest_value_that_a_majority_of_each_is_at_or_above() {
        pairs_of_groups(|first, second, voters| {
            let count = u32::try_from(voters).unwrap();
            for code in 0..3_u32.pow(count) {
                let at = |voter: usize| code / 3_u32.pow(u32::try_from(voter).unwrap()) % 3;
                let reached_by = |value: u32| {
                    let set = (0..voters).filter(|&voter| at(voter) >= value);
                    let set = set.fold(0, |set, voter| set | 1 << voter);
                    more_than_half(first, set) && more_than_half(second, set)
                };
                let defined = (0..3).rev().find(|&value| reached_by(value)).map(u64::from);
                let reached = Quorum::new(first, second).reached(|&voter| at(voter).into());
                assert_eq!(reached, defined, "{first:?} {second:?} {code}");
            }
        });
    }

    #[test]
    fn a_ballot_is_won_or_lost_when_no_further_answer_can_change_it() {
        pairs_of_groups(|first, second, voters| {
            let count = u32::try_from(voters).unwrap();
            for code in 0..3_u32.pow(count) {
                let vote = |voter: usize| match code / 3_u32.pow(u32::try_from(voter).unwrap()) % 3
                {
                    0 => Some(false),
                    1 => Some(true),
                    _ => None,
                };
                let set_of = |said: &dyn Fn(Option<bool>) -> bool| {
                    let set = (0..voters).filter(|&voter| said(vote(voter)));
                    set.fold(0_u32, |set, voter| set | 1 << voter)
                };
                let wins = |set| more_than_half(first, set) && more_than_half(second, set);
                let (yes, open) = (set_of(&|it| it == Some(true)), set_of(&|it| it.is_none()));
                // These are all subsets of the outstanding voters that could still grant their
                // votes.
                let endings = (0..1_u32 << voters).filter(|set| set & !open == 0);
                let won: Vec<bool> = endings.map(|set| wins(yes | set)).collect();
                let defined = match (won.contains(&true), won.contains(&false)) {
                    (true, false) => VoteResult::Won,
                    (false, _) => VoteResult::Lost,
                    (true, true) => VoteResult::Pending,
                };
                let vote_result = Quorum::new(first, second).vote_result(|&voter| vote(voter));
                assert_eq!(vote_result, defined, "{first:?} {second:?} {code}");
            }
        });
    }
}
