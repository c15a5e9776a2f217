//! The cluster as one server sees it: its members with their attributes, its leader, and the
//! progress of that server.

use std::time::Duration;

use raft::node::Index;

use super::error::ServiceError;
use super::host::{Host, current_leader};
use super::publisher::attributes_of;
use super::refusal;
use super::request::Requester;
use super::response::{ClusterReport, MemberReport};
use super::state::Service;
use crate::etcd_members::member_number;
use crate::leader::quota::StorageUsage;
use crate::store::MemberAttributes;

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
            let attributes =
                if member == me { &self.publisher.own } else { attributes_of(store, member) };
            // kubeadm finds a new member by its peer URL, also before that member has published it.
            let is_unpublished = *attributes == MemberAttributes::default();
            let scheme_of = if is_unpublished { &self.publisher.own } else { attributes };
            MemberReport {
                member,
                number: member_number(configuration, member),
                address: address.to_owned(),
                is_learner: !configuration.is_voter(member),
                name: attributes.name().unwrap_or(member.id.as_str()).to_owned(),
                peer_has_tls: scheme_of.peer_has_tls(),
                client_urls: attributes.client_urls().to_vec(),
            }
        });
        let number = |member| member_number(node.configuration(), member);
        Ok(ClusterReport {
            me,
            leader: current_leader(node),
            leader_number: current_leader(node).map_or(0, number),
            members: members.collect(),
            configuration: configuration.clone(),
            term: node.term(),
            commit: node.commit(),
            applied,
            revision: store.revision(),
            level: store.level(),
            storage: StorageUsage::of(store, host.quota()),
            raised_alarms: store.alarms().clone(),
            no_space: self.alarm.leader_without_space(host, now).map(number),
            is_published: self.publisher.is_published(store, me),
        })
    }
}
