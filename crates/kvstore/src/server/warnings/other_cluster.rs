//! Reports a second cluster with the same name, as when the old voters return after a standby has
//! taken over. The evidence is a handshake that fails because the cluster IDs differ, and both of
//! its sides record it. It is not verified, and the other cluster may be a harmless copy, so it
//! never stops a server or fails a probe.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::NodeId;
use tokio::time::Instant;

use crate::server::state::Server;

/// How long the report outlives the last handshake. This covers two probes that time out.
const REPORTED_FOR: Duration = Duration::from_secs(12);

/// How often the log repeats the warning.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The recent handshakes with another cluster.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// The latest one with each server. Any host can claim any ID, so all IDs that no administrator
    /// has given this server share the key `None`.
    latest: BTreeMap<Option<NodeId>, Instant>,
    logged_at: Option<Instant>,
}

/// Another cluster with the same name is running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OtherCluster {
    /// Those of its servers whose IDs this server knows. There may be none.
    pub(crate) servers: Vec<NodeId>,
}

impl Sightings {
    /// Records a handshake, and returns whether it is time to log the warning.
    fn record(&mut self, server: Option<NodeId>, now: Instant) -> bool {
        self.latest.retain(|_, at| now - *at < REPORTED_FOR);
        let is_due =
            self.latest.is_empty() || self.logged_at.is_none_or(|at| now - at >= LOG_INTERVAL);
        self.latest.insert(server, now);
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }

    fn current(&self, now: Instant) -> Option<OtherCluster> {
        let mut recent = self.latest.iter().filter(|(_, at)| now - **at < REPORTED_FOR).peekable();
        recent.peek()?;
        Some(OtherCluster { servers: recent.filter_map(|(id, _)| *id).collect() })
    }
}

impl Server {
    /// The other cluster with the same name, for as long as this server is in contact with one.
    pub(in crate::server) fn other_cluster(&self) -> Option<OtherCluster> {
        self.warnings.other_cluster.current(Instant::now())
    }

    /// Records a handshake with a server of another cluster that has the same name.
    pub(in crate::server) fn note_other_cluster(&mut self, id: NodeId) {
        let is_known = self.local.is_listed(id) || self.peers.is_former_member(id);
        if self.warnings.other_cluster.record(is_known.then_some(id), Instant::now())
            && let Some(text) = self.other_cluster_warning()
        {
            // Warning `other-cluster`: Another cluster with the same name is running.
            self.events.warn("other-cluster", text);
        }
    }

    pub(super) fn other_cluster_warning(&self) -> Option<String> {
        let ids = Vec::from_iter(self.other_cluster()?.servers.iter().map(NodeId::to_string));
        let place = if ids.is_empty() { "an unlisted server".to_owned() } else { ids.join(", ") };
        let founded = self.local.running().map(|it| &it.initial_cluster().configuration);
        let advice = match founded.is_some_and(|it| !it.reservations().is_empty()) {
            true => {
                "This one was bootstrapped empty without some of its servers, so the other may \
                 have the only copy of your data; see `kvctl help recovery`"
            }
            false => "Stop the obsolete one; see `kvctl help zones`",
        };
        Some(format!(
            "another cluster that is also named {:?} runs on {place}. Both may accept writes, \
             which cannot be merged. {advice}",
            self.local.cluster
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_lasts_as_long_as_the_handshakes_and_is_logged_once_a_minute() {
        let (mut sightings, start) = (Sightings::default(), Instant::now());
        let (id, at) = (NodeId::new("s1").unwrap(), |s| start + Duration::from_secs(s));
        assert_eq!(sightings.current(start), None);
        let logged = Vec::from_iter((0..=130).filter(|s| sightings.record(Some(id), at(*s))));
        assert_eq!(logged, [0, 60, 120]);
        assert!(!sightings.record(None, at(140)));
        assert_eq!(sightings.current(at(141)), Some(OtherCluster { servers: vec![id] }));
        assert_eq!(sightings.current(at(151)), Some(OtherCluster { servers: Vec::new() }));
        assert_eq!(sightings.current(at(152)), None);
        assert!(sightings.record(Some(id), at(153)), "a new episode is logged at once");
    }
}
