//! What a server remembers while its cluster does not find it, or it does not find its cluster.

use raft::bootstrap::ServerAddr;
use raft::node::NodeId;
use tokio::time::Instant;

/// How far a server has come that its cluster does not find, or that does not find its cluster.
#[derive(Debug, Default)]
pub(super) struct Relocation {
    /// It has no leader, and a member may have moved.
    pub(super) is_searching: bool,
    /// The servers of the configuration file, if it was read again since the start.
    pub(super) servers_in_file: Option<Vec<ServerAddr>>,
    /// When it was read last.
    pub(super) file_read: Option<Instant>,
    /// A server has refused the last request for its status, because it requires a login.
    pub(super) is_denied: bool,
    /// The leader does not list its present incarnation.
    pub(super) is_unlisted: bool,
    /// Since when it would take another incarnation together with the others.
    pub(super) ready_since: Option<Instant>,
    /// The voters that answer, and are not ready.
    pub(super) unready: Vec<NodeId>,
    /// Since when the leader misses the previous incarnation.
    pub(super) missed_since: Option<Instant>,
    /// Since when the leader of this term hears this member elsewhere, and until when it did.
    pub(super) original_heard: Option<(u64, Instant, Instant)>,
    /// The original runs elsewhere, so that this directory is a copy. It replaces no member then,
    /// not even while the original is down.
    pub(super) is_copy: bool,
    /// The last warning, so that its event is emitted once.
    pub(super) last_warning: Option<String>,
}

impl Relocation {
    /// All voters answer, but for these they are ready; `None` if one is missing.
    pub(super) fn set_unready(&mut self, unready: Option<Vec<NodeId>>) {
        match unready {
            Some(unready) => {
                self.ready_since.get_or_insert_with(Instant::now);
                self.unready = unready;
            }
            None => (self.ready_since, self.unready) = (None, Vec::new()),
        }
    }

    /// There is a leader, or no reason to search.
    pub(super) fn stop(&mut self) {
        self.set_unready(None);
        (self.is_searching, self.is_unlisted, self.missed_since) = (false, false, None);
    }
}
