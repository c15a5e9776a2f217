//! The part of a server's status that is newer than `status.rs`: its version, its disk, whether it
//! refuses writes, and the settings that operators compare between servers.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft::node::{ReservedRole, RoleName};
use raft::replica::Replica;

use super::local::LocalMember;
use super::peer::Peers;
use super::purge::step_name;
use super::state::Server;
use super::warnings::disk_space::is_disk_full;
use super::warnings::quota::alarm_problem;
use crate::comparison::Comparison;
use crate::config::Config;
use crate::leader::quota::{Quota, StorageUsage};
use crate::store::{Record, Store};
use crate::wire::details::{DetailReport, ReservedMember, WriteRefusal};

impl Server {
    pub(super) fn detail_report(&self) -> DetailReport {
        let replica = self.local.replica();
        let damaged = self.local.store().map(Store::damaged_versions).unwrap_or_default();
        let damaged_keys = BTreeSet::from_iter(damaged.iter().map(Record::key));
        let purge = replica.and_then(Replica::purge_status);
        DetailReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            http_url: self.settings.client_urls.first().cloned(),
            disk_free_bytes: replica.and_then(Replica::disk_space).map(|space| space.free),
            write_refusal: match self.local.node() {
                Some(node) if node.is_forked() => Some(WriteRefusal::FORKED),
                Some(node) if node.is_quarantined() => Some(WriteRefusal::MISMATCH),
                _ => write_refusal(&self.local, self.maintenance.quota())
                    .or_else(|| alarm_problem(&self.local).map(|_| WriteRefusal::ALARM)),
            },
            damaged_entries: replica.map_or(0, |replica| replica.status().damaged),
            settings: self.settings.shared.clone(),
            unconnected_voters: unconnected_voters(&self.local, &self.peers),
            name: self.settings.attributes().name().map(str::to_owned),
            differs_from: self.local.comparison().map(Comparison::differs_from).unwrap_or_default(),
            etcd_files: etcd_files(&self.local),
            last_term: self.local.node().map(|node| node.last().term.0),
            build_commit: self.settings.build_commit.map(str::to_owned),
            level_hold: self.settings.level_hold,
            damaged_values: damaged.len() as u64,
            // The service removes those that the caller may not read.
            damaged_keys: damaged_keys.into_iter().map(Bytes::copy_from_slice).collect(),
            purge_step: purge.map(|purge| step_name(purge.step).to_owned()),
            purge_bytes_left: purge.map_or(0, |purge| purge.stale_bytes),
            latency: Some(self.latency_report()),
            sees_other_cluster: self.other_cluster().is_some(),
            reserved_members: reserved_members(&self.local),
            is_at_connection_limit: self.connection_problem().is_some(),
            skewed_clocks: self.peers.skewed_clocks().map(|id| id.to_string()).collect(),
        }
    }
}

fn reserved_members(local: &LocalMember) -> Vec<ReservedMember> {
    let reservations = local.node().into_iter().flat_map(|it| it.configuration().reservations());
    Vec::from_iter(reservations.map(|it| ReservedMember {
        number: it.id,
        address: it.address.clone(),
        is_learner: it.role == ReservedRole::Learner,
    }))
}

/// A takeover leaves etcd's files next to the state, and its log in a separate log directory if
/// there is one. A mounted `snap` keeps its files too. The report names the first that remains.
fn etcd_files(local: &LocalMember) -> Option<String> {
    local.etcd_cluster_id()?;
    let state = Some(local.settings.state.with_file_name("etcd"));
    let state = state.filter(|path| path.join("snap").is_dir());
    let mounted = Some(local.settings.state.with_file_name("snap").join("etcd"));
    let state = state.or_else(|| mounted.filter(|path| path.is_dir()));
    let log = || Some(local.settings.wal_dir()?.join("etcd")).filter(|path| path.is_dir());
    Some(std::path::absolute(state.or_else(log)?).ok()?.display().to_string())
}

fn unconnected_voters(local: &LocalMember, peers: &Peers) -> Vec<String> {
    let voters = local.node().into_iter().flat_map(|node| node.configuration().voters());
    let others = voters.map(|voter| voter.member).filter(|member| *member != local.me);
    let unconnected = others.filter(|member| !peers.is_active(*member));
    unconnected.map(|member| member.id.to_string()).collect()
}

/// Why this server refuses writes that add data. A follower with a full disk counts, because it
/// will stop replicating them. Only the leader enforces a quota.
pub(super) fn write_refusal(local: &LocalMember, quota: Option<Quota>) -> Option<WriteRefusal> {
    let node = local.node()?;
    if node.is_log_removed() {
        return Some(WriteRefusal::LOG_REMOVED);
    }
    if is_disk_full(node) {
        return Some(WriteRefusal::DISK_FULL);
    }
    let usage = StorageUsage::of(local.store()?, quota);
    (node.role() == RoleName::Leader && usage.refuses_writes).then_some(WriteRefusal::QUOTA)
}

/// The settings with which the cluster's behavior would depend on which server leads, or on which
/// server a client uses. The status report already has the timing.
pub(super) fn shared_settings(config: &Config) -> Vec<(String, String)> {
    let is_shared = |name: &str| {
        name.starts_with("limits.") || name.starts_with("history.") || name == "raft.fsync"
    };
    let settings = config.settings(None).into_iter();
    let settings = settings.filter(|setting| is_shared(&setting.name));
    settings.map(|it| (it.name, it.value.unwrap_or_else(|| "none".to_owned()))).collect()
}
