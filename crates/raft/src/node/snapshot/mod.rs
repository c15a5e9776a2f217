//! Snapshots and log compaction (dissertation 5, Raft paper section 7).
//!
//! - `write`: when a server writes a snapshot, and how much of its log it then compacts.
//! - `offer`: how a leader offers a snapshot to a follower that needs compacted entries.
//! - `install`: how a received snapshot replaces the state machine and the log.
//! - `state`: the snapshot state of a node.
//! - `byte_offsets`: an approximate mapping from log indexes to byte offsets.

mod byte_offsets;
mod install;
mod offer;
mod state;
mod write;

pub use install::SnapshotDecision;
pub use state::StateMachineStatus;

pub(in crate::node) use state::Snapshots;
