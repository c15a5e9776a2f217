//! Keeps the replicated client URLs equal to those that the members are configured with.
//!
//! A member announces its URLs to the leader for as long as its own store has different ones. The
//! leader proposes what a member announces, and deletes the URLs of members that were removed. Both
//! sides compare states instead of tracking requests, so a lost, late or repeated message needs no
//! special handling.

use std::time::Duration;

use raft::node::{Incarnation, Member, Node, NodeId, RoleName};

use super::forward::message::ForwardMessage;
use super::host::{Host, SendError, current_leader};
use super::publisher::urls_of;
use super::request::{Operation, Proposal, Request, Requester, Routing, TIMEOUT_MAX};
use super::state::Service;
use super::table::Origin;
use crate::leader::maintenance::has_applied_own_term;
use crate::store::auth::Caller;
use crate::store::{Extension, FeatureLevel, MemberKey, UrlList};

impl<R: Requester> Service<R> {
    /// Sets the URLs at which this server serves HTTP clients. By default it has none.
    pub fn advertise(&mut self, urls: UrlList) {
        self.publisher.own = urls;
        self.publisher.announce_at = Duration::ZERO;
    }

    /// Called after each turn of the replica.
    pub(super) fn maintain_client_urls(&mut self, host: &mut impl Host, now: Duration) {
        if host.level() < FeatureLevel::ETCD || self.is_stopping {
            return;
        }
        if now >= self.publisher.announce_at {
            self.announce_client_urls(host, now);
        }
        if now >= self.publisher.prune_at {
            self.publisher.prune_at = now + self.options.election_timeout;
            for member in removed_members(host) {
                self.propose_client_urls(host, now, member, UrlList::default());
            }
        }
    }

    fn announce_client_urls(&mut self, host: &mut impl Host, now: Duration) {
        let (Some(node), Some(store)) = (host.node(), host.store()) else { return };
        let me = node.me();
        if self.publisher.is_published(store, me) || !node.configuration().contains(me) {
            return;
        }
        let Some(leader) = current_leader(node) else { return };
        let urls = self.publisher.own.clone();
        if leader == me {
            self.on_client_urls(host, now, me, urls);
        } else if host.send(leader, &ForwardMessage::ClientUrls(urls)) == Err(SendError::NotNow) {
            return;
        }
        self.publisher.announce_at = now + self.options.election_timeout;
    }

    /// `from` has announced its URLs.
    pub(super) fn on_client_urls(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        from: Member,
        urls: UrlList,
    ) {
        let (Some(node), Some(store)) = (host.node(), host.store()) else { return };
        // A member that lags keeps announcing URLs that the leader has applied already.
        let is_applied = has_applied_own_term(node) && urls_of(store, from) == urls.as_slice();
        if !is_applied && node.configuration().contains(from) {
            self.propose_client_urls(host, now, from, urls);
        }
    }

    fn propose_client_urls(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        member: Member,
        urls: UrlList,
    ) {
        if !self.publisher.proposing.insert(member) {
            return;
        }
        let key = MemberKey { id: member.id.to_string(), incarnation: member.incarnation.0 };
        let request = Request {
            caller: Caller::Server,
            deadline: now + TIMEOUT_MAX,
            routing: Routing::LeaderOnly,
            operation: Operation::Propose(Proposal::internal(&Extension::SetClientUrls(key, urls))),
        };
        self.admit(host, now, Origin::ClientUrls(Box::new(member)), request);
    }
}

/// On the leader, the members that still have URLs although their removal is committed.
fn removed_members(host: &impl Host) -> Vec<Member> {
    let is_settled = |node: &&Node| {
        node.role() == RoleName::Leader && node.configuration_index() <= node.commit()
    };
    let (Some(node), Some(store)) = (host.node().filter(is_settled), host.store()) else {
        return Vec::new();
    };
    let members = store.client_urls().iter().filter_map(|(key, _)| {
        Some(Member { id: NodeId::new(&key.id).ok()?, incarnation: Incarnation(key.incarnation) })
    });
    members.filter(|member| !node.configuration().contains(*member)).collect()
}
