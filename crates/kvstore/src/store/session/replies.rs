//! The replies that a session keeps for retries, by their sequences.
//!
//! Nearly all come in the order of their sequences and go in it, so they stand in a queue. One that
//! was overtaken would belong into its middle. Those stand apart: a client that sent nothing else
//! could make every server move much memory for each small write.

use std::collections::{BTreeMap, VecDeque};

use crate::store::WriteResult;

/// Room for so many replies is never given back, so that a client that sends in bursts does not
/// have it allocated anew for each.
const CAPACITY_MIN: usize = 16;

/// The answer to one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct CachedReply {
    pub(super) sequence: u64,
    /// Of the operation that it answers, to notice another one under the same sequence.
    pub(super) digest: u64,
    pub(super) reply: WriteResult,
}

/// Invariants: the sequences in `queue` ascend; those in `overtaken` lie below its last, and are
/// not in it.
#[derive(Clone, Debug, Default)]
pub(super) struct Replies {
    queue: VecDeque<CachedReply>,
    overtaken: BTreeMap<u64, CachedReply>,
}

impl Replies {
    pub(super) fn len(&self) -> u64 {
        (self.queue.len() + self.overtaken.len()) as u64
    }

    /// Whether all that are kept have lower sequences.
    pub(super) fn are_below(&self, sequence: u64) -> bool {
        self.queue.back().is_none_or(|last| last.sequence < sequence)
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&CachedReply> {
        // That of nearly every request: it is new.
        if self.are_below(sequence) {
            return None;
        }
        let at = self.queue.partition_point(|cached| cached.sequence < sequence);
        let queued = self.queue.get(at).filter(|cached| cached.sequence == sequence);
        queued.or_else(|| self.overtaken.get(&sequence))
    }

    /// Adds a reply whose sequence has none yet.
    pub(super) fn insert(&mut self, cached: CachedReply) {
        match self.are_below(cached.sequence) {
            true => self.queue.push_back(cached),
            false => drop(self.overtaken.insert(cached.sequence, cached)),
        }
    }

    /// Drops all with sequences below `acked_below`, and says how many.
    pub(super) fn drop_below(&mut self, acked_below: u64) -> u64 {
        let before = self.len();
        while self.queue.front().is_some_and(|first| first.sequence < acked_below) {
            self.queue.pop_front();
        }
        while self.overtaken.first_key_value().is_some_and(|(first, _)| *first < acked_below) {
            self.overtaken.pop_first();
        }
        self.shrink();
        before - self.len()
    }

    /// Only replies are accounted for, so there is never room for more than three times as many.
    fn shrink(&mut self) {
        let len = self.queue.len();
        if self.queue.capacity() > CAPACITY_MIN.max(len * 3) {
            self.queue.shrink_to(CAPACITY_MIN.max(len + len / 2));
        }
    }

    /// By ascending sequences.
    pub(super) fn in_order(&self) -> Vec<CachedReply> {
        let mut all: Vec<CachedReply> =
            self.queue.iter().chain(self.overtaken.values()).copied().collect();
        all.sort_unstable_by_key(|cached| cached.sequence);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies(sequences: impl IntoIterator<Item = u64>) -> Replies {
        let reply = Ok(crate::store::WriteOutcome::Recorded);
        let mut replies = Replies::default();
        for sequence in sequences {
            assert!(replies.get(sequence).is_none());
            replies.insert(CachedReply { sequence, digest: sequence, reply });
        }
        replies
    }

    fn sequences(replies: &Replies) -> Vec<u64> {
        replies.in_order().iter().map(|cached| cached.sequence).collect()
    }

    #[test]
    fn a_reply_that_was_overtaken_is_kept_and_dropped_like_any_other() {
        let mut replies = replies([1, 4, 2, 9, 8, 3, 10]);
        assert_eq!(sequences(&replies), [1, 2, 3, 4, 8, 9, 10]);
        assert_eq!(replies.get(8).map(|cached| cached.digest), Some(8));
        assert!(replies.get(5).is_none());
        assert_eq!(replies.drop_below(9), 5);
        assert_eq!(sequences(&replies), [9, 10]);
    }

    #[test]
    fn the_room_of_replies_that_are_gone_is_given_back() {
        let mut replies = replies(0..4096);
        for acked_below in (0..=4096).step_by(64) {
            replies.drop_below(acked_below);
            assert!(
                replies.queue.capacity() <= CAPACITY_MIN.max(replies.queue.len() * 3),
                "{acked_below}"
            );
        }
    }
}
