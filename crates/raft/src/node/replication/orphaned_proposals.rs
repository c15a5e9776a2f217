//! Determines the outcome of proposals whose leader has stepped down. Later leaders decide whether
//! they are committed, and the former leader learns the result as its own commit index advances.
//!
//! An index and a term identify an entry, so the committed entries decide each proposal:
//!
//! - If the committed entry at its index has its term, the proposal is committed.
//! - If that entry has another term, the proposal will never be committed (state machine safety).
//! - In that case, neither will any later proposal of the same term. A log that contains one of
//!   them also contains the superseded entry (log matching), so it lacks the committed entry and
//!   cannot be the log of a future leader.
//! - If an entry of a later term is committed before its index, the proposal will never be
//!   committed, because the terms in a log never decrease.
//!
//! An early *unknown* is more useful to a client than a late result, because the client can retry
//! on another server with the same sequence number. A leader that has lost its quorum therefore
//! reports *unknown* immediately. Any other former leader waits for up to an election timeout,
//! which is normally enough for a successor to commit its first entry. If a snapshot replaces the
//! entries, their terms are lost and the outcome is unknown.

use std::collections::VecDeque;

use crate::node::Node;
use crate::node::actions::{ProposalEnded, ProposalOutcome};
use crate::node::events::StepDown;
use crate::node::types::{Index, Term};

/// The maximum number of tracked proposals. Further ones are reported as unknown immediately.
const ORPHANS_MAX: u64 = 8192;

/// The undecided proposals from the terms that this server has led.
///
/// Invariants: no range is empty, each is above the commit index, and together they contain at most
/// `ORPHANS_MAX` proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct OrphanedProposals {
    ranges: VecDeque<ProposalRange>,
}

/// Consecutive proposals of one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ProposalRange {
    term: Term,
    first: Index,
    last: Index,
    /// The remaining ticks until the outcome is reported as unknown.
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
    /// The number of ticks until the next range times out.
    pub(in crate::node) fn ticks_until_due(&self) -> Option<u32> {
        self.ranges.iter().map(|range| range.ticks).min()
    }
}

impl Node {
    /// Starts to track the proposals from `first` on, when this leader steps down. Those that are
    /// not tracked are reported as unknown.
    pub(in crate::node) fn orphan_proposals(&mut self, first: Index, reason: Option<StepDown>) {
        let already_ended = self.ended.len();
        self.end_proposals(first, self.log.last().index, ProposalOutcome::Unknown);
        if matches!(reason, None | Some(StepDown::NoQuorum)) {
            return;
        }
        let mut left = ORPHANS_MAX
            - self.orphaned_proposals.ranges.iter().map(ProposalRange::count).sum::<u64>();
        for ProposalEnded { indexes, term, outcome } in self.ended.split_off(already_ended) {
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

    /// Reports the proposals that are decided now that the local log is committed up to `to`.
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

    /// Reports the proposals up to `to` as unknown, because a snapshot has replaced those entries.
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

    /// Advances the timeouts by one tick, and reports expired proposals as unknown.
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
