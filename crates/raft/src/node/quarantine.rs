//! Keeps a state machine that may be wrong from spreading.
//!
//! Raft assumes that all servers apply entries alike. If the owner of a node finds that its state
//! differs from that of other servers, it quarantines the node. The cluster may need the node for
//! its quorum, so the node still votes and replicates entries. However:
//!
//! - It campaigns later than the others and accepts no transfer of leadership. It can still be
//!   elected, because a membership change needs a leader even if all voters are quarantined.
//! - As the leader, it seeds no other server, because its copies could form a majority. It offers
//!   no snapshot, sends no entries to a learner whose log is empty, and promotes no learner.

use crate::node::Node;
use crate::node::role::Role;
use crate::node::types::{Index, Member};

impl Node {
    /// Begins or ends the quarantine. The owner must store it, and set it again after a restart.
    pub fn set_quarantined(&mut self, is_quarantined: bool) {
        self.is_quarantined = is_quarantined;
        if is_quarantined && let Role::Leader(leader) = &mut self.role {
            leader.progress.values_mut().for_each(|progress| progress.set_offer(None));
        }
    }

    /// Whether the state machine of this server may be wrong.
    #[inline]
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        self.is_quarantined
    }

    /// Whether the quarantine keeps this leader from sending entries to `member`.
    pub(in crate::node) fn withholds_log_from(&self, member: Member) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.is_quarantined
            && self.membership.current().learner(member).is_some()
            && leader.progress.get(&member).is_some_and(|progress| progress.next() <= Index(1))
    }
}
