//! What is committed (dissertation 3.6.2): entries of the leader's own term that a majority holds
//! durably, and everything before them.

use crate::node::Node;
use crate::node::actions::{ProposalEnded, ProposalOutcome};
use crate::node::membership::Voter;
use crate::node::role::Role;
use crate::node::types::Index;

impl Node {
    /// Commits what a majority of voters holds durably, if it is of this leader's own term; all
    /// before it is then committed too. An entry of an older term is never committed by counting
    /// (3.6.2, figure 3.7).
    pub(in crate::node) fn advance_commit(&mut self) {
        if self.has_unconfirmed_replacements() {
            return self.confirm_replacements();
        }
        let verified_index = self.verified_index();
        let me = self.config.me;
        let Role::Leader(leader) = &self.role else { return };
        let matched = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.matched().0,
            // The own log counts as far as it is durable and intact, like every other.
            None if voter.member == me => verified_index.0,
            None => 0,
        };
        let reached = Index(self.reached_by_quorum(matched));
        if self.precedes_confirmation(reached) {
            return;
        }
        if reached > self.commit && self.log.term(reached) == Some(self.hard_state.term) {
            self.commit_to(reached);
            if cfg!(debug_assertions) {
                self.assert_commit_has_quorum();
            }
            self.continue_change();
        }
    }

    /// Everything up to `index` is committed.
    pub(in crate::node) fn commit_to(&mut self, index: Index) {
        if index <= self.commit {
            return;
        }
        assert!(
            index <= self.log.last().index,
            "only entries that exist are committed, not {index} of {}",
            self.log.last()
        );
        let first = self.commit.next();
        self.commit = index;
        self.report_removal(first);
        self.resolve_orphans(index);
        let Role::Leader(leader) = &mut self.role else { return };
        while leader.uncommitted.front().is_some_and(|(last, _)| *last <= index) {
            let freed = leader.uncommitted.pop_front().map_or(0, |(_, bytes)| bytes);
            leader.uncommitted_bytes -= freed;
        }
        // The empty entry at `term_start` was nobody's proposal.
        let first = first.max(leader.term_start.next());
        self.end_proposals(first, index, ProposalOutcome::Committed);
    }

    /// Ends the proposals from `first` to `last`; configurations between them were none.
    pub(in crate::node) fn end_proposals(
        &mut self,
        first: Index,
        last: Index,
        outcome: ProposalOutcome,
    ) {
        let term = self.hard_state.term;
        let mut first = first;
        for configuration in self.membership.indexes_within(first, last) {
            if first < configuration {
                let indexes = first..=configuration.previous();
                self.ended.push(ProposalEnded { indexes, term, outcome });
            }
            first = configuration.next();
        }
        if first <= last {
            self.ended.push(ProposalEnded { indexes: first..=last, term, outcome });
        }
    }
}
