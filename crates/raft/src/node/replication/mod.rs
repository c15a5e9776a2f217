//! The log, and how followers get it (dissertation 3.5, 3.6).
//!
//! - `propose`: how a command enters the leader's log, and how committed entries are applied.
//! - `leader`: what a leader sends; `progress` is what it knows of each follower.
//! - `follower`: what a follower does with an append; `postponed` has those that wait for its disk.
//! - `contact`: why a message that arrives slowly causes no election.
//! - `fork`: what a follower does if its leader lacks a committed entry.
//! - `commit`: which entries are committed.
//! - `orphaned_proposals`: what became of proposals whose leader leads no more.
//! - `log`, `entries`: the node's view of the log, and entries that are shared, not copied.

mod commit;
mod contact;
mod entries;
mod follower;
mod fork;
mod leader;
mod log;
mod orphaned_proposals;
mod postponed;
mod progress;
mod propose;

pub use entries::Entries;
pub use progress::ProgressState;
pub use propose::ProposeError;

pub(in crate::node) use follower::AppendRequest;
pub(in crate::node) use leader::SendTrigger;
pub(in crate::node) use log::Log;
pub(in crate::node) use orphaned_proposals::OrphanedProposals;
pub(in crate::node) use postponed::PostponedAppends;
pub(in crate::node) use progress::Progress;
