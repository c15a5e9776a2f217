//! The state with which a server publishes its attributes. `client_urls.rs` has the protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::node::Member;

use crate::store::{MemberAttributes, Store};

/// This server's part in the replication of member attributes.
#[derive(Debug, Default)]
pub(super) struct Publisher {
    /// The attributes that this server is configured with.
    pub(super) own: MemberAttributes,
    /// The earliest time at which this server checks and announces its attributes again.
    pub(super) announce_at: Duration,
    /// The earliest time at which the leader looks for removed members again.
    pub(super) prune_at: Duration,
    /// The members for which this server has a proposal in flight.
    pub(super) proposing: BTreeSet<Member>,
}

impl Publisher {
    /// Whether `store` has exactly this server's attributes.
    pub(super) fn is_published(&self, store: &Store, me: Member) -> bool {
        *attributes_of(store, me) == self.own
    }

    /// A new leader has not received the announcements that its predecessor did.
    pub(super) fn on_leadership_changed(&mut self) {
        self.announce_at = Duration::ZERO;
    }

    pub(super) fn on_proposal_ended(&mut self, member: Member) {
        self.proposing.remove(&member);
    }
}

pub(super) fn attributes_of(store: &Store, member: Member) -> &MemberAttributes {
    store.members().of(member.id.as_str(), member.incarnation.0)
}
