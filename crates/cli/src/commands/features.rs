//! The part of `status` about the feature level and the history.

use kvstore::Client;
use kvstore::client::ClusterStatus;
use kvstore::store::FeatureLevel;
use kvstore::wire::query::FeatureReport;
use kvstore::wire::response::MemberKind;
use serde_json::{Value, json};

use super::details::ServerDetails;
use super::each_server::ask_each;
use crate::args::variables::LEVEL_HOLD;
use crate::output;

/// What the servers say about feature levels.
pub(super) struct Features {
    /// One for each server of the status, in its order.
    pub(super) servers: Vec<Option<FeatureReport>>,
    /// That of the server which has applied most; `None` if no server has a cluster.
    latest: Option<FeatureReport>,
    /// The members that keep the level from rising, each with the reason.
    held_back_by: Vec<(String, &'static str)>,
    /// The members that an operator has told to hold the level, each with that level.
    holds: Vec<(String, FeatureLevel)>,
}

impl Features {
    pub(super) async fn ask(client: &Client, status: &ClusterStatus) -> Vec<Option<FeatureReport>> {
        let request = |client: Client, it| async move { client.cluster().features_of(&it).await };
        let servers = ask_each(client, status, request).await;
        servers.into_iter().map(|it| it?.ok()).collect()
    }

    pub(super) fn new(
        status: &ClusterStatus,
        servers: Vec<Option<FeatureReport>>,
        details: &[ServerDetails],
    ) -> Features {
        let hold_of = |it: &ServerDetails| Some((it.name().to_owned(), it.details()?.level_hold?));
        let holds = Vec::from_iter(details.iter().filter(|it| it.is_member()).filter_map(hold_of));
        let is_holding =
            |id: &str| holds.iter().any(|it| it.0 == id && it.1 < FeatureLevel::SUPPORTED);
        let answers = status.servers.iter().zip(&servers);
        let answers = answers.filter_map(|(server, it)| server.report.as_deref().ok().zip(*it));
        let founded = answers.clone().filter(|(report, _)| report.cluster_id.is_some());
        let latest = founded.max_by_key(|(report, features)| (features.level, report.applied));
        let below = latest.filter(|(_, features)| features.level < FeatureLevel::SUPPORTED);
        let members = below.into_iter().flat_map(|(report, _)| &report.members);
        let members = members.filter(|member| member.kind != MemberKind::Joining);
        let held_back_by = members.filter_map(|member| {
            let reason = match answers.clone().find(|(report, _)| report.node == member.id) {
                Some(_) if is_holding(&member.id) => "hold",
                Some((_, features)) if features.supported >= FeatureLevel::SUPPORTED => {
                    return None;
                }
                Some(_) => "older kvctl",
                None => "no answer",
            };
            Some((member.id.clone(), reason))
        });
        let held_back_by = held_back_by.collect();
        Features { held_back_by, holds, latest: latest.map(|it| it.1), servers }
    }

    /// The lines below the table.
    pub(super) fn lines(&self) -> Vec<String> {
        let Some(FeatureReport { level, compacted, history_changes, history_bytes, .. }) =
            self.latest
        else {
            return Vec::new();
        };
        let next = FeatureLevel::SUPPORTED;
        let holders = self.held_back_by.iter().map(|(id, reason)| format!("{id} ({reason})"));
        let holders = holders.collect::<Vec<_>>().join(", ");
        let mut lines = vec![match holders.is_empty() {
            _ if level >= next => {
                format!("feature level {level}: servers cannot be downgraded below this level")
            }
            true => format!("feature level {level}: the leader will raise it to {next}"),
            false => format!("feature level {level}: held back by {holders}"),
        }];
        lines.extend(self.holds.iter().map(|(id, hold)| match *hold < level {
            true => {
                format!("{id} holds the feature level at {level}, which is already above {hold}")
            }
            false => format!("{id} holds the feature level at {hold}"),
        }));
        if !self.holds.is_empty() {
            lines.push(format!("to release a hold, restart its server without {LEVEL_HOLD}"));
        }
        if level < next {
            lines.push(format!(
                "after the level is raised to {next}, downgrades are impossible: kvctl help upgrade"
            ));
        }
        lines.extend(compacted.map(|oldest| {
            let size = output::size(history_bytes);
            format!("history {size}   changes {history_changes}   oldest revision {oldest}")
        }));
        lines
    }

    pub(super) fn level(&self) -> Option<u16> {
        self.latest.map(|latest| latest.level.0)
    }

    pub(super) fn held_back_by(&self) -> Vec<&str> {
        self.held_back_by.iter().map(|(id, _)| id.as_str()).collect()
    }

    pub(super) fn held_by(&self) -> Vec<&str> {
        self.holds.iter().map(|(id, _)| id.as_str()).collect()
    }

    pub(super) fn history_json(&self) -> Option<Value> {
        let latest = self.latest?;
        Some(json!({
            "oldest_revision": latest.compacted?.0,
            "changes": latest.history_changes,
            "bytes": latest.history_bytes,
        }))
    }
}
