//! Follows an update of this member's address, which an operator has made through etcd's API.
//!
//! The address in the server's settings is outdated from then on. If the server compared the log
//! with that address, it would conclude that it has moved, and would undo the update.

use crate::server::state::Server;

/// What a server remembers of its own address.
#[derive(Debug, Default)]
pub(super) struct OwnAddress {
    /// The address that the server was started with.
    configured: String,
    /// Where the log listed this member when the server last looked.
    listed: Option<String>,
}

impl Server {
    /// Takes the address from the log that was just loaded, if the settings are still outdated.
    pub(in crate::server) fn load_own_address(&mut self) {
        let (configured, listed) = (self.settings.address.clone(), self.listed_address());
        let is_stale =
            self.data_dir().and_then(|it| it.stale_address()) == Some(configured.clone());
        if let Some(listed) = listed.as_ref().filter(|_| is_stale) {
            self.settings.address.clone_from(listed);
        }
        self.peers.own_address = OwnAddress { configured, listed };
        self.note_own_address();
    }

    /// Call this when the members have changed. Only an update changes the address of a member
    /// without giving it a new incarnation.
    pub(in crate::server) fn follow_own_address(&mut self) {
        let listed = self.listed_address();
        let before = std::mem::replace(&mut self.peers.own_address.listed, listed.clone());
        if let (Some(before), Some(to)) = (before, listed)
            && before != to
            && to != self.settings.address
        {
            let from = std::mem::replace(&mut self.settings.address, to.clone());
            self.note_own_address();
            let text = format!(
                "an operator has changed the address of this server from {from} to {to}; the \
                 other servers must be able to reach it there"
            );
            self.warn("address-updated", text);
        }
    }

    fn listed_address(&self) -> Option<String> {
        self.members()?.address_of_member(self.me).map(str::to_owned)
    }

    fn note_own_address(&self) {
        let configured = self.peers.own_address.configured.as_str();
        let stale = Some(configured).filter(|it| *it != self.settings.address);
        if let Some(Err(error)) = self.data_dir().map(|it| it.note_stale_address(stale)) {
            self.failures.report(error.into());
        }
    }
}
