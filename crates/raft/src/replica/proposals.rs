//! Batches queued proposals into log entries, and tracks which request waits for which entry.

use std::collections::VecDeque;

use super::{Completion, Proposed, Replica, Token};
use crate::node::{
    Entry, Index, NodeId, Payload, Position, ProposalEnded, ProposalOutcome, ProposeError, RoleName,
};
use crate::storage::state_machine::StateMachine;

/// The maximum time that a batch waits for more commands. On a high-latency link, waiting for the
/// previous commit would double the latency.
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

    /// Whether the queued commands must wait for a commit or a write that is in flight.
    fn has_to_wait(&self) -> bool {
        (self.is_small_batch() || self.waits_for_disk()) && !self.log.is_removed()
    }

    /// Whether the queue is shorter than the uncommitted part of the log, and should keep growing.
    ///
    /// Every batch costs each server a write, a sync and a message, regardless of its size. A batch
    /// therefore waits until it has as many entries as are uncommitted, for at most
    /// [`BATCH_TICKS_MAX`]. A single command does not wait for a single uncommitted entry. A queue
    /// that exceeds the size limits does not wait either, so that the excess is refused instead of
    /// accumulating.
    fn is_small_batch(&self) -> bool {
        let in_flight = self.node.last().index.0.saturating_sub(self.node.commit().0);
        self.node.role() == RoleName::Leader
            && (self.queued.len() as u64) < in_flight
            && self.queued_ticks < BATCH_TICKS_MAX
            && self.fitting() == self.queued.len()
    }

    /// Whether the first queued command does not fit while a write is in flight. It may fit after
    /// that write, so it is not refused yet.
    fn waits_for_disk(&self) -> bool {
        let first = self.queued.front();
        self.log.is_flushing() && first.is_some_and(|(_, first)| self.does_not_fit(first))
    }

    /// Proposes as many queued commands as the log can accept in one write. The rest follow after
    /// that write. A command that exceeds a limit does not cause others to be refused.
    pub(super) fn propose_queued(&mut self) {
        while !self.queued.is_empty() && !self.has_to_wait() {
            // A command that does not fit is proposed alone, so that only it is refused.
            let count = self.fitting().max(1);
            let (tokens, batch): (Vec<Token>, Vec<Payload>) = self.queued.drain(..count).unzip();
            if self.queued.is_empty() {
                self.queued_ticks = 0;
            }
            // `fitting` checks each command against the total size up to it, so the last command
            // determines whether the batch may use the reserve for deletes.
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

    /// The length of the longest prefix of the queue that the node can accept now.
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

    /// The disk space available to a batch that ends with this command.
    fn free_bytes_for(&self, command: &Payload) -> u64 {
        match self.node.is_nearly_full() && M::gives_space_back(&command.bytes) {
            true => self.node.free_bytes_for_deletes(),
            false => self.node.free_bytes(),
        }
    }

    pub(super) fn on_ended(&mut self, ended: &ProposalEnded) {
        let (term, leader) = (ended.term, self.node.leader());
        let completion: fn(Token, Option<NodeId>) -> Completion<M::Reply> = match ended.outcome {
            // Committed proposals complete when they are applied.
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

/// Removes and returns the token of the proposal at `position`, if it was proposed here.
pub(super) fn take_proposed(
    proposed: &mut VecDeque<Proposed>,
    position: Position,
) -> Option<Token> {
    let wanted = (position.term, position.index);
    let is_match = |(term, index, _): &mut Proposed| (*term, *index) == wanted;
    // The proposal is first in the queue, unless proposals of an earlier term are still undecided.
    let found = proposed.pop_front_if(is_match).or_else(|| {
        let found = proposed.binary_search_by_key(&wanted, |(term, index, _)| (*term, *index));
        proposed.remove(found.ok()?)
    });
    found.map(|(_, _, token)| token)
}
