//! Prompt commits for followers that have watchers.
//!
//! Without further writes, a follower learns of a commit only at the leader's next tick, and its
//! watchers would get the event that much later. A follower that waits for a revision therefore
//! tells the leader, which then sends it the commit index as soon as the log is fully committed.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Index, Member, RoleName};

use super::message::ForwardMessage;
use crate::service::host::{Host, current_leader};

/// A follower repeats its message at most this often.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The leader acts on a message for this long.
const VALIDITY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(in crate::service) struct Watching {
    /// On a follower: the leader that was told last, and when.
    told: Option<(Member, Duration)>,
    /// On the leader: the followers that have watchers, and when they last said so.
    followers: BTreeMap<Member, Duration>,
    /// The last commit index that those followers were sent early.
    expedited: Index,
}

impl Watching {
    /// A request on this server has begun to wait for a revision.
    pub(in crate::service) fn on_wait(&mut self, host: &mut impl Host, now: Duration) {
        let node = host.node().filter(|node| node.role() == RoleName::Follower);
        let Some(leader) = node.and_then(current_leader) else { return };
        if self.told.is_none_or(|(told, at)| told != leader || now >= at + REPEAT_INTERVAL) {
            self.told = Some((leader, now));
            // If the message is lost, events are delayed by at most a heartbeat.
            let _ = host.send(leader, &ForwardMessage::Watching);
        }
    }

    pub(super) fn on_message(&mut self, host: &impl Host, now: Duration, from: Member) {
        if host.node().is_some_and(|node| node.configuration().contains(from)) {
            self.followers.insert(from, now);
        }
    }

    /// While entries are uncommitted, a later commit or the next append carries the news anyway.
    pub(in crate::service) fn after_turn(&mut self, host: &mut impl Host, now: Duration) {
        if self.followers.is_empty() {
            return;
        }
        self.followers.retain(|_, at| now < *at + VALIDITY);
        let Some(node) = host.node().filter(|node| node.role() == RoleName::Leader) else { return };
        let commit = node.commit();
        if commit == node.last().index && commit > self.expedited {
            self.expedited = commit;
            self.followers.keys().for_each(|follower| host.expedite_commit(*follower));
        }
    }
}
