//! The log of a server that was started with etcd's flags. Log collectors read etcd's fields, and
//! startup scripts such as Bitnami's `libetcd.sh` wait for some of etcd's messages.

use raft::node::NodeId;

use super::description::EVENT_NAMES;
use super::format::{escape_controls, json_string};
use crate::event::record::{Level, Record};

/// Scripts conclude from this message that the server is still a member, so the peer must list it.
///
/// Event `peer-connected`: A peer that lists this server as a member has connected. Only `kvctl
/// etcd` logs it.
pub(in crate::server) fn peer_connected(peer: NodeId) -> Record {
    let message = "established TCP streaming connection with remote peer";
    Record::new(Level::Info, "peer-connected", message).field("peer", peer).group(peer.as_str())
}

/// Event `cluster-mismatch`: A peer belongs to another cluster. Only `kvctl etcd` logs it.
pub(in crate::server) fn cluster_mismatch(peer: NodeId) -> Record {
    let message = format!("{peer} belongs to another cluster");
    Record::new(Level::Warn, "cluster-mismatch", message).field("peer", peer).group(peer.as_str())
}

impl Record {
    /// The record that a member lists this one, for a takeover that waits before the server starts.
    #[must_use]
    pub fn peer_connected(peer: NodeId) -> Record {
        peer_connected(peer)
    }

    /// Whether the record exists only for programs that read etcd's log.
    #[must_use]
    pub fn is_etcd_only(&self) -> bool {
        matches!(self.name, "peer-connected" | "cluster-mismatch")
    }

    /// Like [`to_text`](Self::to_text), with etcd's error for the same condition.
    #[must_use]
    pub fn to_etcd_text(&self) -> String {
        self.to_text() + &self.etcd_error().map(|error| format!(" {{{error}}}")).unwrap_or_default()
    }

    /// Like [`to_json`](Self::to_json), with etcd's fields before the others.
    #[must_use]
    pub fn to_etcd_json(&self) -> String {
        let mut members = Vec::new();
        // The event `feature-level` has its own field of this name.
        if self.fields.iter().all(|(name, _)| *name != "level") {
            let level = if self.name == "fatal" { "fatal" } else { self.level.name() };
            members.push(format!(r#""level":"{level}""#));
        }
        let (time, us) = (self.timestamp(), self.unix_time().subsec_micros() % 1000);
        members.push(format!(r#""ts":"{}{us:03}Z""#, time.trim_end_matches('Z')));
        // The messages of these events continue their labels.
        let message = match self.name != "warning" && EVENT_NAMES.contains(&self.name) {
            true => format!("{}: {}", self.label, self.message),
            false => self.message.clone(),
        };
        members.push(format!(r#""msg":{}"#, json_string(&escape_controls(&message))));
        members.extend(self.etcd_error());
        format!("{{{},{}", members.join(","), self.to_json().trim_start_matches('{'))
    }

    /// The JSON member `error`, if scripts search for it.
    fn etcd_error(&self) -> Option<String> {
        let error = match self.kind.unwrap_or(self.name) {
            "removed" => "the member has been permanently removed from the cluster",
            "cluster-mismatch" => "cluster ID mismatch",
            _ => return None,
        };
        Some(format!(r#""error":"{error}""#))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn etcds_fields_precede_all_others() {
        let mut record = Record::new(Level::Error, "fatal", "\"a\"\n");
        record.time += Duration::from_micros(1_000_000_000_007_008);
        let start = r#"{"level":"fatal","ts":"2001-09-09T01:46:40.007008Z","msg":"\"a\"\\n","#;
        assert_eq!(record.to_etcd_json(), record.to_json().replacen('{', start, 1));
    }
}
