//! Sends the clients of a removed server to the other members.
//!
//! etcd's clients spread their requests over all endpoints that accept connections, and do not
//! retry a write that one of them refuses.

use std::future::pending;
use std::rc::Rc;

use raft::node::Index;
use tokio::task::JoinSet;

use super::state::{Server, SharedServer};
use crate::frontend::WorkerPool;

/// Keeps the HTTP listeners until the server is removed. Completes if it must then exit.
pub(super) async fn run(server: &SharedServer, workers: &WorkerPool, listeners: JoinSet<()>) {
    let removed = Rc::clone(&server.borrow().removed);
    removed.notified().await;
    drop(listeners);
    workers.state().set_removed();
    if !server.borrow().settings.membership.exit_when_removed {
        pending::<()>().await;
    }
}

impl Server {
    /// The index of the entry that removes this server, if its log has one. A configuration that
    /// merely lacks the server is no proof, because a new member replays those before its addition.
    pub(super) fn removal_in_log(&self) -> Option<Index> {
        self.node().filter(|node| node.is_leaving()).map(|node| node.configuration_index())
    }
}
