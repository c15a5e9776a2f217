//! Keeps the pool in step with the cluster's member list, so that a running client follows servers
//! that are moved, added, replaced or removed.
//!
//! A background task requests the status of one server at a fixed interval. Servers of every
//! release respond to that request from their own state, without a message to their peers.
//!
//! Polling needs no state on the server, and a client must poll anyway to notice that its server is
//! partitioned. Configured addresses are always kept, because the advertised ones may be
//! unreachable for this client.

use super::addresses::{Addresses, Occupant};
use super::paths::leave_relays;
use super::{ConnectionState, Server, ServerIndex, ServerPool, State, current_runtime};
use crate::client::diagnose::{self, STATUS_TIMEOUT};
use crate::client::endpoint::Endpoint;
use crate::wire::response::{Member, MemberKind, ServerRole, StatusReport};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The pause between two refreshes. It leaves time to skip one unresponsive server and still learn
/// of a change within 5 seconds.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

/// How often a client that uses a relay tries to connect directly.
const DIRECT_INTERVAL: Duration = Duration::from_secs(10);

/// How recent a member list is: the commit index, then the last index, of the server that sent it.
/// A server's list includes every change up to its commit index.
pub(super) type ListVersion = (u64, u64);

impl State {
    /// Starts the refresh task of the current runtime, unless it is running.
    pub(super) fn start_refreshing(&mut self, pool: &Arc<ServerPool>) {
        self.refreshers.retain(|_, task| !task.is_finished());
        self.refreshers.entry(current_runtime()).or_insert_with(|| {
            let pool = Arc::downgrade(pool);
            let refreshing = async move {
                tokio::join!(
                    every(REFRESH_INTERVAL, || refresh_members(&pool)),
                    every(DIRECT_INTERVAL, || leave_relays(&pool))
                );
            };
            tokio::spawn(refreshing).abort_handle()
        });
    }

    /// The order in which a refresh tries the servers. It avoids opening a connection.
    fn refresh_order(&self) -> Vec<ServerIndex> {
        let runtime = current_runtime();
        let mut servers: Vec<_> = self.servers.iter().collect();
        servers.sort_by_cached_key(|(index, server)| {
            let is_connected = server.connection_of(runtime).is_some_and(ConnectionState::is_open);
            (!is_connected, self.list_source != Some(**index), !server.addresses.is_listed())
        });
        servers.into_iter().map(|(index, _)| *index).collect()
    }

    /// Replaces the learned addresses with those in a report of this cluster. Returns false, and
    /// changes nothing, if the report has no member list or an older one.
    fn adopt(&mut self, report: &StatusReport) -> bool {
        // Any process can request to join, so such a request is not a source of addresses.
        let members = report.members.iter().filter(|it| it.kind != MemberKind::Joining);
        let ids: BTreeSet<&String> = members.clone().map(|member| &member.id).collect();
        let version = (report.commit, report.last);
        if ids.is_empty() || version < self.list_version {
            return false;
        }
        self.list_version = version;
        let listed: BTreeSet<_> = ids.iter().filter_map(|id| self.find_by_id(id)).collect();
        let unlisted = self.servers.keys().filter(|index| !listed.contains(index));
        for index in unlisted.copied().collect::<Vec<_>>() {
            self.retire(index);
        }
        for id in ids {
            self.list(id, &members.clone().filter(|member| member.id == *id).collect::<Vec<_>>());
        }
        true
    }

    /// Removes a learned server that is not a member. A configured one keeps its endpoint.
    fn retire(&mut self, index: ServerIndex) {
        let Some(server) = self.servers.get_mut(&index) else { return };
        if server.keep_until.is_some_and(|until| until > Instant::now()) {
            return;
        }
        if !server.addresses.is_configured() {
            self.remove(index);
        } else if !server.connections.values().any(ConnectionState::is_open) {
            server.addresses.reset();
        }
    }

    /// Records the addresses of the members with one ID.
    fn list(&mut self, id: &str, members: &[&Member]) {
        let addresses: Vec<String> = members.iter().map(|it| it.address.clone()).collect();
        let index = self.find_by_id(id).or_else(|| {
            let is_unidentified = |address: &String| {
                let mut known = self.servers.values().map(Server::endpoint);
                known.any(|it| it.id.is_none() && it.address == *address)
            };
            let address = addresses.iter().find(|address| !is_unidentified(address))?.clone();
            self.add(Addresses::learned(Endpoint { id: Some(id.to_owned()), address }))
        });
        let Some(server) = index.and_then(|index| self.servers.get_mut(&index)) else { return };
        let is_replaced = |state: &ConnectionState| match state {
            ConnectionState::Live(connection) if connection.is_open() => {
                members.iter().all(|it| it.incarnation != connection.welcome.incarnation)
            }
            _ => false,
        };
        let occupant = match server.connections.values().any(is_replaced) {
            true => Occupant::NotMember,
            false => Occupant::MemberOrUnknown,
        };
        if server.addresses.list(addresses, occupant) {
            server.disconnect();
        }
    }
}

impl ServerPool {
    /// Whether a report comes from the cluster that this client uses.
    pub(in crate::client) fn is_own_cluster(&self, report: &StatusReport) -> bool {
        report.cluster_id.is_none_or(|id| *self.state().cluster_id.get_or_insert(id) == id)
    }

    /// Learns from the status of one server. Returns whether its member list is up to date.
    fn learn_from(&self, index: ServerIndex, report: &StatusReport) -> bool {
        if !self.is_own_cluster(report) {
            // The server has joined another cluster since the handshake. The next one rejects it.
            if let Some(server) = self.state().servers.get_mut(&index) {
                server.disconnect();
            }
            return false;
        }
        let mut state = self.state();
        let is_current = report.cluster_id.is_some() && state.adopt(report) && has_leader(report);
        if is_current {
            state.list_source = Some(index);
        }
        drop(state);
        self.changed.notify_waiters();
        is_current
    }
}

async fn every<Work: Future<Output = ()>>(pause: Duration, work: impl Fn() -> Work) {
    loop {
        tokio::time::sleep(pause).await;
        work().await;
    }
}

/// Requests the member list from one server after another, until one of them is up to date. The
/// reference is weak so that a refresh does not keep the connections of a dropped client open.
pub(in crate::client) async fn refresh_members(pool: &Weak<ServerPool>) {
    let order = pool.upgrade().map(|pool| pool.state().refresh_order());
    for index in order.unwrap_or_default() {
        let Some(pool) = pool.upgrade() else { return };
        let report = diagnose::status(&pool, index, STATUS_TIMEOUT.into()).await;
        if report.is_ok_and(|report| pool.learn_from(index, &report)) {
            return;
        }
    }
}

/// Whether a server leads, or hears from a leader. A partitioned or removed server does not learn
/// of later membership changes.
fn has_leader(report: &StatusReport) -> bool {
    let is_heard_leader = |member: &Member| {
        report.leader.as_ref().is_some_and(|leader| leader.id == member.id)
            && member.heard_ms_ago.is_some_and(|ago| ago <= report.timing.election_max_ms.into())
    };
    match report.role {
        ServerRole::Leader => true,
        ServerRole::Follower | ServerRole::Learner => report.members.iter().any(is_heard_leader),
        _ => false,
    }
}
