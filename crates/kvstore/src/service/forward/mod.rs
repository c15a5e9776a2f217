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
//! A leader forwards to itself, so that its own clients' writes also survive an election.

mod follower;
pub(super) mod forwarder;
mod leader;
pub(super) mod message;
mod sessions;
pub(super) mod watching;
