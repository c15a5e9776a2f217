//! A leader that lacks a committed entry. Raft rules that out, but only if disks keep what they
//! have stored. If most of them are replaced with older copies, those servers can elect a leader
//! before any peer reports the rollback.
//!
//! The server that notices may have the only copy of acknowledged writes. It keeps its log, and
//! ignores all messages until it is restarted. Without a leader, it confirms no read.
//!
//! The check needs an entry of the leader with another term. A snapshot therefore lists the latest
//! terms before it. A fork is not found if the committed entry has the same term in both logs.

use std::iter::once;

use super::AppendRequest;
use crate::node::Node;
use crate::node::events::CampaignBlocker;
use crate::node::types::{Entry, Member, Position};

impl Node {
    /// The last entry of this log that is known to be committed.
    pub(crate) fn last_committed(&self) -> Position {
        // After a restart, the floor is the only record of a recent commit.
        let floor = self.log.floor;
        if floor.index > self.commit && self.log.holds(floor) {
            return floor;
        }
        let term = self.log.term(self.commit);
        term.map_or(self.log.start(), |term| Position { index: self.commit, term })
    }

    /// The first entry of each term in the log.
    pub(crate) fn term_starts(&self) -> &[Position] {
        self.log.runs()
    }

    /// Whether an append of the current leader contradicts an entry that is committed here.
    pub(super) fn contradicts_commit(&self, append: &AppendRequest) -> bool {
        let committed = self.last_committed().index;
        let positions = once(append.previous).chain(append.entries.iter().map(Entry::position));
        let is_committed = |position: &Position| position.index <= committed;
        positions.take_while(is_committed).any(|position| self.differs_at(position))
    }

    /// Of a compacted entry, only an upper bound of its term is known.
    pub(in crate::node) fn differs_at(&self, Position { index, term }: Position) -> bool {
        match self.log.term(index) {
            Some(own) => own != term,
            None => term > self.log.start().term,
        }
    }

    pub(crate) fn refuse_fork(&mut self, leader: Member) {
        self.forked_leader = Some(leader.id);
        self.wait_for_leader(CampaignBlocker::Forked { leader: leader.id });
    }
}
