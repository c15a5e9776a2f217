//! The cluster as one server sees it: its members with their client URLs, its leader, and the
//! progress of that server.

use std::time::Duration;

use raft::node::{Index, Member, Term};

use super::client_urls::urls_of;
use super::error::ServiceError;
use super::forward::current_leader;
use super::host::Host;
use super::refusal;
use super::request::Requester;
use super::state::Service;
use crate::leader::quota::StorageUsage;
use crate::store::{FeatureLevel, Revision};

/// What a server knows of its cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterReport {
    /// This server.
    pub me: Member,
    /// The leader, if this server knows one.
    pub leader: Option<Member>,
    /// The members as of the last applied entry.
    pub members: Vec<MemberReport>,
    /// The Raft term of this server.
    pub term: Term,
    /// The last index that this server knows to be committed.
    pub commit: Index,
    /// The last index that this server has applied.
    pub applied: Index,
    /// The revision of this server's store.
    pub revision: Revision,
    /// The feature level as of the last applied entry.
    pub level: FeatureLevel,
    /// How full this server's store is.
    pub storage: StorageUsage,
    /// The leader, while it refuses writes because its disk is full or the quota is reached.
    pub no_space: Option<Member>,
    /// Whether this server has applied the entry that publishes its client URLs. From then on,
    /// every linearizable report of any member includes them.
    pub is_published: bool,
}

/// One member in a [`ClusterReport`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberReport {
    /// Its id and incarnation.
    pub member: Member,
    /// The address at which its peers reach it.
    pub address: String,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Its published URLs. A server reports its own even before they are published.
    pub client_urls: Vec<String>,
}

impl<R: Requester> Service<R> {
    pub(super) fn cluster_report(
        &self,
        host: &impl Host,
        now: Duration,
    ) -> Result<ClusterReport, ServiceError> {
        self.check_serving(host)?;
        let node = host.node().ok_or_else(|| refusal::no_leader(host))?;
        let store = host.store().ok_or_else(|| refusal::state_missing(host))?;
        let (me, applied) = (node.me(), Index(store.applied()));
        // A later configuration may be uncommitted, and may yet be replaced.
        let point = node.point_at(applied);
        let configuration = point.as_ref().map_or(node.configuration(), |it| &it.configuration);
        let members = configuration.addresses().map(|(member, address)| {
            let urls = if member == me { self.publisher.own() } else { urls_of(store, member) };
            MemberReport {
                member,
                address: address.to_owned(),
                is_learner: !configuration.is_voter(member),
                client_urls: urls.to_vec(),
            }
        });
        Ok(ClusterReport {
            me,
            leader: current_leader(node),
            members: members.collect(),
            term: node.term(),
            commit: node.commit(),
            applied,
            revision: store.revision(),
            level: store.level(),
            storage: StorageUsage::of(store, host.quota()),
            no_space: self.leader_without_space(host, now),
            is_published: self.publisher.is_published(store, me),
        })
    }
}
