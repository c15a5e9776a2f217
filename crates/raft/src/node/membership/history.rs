//! Tracks which configuration is in effect. A server uses the last configuration in its log as soon
//! as it is appended, without waiting for it to be committed (dissertation 4.1). If that entry is
//! truncated, the previous configuration takes effect again.

use std::collections::VecDeque;

use super::configuration::{Configuration, EMPTY};
use crate::node::types::Index;

/// All configurations in the log, in log order, preceded by up to two compacted ones: the one in
/// effect at the start of the log, and its predecessor. The predecessor is kept because its members
/// may not know yet that they were removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Membership {
    /// Never empty. The last element is in effect.
    configurations: VecDeque<(Index, Configuration)>,
}

impl Membership {
    /// `base` is in effect before the first element of `appended`, whose indexes must ascend.
    pub(in crate::node) fn new(
        base: (Index, Configuration),
        appended: impl IntoIterator<Item = (Index, Configuration)>,
    ) -> Self {
        Self { configurations: std::iter::once(base).chain(appended).collect() }
    }

    /// The configuration in effect.
    pub(in crate::node) fn current(&self) -> &Configuration {
        self.configurations.back().map_or(&EMPTY, |(_, configuration)| configuration)
    }

    /// The log index of the configuration in effect.
    pub(in crate::node) fn index(&self) -> Index {
        self.configurations.back().map_or(Index(0), |(index, _)| *index)
    }

    /// The predecessor of the current configuration, or the empty configuration if it is unknown.
    pub(in crate::node) fn before(&self) -> &Configuration {
        let before = self.configurations.iter().rev().nth(1);
        before.map_or(&EMPTY, |(_, configuration)| configuration)
    }

    /// The indexes of the configuration entries in `first..=last`, in ascending order.
    pub(in crate::node) fn indexes_within(
        &self,
        first: Index,
        last: Index,
    ) -> impl Iterator<Item = Index> + '_ {
        let indexes = self.configurations.iter().map(|(index, _)| *index);
        indexes.filter(move |index| first <= *index && *index <= last)
    }

    /// The configuration in effect at `index`, or the oldest known one if `index` precedes it.
    pub(in crate::node) fn at(&self, index: Index) -> &Configuration {
        let after = self.configurations.partition_point(|(at, _)| *at <= index);
        self.configurations.get(after.saturating_sub(1)).map_or(self.current(), |(_, it)| it)
    }

    /// Replaces the configurations up to `index` with that of a snapshot at `index`. Later
    /// configurations are kept.
    pub(in crate::node) fn rebase(&mut self, index: Index, configuration: Configuration) {
        self.configurations.retain(|(at, _)| *at > index);
        self.configurations.push_front((index, configuration));
    }

    /// Drops the configurations that are not needed after the log was compacted through `index`.
    pub(in crate::node) fn compact(&mut self, index: Index) {
        let before = self.configurations.partition_point(|(at, _)| *at <= index);
        self.configurations.drain(..before.saturating_sub(2));
    }

    /// Replaces all configurations, after a snapshot at `index` has replaced the whole log.
    pub(in crate::node) fn reset(&mut self, index: Index, configuration: Configuration) {
        self.configurations.clear();
        self.configurations.push_back((index, configuration));
    }

    /// Records a configuration that was appended at `index`. It takes effect immediately.
    pub(in crate::node) fn append(&mut self, index: Index, configuration: Configuration) {
        self.configurations.push_back((index, configuration));
    }

    /// Records the configuration of a corrupt entry at `index` that was repaired.
    pub(in crate::node) fn insert(&mut self, index: Index, configuration: Configuration) {
        let after = self.configurations.partition_point(|(at, _)| *at < index);
        if self.configurations.get(after).is_none_or(|(at, _)| *at != index) {
            self.configurations.insert(after, (index, configuration));
        }
    }

    /// Drops the configurations after `index`, where the log was truncated. Returns whether there
    /// were any.
    pub(in crate::node) fn truncate_after(&mut self, index: Index) -> bool {
        let before = self.configurations.len();
        while self.configurations.len() > 1
            && self.configurations.back().is_some_and(|(at, _)| *at > index)
        {
            self.configurations.pop_back();
        }
        self.configurations.len() < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::membership::Voter;
    use crate::node::types::{Incarnation, Member, NodeId};

    fn voter(id: &str, incarnation: u64) -> Voter {
        let member = Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(incarnation) };
        Voter { member, address: format!("{id}:1") }
    }

    #[test]
    fn the_configuration_at_an_index_is_the_last_one_up_to_it() {
        let of = |id| Configuration::new(vec![voter(id, 1)]).unwrap();
        let mut membership = Membership::new((Index(1), of("s1")), [(Index(4), of("s2"))]);
        membership.append(Index(9), of("s3"));
        let names = [(1, "s1"), (3, "s1"), (4, "s2"), (8, "s2"), (9, "s3"), (12, "s3")];
        for (index, name) in names {
            assert_eq!(membership.at(Index(index)), &of(name), "at {index}");
        }
        membership.rebase(Index(6), of("s9"));
        assert_eq!(membership.at(Index(8)), &of("s9"));
        assert_eq!(membership.current(), &of("s3"));
        membership.reset(Index(20), of("s4"));
        assert_eq!(membership.current(), &of("s4"));
    }

    /// The number of retained configurations must not grow with the number of changes.
    #[test]
    fn a_compaction_lets_go_of_what_the_log_no_longer_holds() {
        let of = |n: u64| Configuration::new(vec![voter(&format!("s{n}"), 1)]).unwrap();
        let mut membership = Membership::new((Index(0), of(0)), []);
        for n in 1..=100 {
            membership.append(Index(n), of(n));
            membership.compact(Index(n.saturating_sub(3)));
            assert!(membership.configurations.len() <= 5);
            assert_eq!(membership.at(Index(n.saturating_sub(3))), &of(n.saturating_sub(3)));
        }
        assert_eq!((membership.current(), membership.before()), (&of(100), &of(99)));
        membership.compact(Index(200));
        assert_eq!((membership.current(), membership.before()), (&of(100), &of(99)));
    }

    #[test]
    fn a_truncation_brings_back_the_configuration_before_it() {
        let of = |id| Configuration::new(vec![voter(id, 1)]).unwrap();
        let mut membership = Membership::new((Index(1), of("s1")), [(Index(4), of("s2"))]);
        membership.append(Index(9), of("s3"));
        membership.truncate_after(Index(8));
        assert_eq!(membership.current(), &of("s2"));
        membership.truncate_after(Index(3));
        assert_eq!(membership.current(), &of("s1"));
    }
}
