//! The part of a server's status that is newer than `status.rs`: its version, its disk, whether it
//! refuses writes, and the settings that operators compare between servers.

use raft::node::RoleName;
use raft::replica::Replica;

use super::state::Server;
use crate::config::{Compaction, Config, Fsync};
use crate::leader::quota::StorageUsage;
use crate::wire::details::{DetailReport, WriteRefusal};

const SIZE_UNITS: [(u128, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
const TIME_UNITS_MS: [(u128, &str); 4] =
    [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];

impl Server {
    pub(super) fn detail_report(&self) -> DetailReport {
        let replica = self.replica();
        DetailReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            http_url: self.settings.client_url.clone(),
            disk_free_bytes: replica.and_then(Replica::disk_space).map(|space| space.free),
            write_refusal: self.write_refusal(),
            damaged_entries: replica.map_or(0, |replica| replica.status().damaged),
            settings: self.settings.shared.clone(),
            unconnected_voters: self.unconnected_voters(),
        }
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
    let size = |bytes: u64| exact(bytes.into(), &SIZE_UNITS, "B");
    let time = |time: std::time::Duration| exact(time.as_millis(), &TIME_UNITS_MS, "ms");
    let none = || "none".to_owned();
    let (history, command) = (config.history(), config.limits.command);
    let compaction = match history.compaction {
        Compaction::Auto => "auto",
        Compaction::Clients => "clients",
    };
    let fsync = match config.raft.fsync {
        Fsync::Always => "always",
        Fsync::UnsafeNever => "unsafe-never",
    };
    let settings = [
        ("limits.key", size(command.key_bytes_max.into())),
        ("limits.value", size(command.value_bytes_max.into())),
        ("limits.request", size(command.command_bytes_max.into())),
        ("limits.connections", config.limits.connections_max.to_string()),
        ("limits.quota", history.quota_bytes.map_or_else(none, size)),
        ("history.compaction", compaction.to_owned()),
        ("history.age", time(history.age_max)),
        ("history.size", size(history.bytes_max)),
        ("history.grace", time(history.grace)),
        ("history.revisions", history.revisions_max.map_or_else(none, |it| it.to_string())),
        ("raft.fsync", fsync.to_owned()),
    ];
    settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Uses the largest unit that divides the number. Rounding would hide differences between servers.
fn exact(number: u128, units: &[(u128, &str)], smallest: &str) -> String {
    match units.iter().find(|(unit, _)| number >= *unit && number.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{}{name}", number / unit),
        None => format!("{number}{smallest}"),
    }
}
