//! Leader election (dissertation 3.4, 3.6.1).
//!
//! - `campaign`: requesting pre-votes and votes, and the conditions that prevent a campaign.
//! - `vote`: deciding whether to grant a vote.
//! - `role_change`: becoming a leader or a follower, and stepping down.
//! - `leader_crash`: an early election when the leader's process is known to have exited.
//! - `transfer`: leadership transfer to another voter (3.10).
//! - `priority`: automatic transfers to the voter that the operator prefers.
//!
//! Pre-vote (9.6), leader stickiness (4.2.3) and the leader's quorum check (6.2) depend on each
//! other, so none of them is optional. Without the quorum check, a leader that has lost its quorum
//! would keep sending heartbeats. The followers that still receive them would refuse to vote, and a
//! connected majority could be left without a leader (databendlabs/openraft#2080).

mod campaign;
mod leader_crash;
mod priority;
mod role_change;
mod transfer;
mod vote;

pub use transfer::TransferError;

pub(in crate::node) use campaign::VoteAnswer;
pub(in crate::node) use priority::{Contender, Priorities};
pub(in crate::node) use transfer::Transfer;
