//! A server that has just started has an old store, or an empty one. That store may allow what the
//! cluster has forbidden long ago, for example because auth is not yet enabled in it. So the server
//! shows no data without a confirmation until it has caught up once.

use raft::node::Index;

use super::host::Host;
use crate::leader::maintenance::has_applied_own_term;

/// How far a server must apply the log after its start.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// The last index of the log with which this server started, less what was truncated since. The
    /// commit index is not durable, so it may be lower than before a restart.
    replay_end: Index,
    /// The leader's commit index when this server first applied an entry of the current term. A new
    /// leader's commit index is not current until it has committed such an entry.
    leader_end: Index,
}

impl Default for CatchUp {
    fn default() -> CatchUp {
        CatchUp { replay_end: Index(u64::MAX), leader_end: Index(u64::MAX) }
    }
}

impl CatchUp {
    pub(super) fn after_turn(&mut self, host: &impl Host) {
        let Some(replica) = host.replica() else { return };
        let (node, announced) = (replica.node(), replica.announced_commit());
        self.replay_end = self.replay_end.min(node.last().index);
        if (Index(1)..self.leader_end).contains(&announced) && has_applied_own_term(node) {
            self.leader_end = announced;
        }
    }

    /// Whether this server has not yet applied the log with which it started.
    pub(super) fn is_replaying(&self, host: &impl Host) -> bool {
        host.node().is_some_and(|node| node.applied() < self.replay_end.min(node.last().index))
    }

    /// Whether this server has not yet applied what was committed when it first heard of a leader.
    pub(super) fn is_behind_leader(&self, host: &impl Host) -> bool {
        let Some(replica) = host.replica() else { return false };
        replica.node().applied() < self.leader_end.min(replica.announced_commit())
    }
}
