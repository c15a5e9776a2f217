//! Proposals whose leader stepped down. Later leaders decide whether they are committed, and a
//! server that stays in its cluster soon learns it from the entries that are committed at their
//! indexes.
//!
//! Why that is sound. An entry is named by index and term. If the very entry of a proposal is
//! committed, the proposal happened. If another entry is committed at its index, it never will
//! (state machine safety). Neither will any that was proposed behind it in the same term: a log
//! that holds one of those holds all before it (log matching), and no leader's log lacks a
//! committed entry. Nor will one that follows a committed entry of a later term, because the terms
//! in a log never decrease.
//!
//! A client is better served by an early *unknown* than by a late answer, since it may ask another
//! server again under the same name. So a server that lost its quorum reports *unknown* at once.
//! Every other waits for an election timeout, in which a successor ordinarily commits its first
//! entry. If a snapshot replaces the log, the outcome is unknown.

use std::collections::VecDeque;

use crate::node::Node;
use crate::node::actions::{ProposalEnded, ProposalOutcome};
use crate::node::events::StepDown;
use crate::node::types::{Index, Term};

/// Proposals that are remembered at most. Further ones end as unknown at once.
const ORPHANS_MAX: u64 = 8192;

/// What former leaderships left undecided.
///
/// Invariants: no run is empty, each is above the commit index, and together they have no more
/// than `ORPHANS_MAX` proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct OrphanedProposals {
    ranges: VecDeque<ProposalRange>,
}

/// Proposals of one term that follow each other in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ProposalRange {
    term: Term,
    first: Index,
    last: Index,
    /// Ticks until it is unknown.
    ticks: u32,
}

impl ProposalRange {
    fn count(&self) -> u64 {
        self.last.0 + 1 - self.first.0
    }

    fn ended(&self, first: Index, last: Index, outcome: ProposalOutcome) -> Option<ProposalEnded> {
        (first <= last).then_some(ProposalEnded { indexes: first..=last, term: self.term, outcome })
    }
}

impl OrphanedProposals {
    /// Ticks until time alone ends one.
    pub(in crate::node) fn ticks_until_due(&self) -> Option<u32> {
        self.ranges.iter().map(|range| range.ticks).min()
    }
}

impl Node {
    /// This leader stops: what becomes of its proposals from `first` on is for others to decide.
    pub(in crate::node) fn orphan_proposals(&mut self, first: Index, reason: Option<StepDown>) {
        let told = self.ended.len();
        self.end_proposals(first, self.log.last().index, ProposalOutcome::Unknown);
        if matches!(reason, None | Some(StepDown::NoQuorum)) {
            return;
        }
        let mut left = ORPHANS_MAX
            - self.orphaned_proposals.ranges.iter().map(ProposalRange::count).sum::<u64>();
        for ProposalEnded { indexes, term, outcome } in self.ended.split_off(told) {
            let (first, last) = indexes.into_inner();
            let range = ProposalRange { term, first, last, ticks: self.config.election_ticks_min };
            let kept = range.count().min(left);
            left -= kept;
            let kept_to = Index(first.0 + kept).previous();
            if kept > 0 {
                self.orphaned_proposals.ranges.push_back(ProposalRange { last: kept_to, ..range });
            }
            self.ended.extend(range.ended(Index(first.0 + kept), last, outcome));
        }
    }

    /// Everything up to `to` is committed, and the log holds it.
    pub(in crate::node) fn resolve_orphans(&mut self, to: Index) {
        if self.orphaned_proposals.ranges.is_empty() {
            return;
        }
        let mut left = VecDeque::new();
        for range in std::mem::take(&mut self.orphaned_proposals.ranges) {
            let decided = (range.first.0..=range.last.min(to).0).map(Index);
            let is_committed = |index: &Index| self.log.term(*index) == Some(range.term);
            let count = decided.clone().take_while(is_committed).count() as u64;
            let next = Index(range.first.0 + count);
            let committed = range.ended(range.first, next.previous(), ProposalOutcome::Committed);
            self.ended.extend(committed);
            if next <= to || self.log.term(to) > Some(range.term) {
                self.ended.extend(range.ended(next, range.last, ProposalOutcome::Superseded));
            } else if next <= range.last {
                left.push_back(ProposalRange { first: next, ..range });
            }
        }
        self.orphaned_proposals.ranges = left;
    }

    /// A snapshot at `to` covers what was committed up to there.
    pub(in crate::node) fn end_orphans_in_snapshot(&mut self, to: Index) {
        for range in std::mem::take(&mut self.orphaned_proposals.ranges) {
            let last = range.last.min(to);
            self.ended.extend(range.ended(range.first, last, ProposalOutcome::Unknown));
            let first = range.first.max(to.next());
            self.orphaned_proposals
                .ranges
                .extend((first <= range.last).then_some(ProposalRange { first, ..range }));
        }
    }

    /// A tick: what was not decided in time is unknown.
    pub(in crate::node) fn tick_orphans(&mut self) {
        let Self { orphaned_proposals, ended, .. } = self;
        orphaned_proposals.ranges.retain_mut(|range| {
            range.ticks -= 1;
            let is_over = range.ticks == 0;
            ended.extend(
                range.ended(range.first, range.last, ProposalOutcome::Unknown).filter(|_| is_over),
            );
            !is_over
        });
    }
}
