//! The commit rule (dissertation 3.6.2).
//!
//! A leader commits an entry of its own term once a majority has stored it durably. By log
//! matching, that majority also has all earlier entries, which are committed with it.
//!
//! Every later leader needs a vote from that majority, so by the election restriction it has the
//! entry too (leader completeness, 3.6.3). Only durable entries are counted, so crashes cannot
//! shrink the majority. The commit index itself need not be durable: a new leader recovers it by
//! committing an entry of its own term.

use crate::node::Node;
use crate::node::actions::{ProposalEnded, ProposalOutcome};
use crate::node::membership::Voter;
use crate::node::role::Role;
use crate::node::types::Index;

impl Node {
    /// On a leader, advances the commit index to the highest entry of the current term that a
    /// quorum has stored durably.
    pub(in crate::node) fn advance_commit(&mut self) {
        if self.has_unconfirmed_replacements() {
            return self.confirm_replacements();
        }
        let verified_index = self.verified_index();
        let me = self.config.me;
        let Role::Leader(leader) = &self.role else { return };
        let matched = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.matched().0,
            // The leader writes in parallel with its followers (10.2.1), so its own log counts only
            // as far as it is durable and intact.
            None if voter.member == me => verified_index.0,
            None => 0,
        };
        let reached = Index(self.membership.current().quorum().reached(matched).unwrap_or(0));
        if self.precedes_confirmation(reached) {
            return;
        }
        // An entry of an earlier term is never committed by counting replicas. Even if a majority
        // has it, a server whose last entry has a later term could still be elected and overwrite
        // it (3.6.2, figure 3.7).
        if reached > self.commit && self.log.term(reached) == Some(self.hard_state.term) {
            self.commit_to(reached);
            if cfg!(debug_assertions) {
                self.assert_commit_has_quorum();
            }
            self.continue_change();
        }
    }

    /// Raises the commit index to `index`, and completes the proposals that this decides. The
    /// caller must know that the local log is committed up to `index`.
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
        // The empty entry at `term_start` is not a proposal.
        let first = first.max(leader.term_start.next());
        self.end_proposals(first, index, ProposalOutcome::Committed);
    }

    /// Reports `outcome` for the proposals in `first..=last`. Configuration entries in that range
    /// are skipped, because they are not proposals.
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
