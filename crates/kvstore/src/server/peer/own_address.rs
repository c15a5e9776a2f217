//! Follows an update of this member's address, which an operator has made through etcd's API.
//!
//! The address in the server's settings is outdated from then on. If the server compared the log
//! with that address, it would conclude that it has moved, and would undo the update.

use crate::server::error::Failures;
use crate::server::events::event_log::EventLog;
use crate::server::local::LocalMember;

/// What a server remembers of its own address.
#[derive(Debug, Default)]
pub(crate) struct OwnAddress {
    /// Where the log listed this member when the server last looked.
    listed: Option<String>,
}

impl OwnAddress {
    /// Takes the address from the log that was just loaded, if the settings are still outdated.
    pub(in crate::server) fn load(local: &mut LocalMember, failures: &Failures) -> OwnAddress {
        let listed = listed_address(local);
        let stale = local.data_dir().and_then(|it| it.stale_address());
        let is_stale = stale.as_ref() == Some(&local.settings.initial_address);
        if let Some(listed) = listed.as_ref().filter(|_| is_stale) {
            local.address.clone_from(listed);
        }
        note_stale_address(local, failures);
        OwnAddress { listed }
    }

    /// Call this when the members have changed. Only an update changes the address of a member
    /// without giving it a new incarnation.
    pub(in crate::server) fn follow(
        &mut self,
        local: &mut LocalMember,
        events: &EventLog,
        failures: &Failures,
    ) {
        let listed = listed_address(local);
        let before = std::mem::replace(&mut self.listed, listed.clone());
        if let (Some(before), Some(to)) = (before, listed)
            && before != to
            && to != local.address
        {
            let from = std::mem::replace(&mut local.address, to.clone());
            note_stale_address(local, failures);
            let text = format!(
                "an operator has changed the address of this server from {from} to {to}; the \
                 other servers must be able to reach it there"
            );
            events.warn("address-updated", text);
        }
    }
}

fn listed_address(local: &LocalMember) -> Option<String> {
    local.members()?.address_of_member(local.me).map(str::to_owned)
}

fn note_stale_address(local: &LocalMember, failures: &Failures) {
    let stale = Some(&*local.settings.initial_address).filter(|it| *it != local.address);
    if let Some(Err(error)) = local.data_dir().map(|it| it.note_stale_address(stale)) {
        failures.report(error.into());
    }
}
