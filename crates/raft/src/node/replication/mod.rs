//! Log replication (dissertation 3.5, 3.6).
//!
//! - `propose`: appending commands to the leader's log, and applying committed entries.
//! - `leader`: sending entries and heartbeats. `progress` tracks the state of each follower.
//! - `follower`: processing appends. `postponed` queues those that wait for the disk.
//! - `contact`: preventing elections while a large message arrives slowly.
//! - `fork`: detecting a leader that lacks a committed entry. `term_tags` tells equal terms apart.
//! - `commit`: the commit rule.
//! - `orphaned_proposals`: the outcome of proposals whose leader has stepped down.
//! - `log`: the in-memory view of the log.
//! - `entries`: batches of entries that are shared without copying.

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
mod term_tags;

pub use entries::Entries;
pub use progress::ProgressState;
pub use propose::ProposeError;
pub use term_tags::{TermTag, TermTags};

pub(in crate::node) use follower::AppendRequest;
pub(in crate::node) use leader::SendTrigger;
pub(in crate::node) use log::Log;
pub(in crate::node) use orphaned_proposals::OrphanedProposals;
pub(in crate::node) use postponed::PostponedAppends;
pub(in crate::node) use progress::Progress;
