//! The servers that ask to be added to this one's cluster.

use std::collections::BTreeMap;
use std::rc::Rc;

use raft::bootstrap::BootstrapStatus;
use raft::node::{Member, Node, NodeId};
use tokio::time::Instant;

use super::open_connection::OpenConnection;
use crate::store::FeatureLevel;

/// Servers that ask to be added, as many as are remembered.
pub(super) const JOIN_REQUESTS_MAX: usize = 64;

/// Servers that have announced themselves, and wait until an operator adds them. Each is remembered
/// for as long as it keeps its connection.
#[derive(Debug, Default)]
pub(super) struct JoinRequests {
    waiting: BTreeMap<NodeId, JoinRequest>,
}

/// A server that asks to be added.
#[derive(Clone, Debug)]
pub(crate) struct JoinRequest {
    pub(crate) member: Member,
    /// Where others reach it.
    pub(crate) address: String,
    pub(super) connection: Rc<OpenConnection>,
    /// When it first asked.
    pub(super) since: Instant,
}

impl JoinRequest {
    /// The highest feature level that the server may have.
    pub(crate) fn level(&self) -> FeatureLevel {
        self.connection.session.level
    }
}

impl JoinRequests {
    /// The request of the server of this id.
    pub(super) fn find(&self, id: NodeId) -> Option<&JoinRequest> {
        self.waiting.get(&id)
    }

    /// All of them, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = &JoinRequest> {
        self.waiting.values()
    }

    /// Remembers a server if it says that it asks to be added.
    pub(super) fn record(&mut self, connection: &Rc<OpenConnection>, status: &BootstrapStatus) {
        let BootstrapStatus::Joining { address } = status else { return };
        let member = connection.session.member;
        if self.waiting.len() < JOIN_REQUESTS_MAX || self.waiting.contains_key(&member.id) {
            let (address, connection) = (address.clone(), Rc::clone(connection));
            let earlier = self.find(member.id).filter(|it| it.member == member);
            let since = earlier.map_or_else(Instant::now, |it| it.since);
            self.waiting.insert(member.id, JoinRequest { member, address, connection, since });
        }
    }

    /// The connection over which a server asked has ended.
    pub(super) fn remove(&mut self, connection: &Rc<OpenConnection>) {
        let id = connection.session.member.id;
        if self.waiting.get(&id).is_some_and(|it| Rc::ptr_eq(&it.connection, connection)) {
            self.waiting.remove(&id);
        }
    }

    /// Tells every one of these servers what this one says of itself.
    pub(super) fn answer_all(&self, status: &BootstrapStatus) {
        self.waiting.values().for_each(|request| request.connection.send_bootstrap_status(status));
    }

    /// Forgets those that have been added.
    pub(super) fn remove_members(&mut self, node: &Node) {
        self.waiting.retain(|_, request| !node.has_admitted(request.member));
    }
}
