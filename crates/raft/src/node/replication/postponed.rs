//! Appends that arrive faster than a follower writes. The log accepts a limited amount per write,
//! and a leader has more than that in flight on a long link. A refusal would make the leader send
//! all of it again, and report a full disk.

use std::collections::VecDeque;

use super::AppendRequest;
use crate::node::Node;
use crate::node::role::Role;
use crate::node::types::Member;

/// The appends of the current leader that wait, oldest first, and the size of their entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct PostponedAppends {
    appends: VecDeque<AppendRequest>,
    bytes: u64,
}

impl PostponedAppends {
    pub(in crate::node) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }
}

impl Node {
    /// Returns the append, unless it must wait for the disk or behind others that do.
    pub(super) fn postpone_for_disk(&mut self, append: AppendRequest) -> Option<AppendRequest> {
        let must_wait = self.waits_for_disk(&append);
        let Role::Follower(follower) = &mut self.role else { return Some(append) };
        let PostponedAppends { appends, bytes } = &mut follower.postponed;
        if appends.is_empty() && !must_wait {
            return Some(append);
        }
        // A later append says all that a heartbeat does, so a hung disk gathers no heartbeats.
        appends.pop_back_if(|last| last.entries.is_empty());
        if *bytes < self.config.in_flight_total_bytes_max {
            *bytes += append.entries.bytes();
            appends.push_back(append);
        }
        None
    }

    /// Takes the oldest append and its sender, if it need not wait any longer.
    pub(super) fn take_postponed(&mut self) -> Option<(Member, AppendRequest)> {
        let Role::Follower(follower) = &self.role else { return None };
        follower.postponed.appends.front().filter(|first| !self.waits_for_disk(first))?;
        let Role::Follower(follower) = &mut self.role else { return None };
        let append = follower.postponed.appends.pop_front()?;
        follower.postponed.bytes -= append.entries.bytes();
        Some((follower.leader?, append))
    }

    /// Whether the entries do not fit now, but may fit once the earlier ones are written.
    fn waits_for_disk(&self, append: &AppendRequest) -> bool {
        append.entries.bytes() > self.free_bytes
            && self.durability.durable() < self.log.last().index
            && !self.is_nearly_full()
    }
}
