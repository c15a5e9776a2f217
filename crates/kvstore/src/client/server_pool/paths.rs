//! Chooses a server by the way in which its connection leads to it.

use super::{ConnectionState, ServerIndex, ServerPool, State, current_runtime};

impl State {
    /// The address of a server that can relay a connection to `target`, preferably a connected one.
    pub(super) fn relay_to(&self, target: ServerIndex) -> Option<String> {
        let others = self.servers.iter().filter(|(index, _)| **index != target).map(|(_, it)| it);
        let relays = others.filter(|server| server.relays_at.is_some());
        let relay = relays.max_by_key(|it| it.connections.values().any(ConnectionState::is_open));
        relay?.relays_at.clone()
    }
}

impl ServerPool {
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
