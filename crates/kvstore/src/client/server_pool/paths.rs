//! Chooses a server by the way in which its connection leads to it.

use std::cmp::Reverse;
use std::sync::Weak;

use super::{
    CONNECT_TIMEOUT, ConnectionState, RuntimeId, Server, ServerIndex, ServerPool, State,
    current_runtime,
};
use crate::client::connect::{Expected, Handshaken, connect};
use crate::client::connection_task;

impl State {
    /// The address of a server that can relay a connection to `target`. A connected one with room
    /// comes first. It may not reach the target either, so each failure selects the next one.
    pub(super) fn relay_to(&self, target: ServerIndex) -> Option<String> {
        let others = self.servers.iter().filter(|(index, _)| **index != target).map(|(_, it)| it);
        let mut relays = Vec::from_iter(others.filter(|server| server.relays_at.is_some()));
        relays.sort_by_key(|it| Reverse(it.connections.values().any(ConnectionState::has_room)));
        let turn = (self.servers.get(&target)?.failures as usize).checked_rem(relays.len())?;
        relays.get(turn)?.relays_at.clone()
    }
}

impl Server {
    /// Starts to use a connection. An earlier one closes when its requests have completed.
    pub(super) fn set_connected(&mut self, runtime: RuntimeId, link: Handshaken) {
        self.failures = 0;
        self.relays_at.clone_from(&link.path.relays_at);
        let live = ConnectionState::Live(connection_task::start(link));
        if let ConnectionState::Live(earlier) = std::mem::replace(self.connection_in(runtime), live)
        {
            earlier.hang_up();
        }
    }
}

impl ConnectionState {
    fn has_room(&self) -> bool {
        matches!(self, ConnectionState::Live(it) if it.is_open() && !it.path.is_full)
    }

    fn is_relayed(&self) -> bool {
        matches!(self, ConnectionState::Live(it) if it.is_open() && it.path.is_relayed)
    }
}

/// Replaces the relayed connections whose servers can be reached directly again. The reference is
/// weak so that an attempt does not keep the connections of a dropped client open.
pub(super) async fn leave_relays(pool: &Weak<ServerPool>) {
    let relayed = pool.upgrade().map(|pool| pool.relayed_servers());
    for index in relayed.unwrap_or_default() {
        let Some((endpoint, expected)) = pool.upgrade().and_then(|it| it.target(index)) else {
            continue;
        };
        let direct = Expected { relay: None, ..expected };
        if let Ok(link) = connect(&endpoint.address, &direct, CONNECT_TIMEOUT).await
            && !link.path.is_full
            && let Some(pool) = pool.upgrade()
            && let Some(server) = pool.state().servers.get_mut(&index)
            && server.connection_in(current_runtime()).is_relayed()
        {
            report!(INFO, server = %link.welcome.node, "connected directly");
            server.set_connected(current_runtime(), link);
        }
    }
}

impl ServerPool {
    fn relayed_servers(&self) -> Vec<ServerIndex> {
        let state = self.state();
        let relayed = state.servers.iter().filter(|(_, server)| {
            server.connection_of(current_runtime()).is_some_and(ConnectionState::is_relayed)
        });
        relayed.map(|(index, _)| *index).collect()
    }

    /// Makes a server whose connection may carry a password the first choice. Returns false if
    /// there is none.
    pub(in crate::client) fn prefer_private_connection(&self) -> bool {
        let mut state = self.state();
        let private = state.servers.iter().find(|(_, server)| {
            matches!(
                server.connection_of(current_runtime()),
                Some(ConnectionState::Live(it)) if it.path.may_carry_passwords
            )
        });
        let index = private.map(|(index, _)| *index);
        index.map(|index| state.preferred = index).is_some()
    }
}
