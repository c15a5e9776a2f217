//! What the server keeps besides the state machine.

use std::rc::Rc;

use raft::bootstrap::ServerAddr;
use tokio::sync::Notify;
use wal::Lock;

use crate::membership::DamagedDirectory;

/// The state of the task that runs the state machine.
#[derive(Debug, Default)]
pub(in crate::server) struct MembershipTask {
    /// Is notified when a report has arrived.
    pub(super) wake: Rc<Notify>,
    /// Is notified when the cluster has removed this server.
    pub(super) removed: Rc<Notify>,
    /// The servers of the configuration file, if it was read again since the start.
    pub(super) configured: Option<Vec<ServerAddr>>,
    /// The last warning, so that its event is emitted once.
    pub(super) last_warning: Option<String>,
    /// A warning has said that writes may be lost.
    pub(super) has_reported_loss: bool,
}

/// A damaged data directory whose server waits to be replaced.
#[derive(Debug)]
pub(in crate::server) struct Damaged {
    pub(in crate::server) directory: DamagedDirectory,
    /// What is damaged, and what an operator can do.
    pub(in crate::server) warning: String,
    /// Keeps tools from changing the directory.
    pub(super) lock: Lock,
}
