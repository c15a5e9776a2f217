//! Detects a fork: a leader that lacks a committed entry. Leader completeness (dissertation 3.6.3)
//! rules this out, but only if disks keep their data. If a majority of the disks is replaced with
//! older copies, those servers can elect a leader before any peer reports the rollback.
//!
//! The server that detects the fork may have the only copy of acknowledged writes. It therefore
//! keeps its log, and ignores all messages until it is restarted. It has no leader in that state,
//! so it confirms no reads.
//!
//! Detection needs an index at which the leader's entry has a different term from the committed
//! one. For this reason, a snapshot lists the latest terms that it covers. Equal terms are told
//! apart by their [tags](super::term_tags).

use std::iter::once;

use super::{AppendRequest, TermTag, TermTags};
use crate::node::Node;
use crate::node::events::CampaignBlocker;
use crate::node::types::{Entry, Member, Position, Term};

impl Node {
    /// The last entry of this log that is known to be committed.
    #[must_use]
    pub fn last_committed(&self) -> Position {
        // After a restart, the floor is the only record of a recent commit.
        let floor = self.log.floor;
        if floor.index > self.commit && self.log.holds(floor) {
            return floor;
        }
        let term = self.log.term(self.commit);
        term.map_or(self.log.start(), |term| Position { index: self.commit, term })
    }

    /// The first entry of each term in the log.
    #[must_use]
    pub fn term_starts(&self) -> &[Position] {
        self.log.runs()
    }

    /// The known tags of the latest terms.
    #[must_use]
    pub fn term_tags(&self) -> &TermTags {
        &self.tags
    }

    /// Compares the tags in a message of the leader with the known ones, and records the new ones.
    /// `entries` follow a position of `term`. Returns false if the leader has another history.
    pub(in crate::node) fn check_tags(
        &mut self,
        leader: Member,
        (term, tag): (Term, TermTag),
        entries: &[Entry],
    ) -> bool {
        let later = entries.iter().skip(entries.partition_point(|entry| entry.term <= term));
        let tags = once((term, tag)).chain(later.map(|entry| (entry.term, TermTag::of(entry))));
        if tags.clone().any(|(term, tag)| self.tags.contradicts(term, tag)) {
            self.refuse_fork(leader);
            return false;
        }
        tags.for_each(|(term, tag)| self.tags.insert(term, tag));
        true
    }

    /// Whether an append of the current leader contradicts an entry that is committed here.
    pub(super) fn contradicts_commit(&self, append: &AppendRequest) -> bool {
        let committed = self.last_committed().index;
        let positions = once(append.previous).chain(append.entries.iter().map(Entry::position));
        let is_committed = |position: &Position| position.index <= committed;
        positions.take_while(is_committed).any(|position| self.differs_at(position))
    }

    /// Whether this log is known to have a different term at that index. For a compacted entry,
    /// only an upper bound on its term is known.
    pub(in crate::node) fn differs_at(&self, Position { index, term }: Position) -> bool {
        match self.log.term(index) {
            Some(own) => own != term,
            None => term > self.log.start().term,
        }
    }

    /// Whether this server has detected a fork.
    #[must_use]
    pub fn is_forked(&self) -> bool {
        self.forked_leader.is_some()
    }

    /// Stops taking part, because `leader` has another history.
    pub(crate) fn refuse_fork(&mut self, leader: Member) {
        self.forked_leader = Some(leader.id);
        self.wait_for_leader(CampaignBlocker::Forked { leader: leader.id });
    }
}
