//! A queue for appends that arrive faster than the follower can write them.
//!
//! The log accepts a limited number of bytes per write, and on a high-latency link the leader has
//! more than that in flight. Rejecting the excess would make the leader resend it, and would
//! falsely report a full disk.

use std::collections::VecDeque;

use super::AppendRequest;
use crate::node::Node;
use crate::node::role::Role;
use crate::node::types::Member;

/// The queued appends of the current leader, oldest first, and the total size of their entries.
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
    /// Returns the append if it can be processed now. Otherwise queues it, or drops it if the queue
    /// is full, which is equivalent to a lost message.
    pub(super) fn postpone_for_disk(&mut self, append: AppendRequest) -> Option<AppendRequest> {
        let must_wait = self.waits_for_disk(&append);
        let Role::Follower(follower) = &mut self.role else { return Some(append) };
        let PostponedAppends { appends, bytes } = &mut follower.postponed;
        if appends.is_empty() && !must_wait {
            return Some(append);
        }
        // A later append supersedes a heartbeat, so heartbeats do not accumulate while the disk
        // hangs.
        appends.pop_back_if(|last| last.entries.is_empty());
        if *bytes < self.config.in_flight_total_bytes_max {
            *bytes += append.entries.bytes();
            appends.push_back(append);
        }
        None
    }

    /// Removes and returns the oldest append and its sender, if the append can be processed now.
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
