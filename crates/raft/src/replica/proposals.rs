//! Proposals between their clients and the log: how many of those that are queued make up the
//! next batch, and who waits for which entry.

use std::collections::VecDeque;

use super::{Completion, Proposed, Replica, Token};
use crate::node::{
    Entry, Index, NodeId, Payload, Position, ProposalEnded, ProposalOutcome, ProposeError, RoleName,
};
use crate::storage::state_machine::StateMachine;

/// A batch waits no longer for further commands. On a long link, waiting for the previous commit
/// would double the latency.
const BATCH_TICKS_MAX: u32 = 2;

impl<M: StateMachine> Replica<M> {
    /// See [`crate::node::Node::set_in_flight_bytes_max`].
    pub fn set_in_flight_bytes_max(&mut self, bytes: u64) {
        self.node.set_in_flight_bytes_max(bytes);
    }

    /// The ticks until a small batch is proposed anyway.
    pub(super) fn ticks_until_batch(&self) -> u32 {
        let left = BATCH_TICKS_MAX.saturating_sub(self.queued_ticks);
        if self.queued.is_empty() || left == 0 { u32::MAX } else { left }
    }

    /// Whether what is queued has to wait for what is under way.
    fn has_to_wait(&self) -> bool {
        (self.is_small_batch() || self.waits_for_disk()) && !self.log.is_removed()
    }

    /// Whether more entries are under way than are queued. Every batch costs each server a write, a
    /// sync and a message, however small it is; so the next one grows until it is as large as all
    /// before it that are not committed, or those are. One command does not wait for one other.
    /// What does not fit beside them is refused and not kept.
    fn is_small_batch(&self) -> bool {
        let under_way = self.node.last().index.0.saturating_sub(self.node.commit().0);
        self.node.role() == RoleName::Leader
            && (self.queued.len() as u64) < under_way
            && self.queued_ticks < BATCH_TICKS_MAX
            && self.fitting() == self.queued.len()
    }

    /// Whether what is queued does not fit behind the write that is under way. It may fit
    /// afterwards, so it is not refused.
    fn waits_for_disk(&self) -> bool {
        let first = self.queued.front();
        self.log.is_flushing() && first.is_some_and(|(_, first)| self.does_not_fit(first))
    }

    /// Proposes what is queued, as far as the disk takes it at once; the rest follows when that is
    /// written. What is refused is refused by itself, and nothing beside it.
    pub(super) fn propose_queued(&mut self) {
        while !self.queued.is_empty() && !self.has_to_wait() {
            // What cannot be taken at all, or not behind those before it, goes alone, so that its
            // refusal is its own.
            let count = self.fitting().max(1);
            let (tokens, batch): (Vec<Token>, Vec<Payload>) = self.queued.drain(..count).unzip();
            if self.queued.is_empty() {
                self.queued_ticks = 0;
            }
            // Each command fits together with all before it, so the last one decides which room
            // counts.
            let is_smaller = self.node.is_nearly_full()
                && batch.last().is_some_and(|last| M::gives_space_back(&last.bytes));
            let proposed = match is_smaller {
                true => self.node.propose_deletes(batch),
                false => self.node.propose(batch),
            };
            match proposed {
                Ok(indexes) => {
                    let (term, indexes) = (self.node.term(), indexes.start.0..indexes.end.0);
                    let named = indexes.zip(tokens).map(|(at, token)| (term, Index(at), token));
                    self.proposed.extend(named);
                    if self.queued.front().is_some_and(|(_, next)| self.does_not_fit(next)) {
                        return;
                    }
                }
                Err(error) => {
                    let refused = |token| Completion::Refused(token, error.clone());
                    self.completions.extend(tokens.into_iter().map(refused));
                }
            }
        }
    }

    /// How many of the queued commands can be taken now.
    fn fitting(&self) -> usize {
        let uncommitted_bytes_left = self.node.uncommitted_bytes_left();
        let command_bytes_max = self.node.command_bytes_max();
        let mut bytes = 0;
        let fits = |(_, command): &&(Token, Payload)| {
            bytes += command.bytes.len() as u64 + Entry::OVERHEAD_BYTES;
            bytes <= self.free_bytes_for(command).min(uncommitted_bytes_left)
                && command.bytes.len() as u64 <= command_bytes_max
        };
        self.queued.iter().take_while(fits).count()
    }

    fn does_not_fit(&self, command: &Payload) -> bool {
        command.bytes.len() as u64 + Entry::OVERHEAD_BYTES > self.free_bytes_for(command)
    }

    /// What the disk takes of commands up to this one.
    fn free_bytes_for(&self, command: &Payload) -> u64 {
        match self.node.is_nearly_full() && M::gives_space_back(&command.bytes) {
            true => self.node.free_bytes_for_deletes(),
            false => self.node.free_bytes(),
        }
    }

    pub(super) fn on_ended(&mut self, ended: &ProposalEnded) {
        let (term, leader) = (ended.term, self.node.leader());
        let completion: fn(Token, Option<NodeId>) -> Completion<M::Reply> = match ended.outcome {
            // They complete with their reply.
            ProposalOutcome::Committed => return,
            ProposalOutcome::Superseded => {
                |token, leader| Completion::Refused(token, ProposeError::NotLeader { leader })
            }
            ProposalOutcome::Unknown => |token, _| Completion::Unknown(token),
        };
        let (first, last) = (*ended.indexes.start(), *ended.indexes.end());
        let from = self.proposed.partition_point(|(of, at, _)| (*of, *at) < (term, first));
        let to = self.proposed.partition_point(|(of, at, _)| (*of, *at) <= (term, last));
        let ended = self.proposed.drain(from..to);
        self.completions.extend(ended.map(|(_, _, token)| completion(token, leader)));
    }
}

/// Who waits for the entry at this position.
pub(super) fn take_proposed(
    proposed: &mut VecDeque<Proposed>,
    position: Position,
) -> Option<Token> {
    let wanted = (position.term, position.index);
    let is_it = |(term, index, _): &mut Proposed| (*term, *index) == wanted;
    // Others are in front only where a former leadership left some undecided.
    let found = proposed.pop_front_if(is_it).or_else(|| {
        let found = proposed.binary_search_by_key(&wanted, |(term, index, _)| (*term, *index));
        proposed.remove(found.ok()?)
    });
    found.map(|(_, _, token)| token)
}
