//! Keeps the replicated attributes of the members (name, peer scheme and client URLs) equal to
//! those that the members are configured with.
//!
//! A member announces its attributes to the leader for as long as its own store has different ones.
//! The leader proposes what a member announces, and deletes the attributes of members that were
//! removed. Both sides compare states instead of tracking requests, so a lost, late or repeated
//! message needs no special handling.

use std::time::Duration;

use raft::node::{Incarnation, Member, Node, NodeId, RoleName};

use super::forward::message::ForwardMessage;
use super::host::{Host, current_leader};
use super::proposal::Proposal;
use super::publisher::attributes_of;
use super::request::{Operation, Request, Requester, Routing, TIMEOUT_MAX};
use super::state::Service;
use super::table::Origin;
use crate::leader::maintenance::has_applied_own_term;
use crate::store::auth::Caller;
use crate::store::{Extension, FeatureLevel, MemberAttributes, MemberKey};

impl<R: Requester> Service<R> {
    /// Sets the attributes that this server publishes. By default it has none.
    pub fn advertise(&mut self, attributes: MemberAttributes) {
        self.publisher.own = attributes;
        self.publisher.announce_at = Duration::ZERO;
    }

    /// Called after each turn of the replica.
    pub(super) fn maintain_client_urls(&mut self, host: &mut impl Host, now: Duration) {
        if host.level() < FeatureLevel::ETCD || self.is_stopping {
            return;
        }
        if now >= self.publisher.announce_at {
            self.announce_attributes(host, now);
        }
        if now >= self.publisher.prune_at {
            self.publisher.prune_at = now + self.options.election_timeout;
            for member in removed_members(host) {
                self.propose_attributes(host, now, member, MemberAttributes::NONE);
            }
        }
    }

    fn announce_attributes(&mut self, host: &mut impl Host, now: Duration) {
        let (Some(node), Some(store)) = (host.node(), host.store()) else { return };
        let me = node.me();
        if self.publisher.is_published(store, me) {
            // Comparing the attributes in every turn would add to the cost of each request.
            self.publisher.announce_at = now + self.options.election_timeout;
            return;
        }
        if !node.configuration().contains(me) {
            return;
        }
        let Some(leader) = current_leader(node) else { return };
        let attributes = self.publisher.own.clone();
        if leader == me {
            self.on_attributes(host, now, me, attributes);
        } else if host.send(leader, &announcement(attributes)).is_err() {
            return;
        }
        self.publisher.announce_at = now + self.options.election_timeout;
    }

    /// `from` has announced its attributes.
    pub(super) fn on_attributes(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        from: Member,
        attributes: MemberAttributes,
    ) {
        let (Some(node), Some(store)) = (host.node(), host.store()) else { return };
        // A member that lags keeps announcing attributes that the leader has applied already.
        let is_applied = has_applied_own_term(node) && *attributes_of(store, from) == attributes;
        if !is_applied && node.configuration().contains(from) {
            self.propose_attributes(host, now, from, attributes);
        }
    }

    fn propose_attributes(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        member: Member,
        attributes: MemberAttributes,
    ) {
        if !self.publisher.proposing.insert(member) {
            return;
        }
        let key = MemberKey { id: member.id.to_string(), incarnation: member.incarnation.0 };
        let command = Extension::set_attributes(key, attributes);
        let request = Request {
            connection: 0,
            caller: Caller::Server,
            deadline: now + TIMEOUT_MAX,
            routing: Routing::LeaderOnly,
            operation: Operation::Propose(Proposal::internal(&command)),
        };
        let key = self.table.insert(Origin::ClientUrls(Box::new(member)), request, now);
        self.start(host, now, key);
    }
}

fn announcement(attributes: MemberAttributes) -> ForwardMessage {
    match attributes.short_form() {
        Some(urls) => ForwardMessage::ClientUrls(urls.clone()),
        None => ForwardMessage::Attributes(attributes),
    }
}

/// On the leader, the members that still have attributes although their removal is committed.
fn removed_members(host: &impl Host) -> Vec<Member> {
    let is_settled = |node: &&Node| {
        node.role() == RoleName::Leader && node.configuration_index() <= node.commit()
    };
    let (Some(node), Some(store)) = (host.node().filter(is_settled), host.store()) else {
        return Vec::new();
    };
    let members = store.members().iter().filter_map(|(key, _)| {
        Some(Member { id: NodeId::new(&key.id).ok()?, incarnation: Incarnation(key.incarnation) })
    });
    members.filter(|member| !node.configuration().contains(*member)).collect()
}
