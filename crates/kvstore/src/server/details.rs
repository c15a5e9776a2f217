//! The part of a server's status that is newer than `status.rs`: its version, its disk, whether it
//! refuses writes, and the settings that operators compare between servers.

use raft::node::RoleName;
use raft::replica::Replica;

use super::options::Settings;
use super::state::Server;
use crate::config::{Config, FullConfig};
use crate::leader::quota::StorageUsage;
use crate::store::{MemberAttributes, UrlList};
use crate::wire::details::{DetailReport, WriteRefusal};

impl Server {
    pub(super) fn detail_report(&self) -> DetailReport {
        let replica = self.replica();
        DetailReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            http_url: self.settings.client_urls.first().cloned(),
            disk_free_bytes: replica.and_then(Replica::disk_space).map(|space| space.free),
            write_refusal: self.write_refusal(),
            damaged_entries: replica.map_or(0, |replica| replica.status().damaged),
            settings: self.settings.shared.clone(),
            unconnected_voters: self.unconnected_voters(),
            name: self.attributes().name().map(str::to_owned),
            etcd_files: self.etcd_files(),
        }
    }

    /// A takeover leaves etcd's files next to the state.
    fn etcd_files(&self) -> Option<String> {
        self.etcd_cluster_id()?;
        let path = std::path::absolute(self.settings.state.with_file_name("etcd")).ok()?;
        path.join("snap").is_dir().then(|| path.display().to_string())
    }

    /// The attributes that this server publishes. The configuration limits their sizes.
    pub(super) fn attributes(&self) -> MemberAttributes {
        let Settings { id, name, peer_has_tls, client_urls, .. } = &self.settings;
        UrlList::new(client_urls.clone())
            .and_then(|urls| MemberAttributes::new(id.as_str(), name, *peer_has_tls, urls))
            .unwrap_or_default()
    }

    fn unconnected_voters(&self) -> Vec<String> {
        let voters = self.node().into_iter().flat_map(|node| node.configuration().voters());
        let others = voters.map(|voter| voter.member).filter(|member| *member != self.me);
        let unconnected = others.filter(|member| !self.peers.is_connected_to(*member));
        unconnected.map(|member| member.id.to_string()).collect()
    }

    /// Why this server refuses writes that add data. A follower with a full disk counts, because it
    /// will stop replicating them. Only the leader enforces a quota.
    pub(crate) fn write_refusal(&self) -> Option<WriteRefusal> {
        let node = self.node()?;
        if node.lacks_space() || node.is_nearly_full() && node.free_bytes() == 0 {
            return Some(WriteRefusal::DISK_FULL);
        }
        let usage = StorageUsage::of(self.store()?, self.maintenance.quota());
        (node.role() == RoleName::Leader && usage.refuses_writes).then_some(WriteRefusal::QUOTA)
    }
}

/// The settings with which the cluster's behavior would depend on which server leads, or on which
/// server a client uses. The status report already has the timing.
pub(super) fn shared_settings(config: &Config) -> Vec<(String, String)> {
    let is_shared = |name: &str| {
        name.starts_with("limits.") || name.starts_with("history.") || name == "raft.fsync"
    };
    let settings = FullConfig::from(config.clone()).settings(None).into_iter();
    let settings = settings.filter(|setting| is_shared(&setting.name));
    settings.map(|it| (it.name, it.value.unwrap_or_else(|| "none".to_owned()))).collect()
}
