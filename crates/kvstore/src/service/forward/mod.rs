//! Forwarding: a server passes the writes and lease requests of its clients to the leader.
//!
//! A write gets a session and a sequence number before its first attempt, and all attempts have the
//! same bytes. The store therefore applies it at most once, however often it is retried.
//!
//! The leader does not report success. The forwarding server takes the result from its own state
//! machine when that applies the entry. So a read on the same server sees the write, and a leader
//! that fails after the commit loses nothing. If a snapshot skips the entry, the next attempt gets
//! the reply that the session has kept.
//!
//! A write fails as "not applied" only if the leader has said so of every attempt.
//!
//! The writes of a leader's own clients also get a session, so that they survive an election. For
//! such an attempt, the request itself passes through the checks and the replica: there is no
//! message, no second entry in the table, and no second validation.

pub(super) mod attempts;
mod follower;
pub(super) mod forwarder;
pub(super) mod leader;
pub(super) mod message;
mod sessions;
pub(super) mod watching;
