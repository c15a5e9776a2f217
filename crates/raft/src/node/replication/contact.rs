//! Treats a partly received message as contact with its sender. On a slow link, a large message can
//! take longer than an election timeout, and heartbeats and their acknowledgements are queued
//! behind it. Without this rule, such a link would cause elections.
//!
//! The bytes may have been sent long ago and carry no sequence number, so they confirm no read.
//!
//! A separate connection for heartbeats would not help. It would share the same link, and could
//! keep a leader in place whose entries no longer arrive.

use crate::node::Node;
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::Member;

impl Node {
    /// Reports that part of a message from `from` has arrived.
    pub fn on_receiving(&mut self, from: Member) {
        let is_from_leader =
            self.last_leader == Some((from, self.hard_state.term)) && self.forked_leader.is_none();
        match &mut self.role {
            Role::Leader(leader) => {
                leader.progress.get_mut(&from).into_iter().for_each(|it| it.mark_active());
            }
            Role::Follower(follower)
                if follower.leader.is_some()
                    && follower.timer.elapsed < self.config.heartbeat_ticks => {}
            Role::Follower(_) | Role::PreCandidate(_) if is_from_leader => {
                self.follow(Some(from));
                self.repeat_heartbeat_ack(from);
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
        self.assert_invariants();
    }

    /// Repeats the last heartbeat acknowledgement, so that this follower counts in the leader's
    /// quorum check. The sequence number is not new, so it cannot confirm a later read.
    fn repeat_heartbeat_ack(&mut self, leader: Member) {
        if let Role::Follower(follower) = &self.role {
            self.send(leader, Message::HeartbeatAck { heartbeat_seq: follower.seq_acked });
        }
    }
}
