//! Notices that the cluster has removed this server, and sends its clients to the other members.
//!
//! etcd's clients spread their requests over all endpoints that accept connections, and do not
//! retry a write that one of them refuses.

use std::future::pending;
use std::rc::Rc;

use raft::bootstrap::ClusterInfo;
use raft::node::Index;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::events::event_log::EventLog;
use super::local::LocalMember;
use super::text::shell_word;
use crate::frontend::WorkerPool;

/// What this server knows of its removal.
#[derive(Debug, Default)]
pub(super) struct Removal {
    /// The entry since which it is no member, if a peer has reported that.
    since: Option<Index>,
    /// Is notified when it is certain that the cluster has removed this server.
    confirmed: Rc<Notify>,
}

impl Removal {
    /// Keeps the HTTP listeners until the server is removed. Completes if it must then exit.
    pub(super) fn wait<'a>(
        &self,
        local: &LocalMember,
        workers: &'a WorkerPool,
        listeners: JoinSet<()>,
    ) -> impl Future<Output = ()> + use<'a> {
        let (removed, exits) =
            (Rc::clone(&self.confirmed), local.settings.config.node.exit_when_removed);
        async move {
            removed.notified().await;
            drop(listeners);
            workers.state().set_removed();
            if !exits {
                pending::<()>().await;
            }
        }
    }

    /// The node has reported that the configuration at `index` lacks this server.
    pub(super) fn on_removal_committed(&self, local: &LocalMember, index: Index) {
        if removal_in_log(local) == Some(index) {
            self.confirmed.notify_one();
        }
    }

    /// A server that was away while it was removed hears nothing of it from the log: no member
    /// sends it any more. Only a configuration that is committed, and later than its own, says so.
    pub(super) fn notice(&mut self, local: &LocalMember, events: &EventLog, cluster: &ClusterInfo) {
        // Until the log of a new server lists it, a later list may still precede its addition.
        let listed = local.node().filter(|node| !local.is_removed_from(node.configuration()));
        let earliest = listed.map(|node| node.configuration_index().next());
        let Some(earliest) = earliest.or(removal_in_log(local)) else { return };
        let Some(since) = cluster.config_index.filter(|index| *index >= earliest) else { return };
        if local.is_removed_from(&cluster.members) && self.since.is_none() {
            self.since = Some(since);
            // Warning `removed`: This server was removed from the cluster while it was unreachable.
            self.warning(local).into_iter().for_each(|text| events.warn("removed", text));
            self.confirmed.notify_one();
        }
    }

    /// Whether a peer has reported the removal.
    pub(super) fn is_reported(&self) -> bool {
        self.since.is_some()
    }

    /// Whether this server was a member and is none any more. One that was just added, and has not
    /// come to that entry of its log, has a leader.
    pub(super) fn was_removed(&self, local: &LocalMember) -> bool {
        let Some(node) = local.node() else { return false };
        node.leader().is_none()
            && (self.is_reported()
                || local.knows_members()
                    && !local.is_member(local.me)
                    && !local.awaits_replacement())
    }

    /// What to do with a server that was removed while it was away.
    pub(super) fn warning(&self, local: &LocalMember) -> Option<String> {
        let (id, address) = (local.me.id, shell_word(&local.address));
        let since = self.since?;
        Some(format!(
            "{id} was removed from the cluster at entry {since}; stop it. To add it again, start \
             it with an empty data directory and --join, then run `kvctl member add {id} \
             {address}`"
        ))
    }
}

/// The index of the entry that removes this server, if its log has one. A configuration that
/// merely lacks the server is no proof, because a new member replays those before its addition.
fn removal_in_log(local: &LocalMember) -> Option<Index> {
    local.node().filter(|node| node.is_leaving()).map(|node| node.configuration_index())
}
