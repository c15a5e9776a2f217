//! Who leads (dissertation 3.4, 3.6.1).
//!
//! - `campaign`: asking for pre-votes and votes, and what keeps a server from it.
//! - `vote`: whether this server votes for a candidate.
//! - `role_change`: becoming a leader or a follower, and stepping down.
//! - `leader_crash`: a shorter wait when the leader's process is known to be gone.
//! - `transfer`: leadership handed to another voter (3.10).
//! - `priority`: transfers to the voter that the operator prefers.
//!
//! Pre-vote (9.6), leader stickiness (4.2.3) and the leader's check of its own quorum (6.2) belong
//! together: stickiness without that check deadlocks a connected majority
//! (databendlabs/openraft#2080). So none of them can be switched off alone.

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
