//! The way of this server from an empty data directory into a cluster. Its steps are decided and
//! made durable in [`raft::bootstrap`]; `advance.rs` takes them, sends what this server says of
//! itself, and starts the replica.

pub(super) mod advance;
mod alone;
pub(super) mod presence;

use std::rc::Rc;

use raft::bootstrap::{BootstrapError, NextStep};
use tokio::sync::Notify;

/// What a server remembers of its bootstrap.
#[derive(Debug, Default)]
pub(super) struct BootstrapState {
    /// It has become a member.
    joined: Rc<Notify>,
    /// The last step that could not be finished, so that its event is emitted once.
    last_reported_step: Option<NextStep>,
    /// A server that could not be authorized has claimed that its cluster lists this one.
    is_discovery_postponed: bool,
    /// This very process has created its cluster, and is its only member.
    has_created_cluster_alone: bool,
    /// When this server created its cluster, in seconds since 1970, if it did and that is known.
    cluster_created_at: Option<u64>,
}

impl BootstrapState {
    /// Keeps this server from bootstrapping a cluster for a while. It may have lost its directory,
    /// and with it the addresses by which it would recognize the members of its cluster.
    pub(super) fn postpone_discovery(&mut self) {
        self.is_discovery_postponed = true;
    }

    /// Whether discovery was postponed since the last call.
    pub(super) fn take_postponement(&mut self) -> bool {
        std::mem::take(&mut self.is_discovery_postponed)
    }

    /// Is notified when this server has become a member.
    pub(super) fn joined(&self) -> Rc<Notify> {
        Rc::clone(&self.joined)
    }

    pub(super) fn has_created_cluster_alone(&self) -> bool {
        self.has_created_cluster_alone
    }

    /// When this server created its cluster, in seconds since 1970.
    pub(super) fn cluster_created_at(&self) -> Option<u64> {
        self.cluster_created_at
    }
}

/// Why the bootstrap is blocked, with the commands that resolve it.
pub fn blocked_reason(error: &BootstrapError) -> String {
    match error {
        BootstrapError::OutdatedDataDir { me, .. } => {
            format!("{error}: start {me} with --join and run `kvctl member replace {me}`")
        }
        _ => error.to_string(),
    }
}
