//! Combines each server's status with its details, for `status` and `health`.

use std::time::Duration;

use kvstore::Client;
use kvstore::client::{ClusterStatus, ServerCondition, ServerStatus};
use kvstore::diagnosis::{Finding, diagnose};
use kvstore::wire::details::{DetailReport, WriteRefusal};
use kvstore::wire::latency::LatencyReport;
use kvstore::wire::response::{ServerRole, StatusReport};

use super::each_server::ask_each;
use crate::output;

/// A line of text names this many damaged keys.
const SHOWN_KEYS_MAX: usize = 10;

/// Everything that one server has reported.
pub(super) struct ServerDetails {
    pub(super) status: ServerStatus,
    /// `Ok(None)` if the server is unreachable.
    pub(super) details: Result<Option<DetailReport>, ServerCondition>,
}

impl ServerDetails {
    /// Returns one item for each server of the status, in its order.
    pub(super) async fn request(client: &Client, status: &ClusterStatus) -> Vec<ServerDetails> {
        let request = |client: Client, it| async move { client.cluster().details_of(&it).await };
        let servers = status.servers.iter().cloned().zip(ask_each(client, status, request).await);
        servers.map(|(status, it)| Self { status, details: it.transpose() }).collect()
    }

    /// Its ID, or its address if the ID is unknown.
    pub(super) fn name(&self) -> &str {
        self.status.endpoint.id.as_ref().unwrap_or(&self.status.endpoint.address)
    }

    /// The name that etcd's API shows for it, if that differs from its ID.
    pub(super) fn full_name(&self) -> Option<&str> {
        self.details()?.name.as_deref()
    }

    pub(super) fn report(&self) -> Option<&StatusReport> {
        self.status.report.as_deref().ok()
    }

    pub(super) fn details(&self) -> Option<&DetailReport> {
        self.details.as_ref().ok()?.as_ref()
    }

    pub(super) fn latency(&self) -> Option<&LatencyReport> {
        self.details()?.latency.as_ref()
    }

    pub(super) fn is_member(&self) -> bool {
        self.report()
            .is_some_and(|it| !matches!(it.role, ServerRole::Joining | ServerRole::Removed))
    }

    /// Why it refuses writes.
    pub(super) fn write_refusal(&self) -> Option<WriteRefusal> {
        self.details()?.write_refusal.clone()
    }

    /// The settings that should be equal on all servers.
    pub(super) fn settings(&self) -> Vec<(String, String)> {
        let Some(timing) = self.report().map(|report| report.timing) else { return Vec::new() };
        let time = |ms: u32| match ms % 1000 {
            0 => format!("{}s", ms / 1000),
            _ => format!("{ms}ms"),
        };
        let election = [timing.election_min_ms, timing.election_max_ms].map(time).join("..");
        let mut settings = self.details().map(|it| it.settings.clone()).unwrap_or_default();
        settings.push(("raft.heartbeat".to_owned(), time(timing.heartbeat_ms)));
        settings.push(("raft.election".to_owned(), election));
        settings
    }

    /// Continues a sentence that starts with its name, if it has damaged values.
    pub(super) fn damage_text(&self) -> Option<String> {
        let details = self.details().filter(|details| details.damaged_values > 0)?;
        let (count, keys) = (details.damaged_values, &details.damaged_keys);
        let mut text = format!("has {count} damaged value{}", if count == 1 { "" } else { "s" });
        for (number, key) in keys.iter().take(SHOWN_KEYS_MAX).enumerate() {
            text.extend([if number == 0 { ": " } else { ", " }, &output::visible(key)]);
        }
        Some(if keys.len() > SHOWN_KEYS_MAX { text + ", and others" } else { text })
    }

    /// The same, if it is removing deleted data from its files.
    pub(super) fn purge_text(&self) -> Option<String> {
        let details = self.details()?;
        let step = match details.purge_step.as_deref()? {
            "starting" => "starting (it needs room for a log segment)".to_owned(),
            "checkpoint" => "writing a checkpoint".to_owned(),
            "value_files" => {
                format!("{} of value files left", output::size(details.purge_bytes_left))
            }
            "log" => "waiting until no follower or backup needs the old log".to_owned(),
            "damaged_values" => "waiting for the repair or compaction of damaged values".to_owned(),
            _ => "removing old files".to_owned(),
        };
        Some(format!("is purging deleted data: {step}"))
    }

    pub(super) fn uptime(&self) -> Option<Duration> {
        self.report().map(|report| Duration::from_millis(report.uptime_ms))
    }
}

/// The slow disks and links of the members. An unreachable server may be one.
pub(super) fn findings(servers: &[ServerDetails]) -> Vec<Finding> {
    let members = servers.iter().filter(|it| it.is_member() || it.report().is_none());
    diagnose(&Vec::from_iter(members.map(|it| (it.name(), it.latency()))))
}

/// The reason as it appears in text, such as `disk full`.
pub(super) fn refusal_text(refusal: &WriteRefusal) -> String {
    refusal.name().replace('_', " ")
}

/// A setting that is not equal on all servers that report it.
pub(super) struct Difference<'a> {
    pub(super) key: String,
    /// Each value, with the servers that have it.
    pub(super) values: Vec<(String, Vec<&'a str>)>,
}

pub(super) fn differences(servers: &[ServerDetails]) -> Vec<Difference<'_>> {
    let mut all: Vec<Difference<'_>> = Vec::new();
    for server in servers {
        for (key, value) in server.settings() {
            let Some(setting) = all.iter_mut().find(|it| it.key == key) else {
                all.push(Difference { key, values: vec![(value, vec![server.name()])] });
                continue;
            };
            match setting.values.iter_mut().find(|(other, _)| *other == value) {
                Some((_, names)) => names.push(server.name()),
                None => setting.values.push((value, vec![server.name()])),
            }
        }
    }
    all.retain(|setting| setting.values.len() > 1);
    all
}
