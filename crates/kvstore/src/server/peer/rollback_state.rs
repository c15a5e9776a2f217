//! The state of `rollback.rs`.

use tokio::time::Instant;

/// What a server remembers of rollbacks in its cluster.
#[derive(Debug, Default)]
pub(crate) struct Rollback {
    /// This process has given up its incarnation because of a report. It does so only once.
    pub(super) is_reported: bool,
    /// Since when the new incarnations of all voters are present.
    pub(super) electing_since: Option<Instant>,
    /// Why the cluster cannot continue.
    pub(super) obstacle: Option<String>,
    /// A warning has said that writes may be lost.
    pub(super) has_reported_loss: bool,
}

impl Rollback {
    pub(in crate::server) fn warning(&self) -> Option<String> {
        self.obstacle.clone()
    }
}
