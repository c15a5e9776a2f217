//! Keeps a client from choosing between two clusters of the same name, as when the old voters start
//! again after a failover. Its writes would go to whichever server responds first.
//!
//! A server reports in its handshake that it is in contact with another cluster. A client that has
//! no cluster yet then asks all of its configured servers.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ServerPool;
use crate::client::connect::{ConnectError, Expected, Handshaken, reach};

/// The longest wait for a server that does not respond, however long the client's timeout is.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

impl ServerPool {
    /// Fails if the cluster of `link` would be this client's first, and has a rival among the
    /// configured servers.
    pub(super) async fn check_for_rivals(
        &self,
        link: &Handshaken,
        expected: &Expected,
    ) -> Result<(), ConnectError> {
        let Some(limit) = self.rival_timeout else { return Ok(()) };
        let mut handshakes = JoinSet::new();
        {
            let mut state = self.state();
            // The servers of the other cluster may not have noticed this one yet.
            state.has_heard_of_rival |= link.directions.sees_other_cluster;
            if !state.has_heard_of_rival || state.cluster_id.is_some() {
                return Ok(());
            }
            let cluster = Some(link.welcome.cluster.clone());
            let any = Expected { node: None, cluster, ..expected.clone() };
            for server in state.servers.values().filter(|it| it.addresses.is_configured()) {
                let (address, any) = (server.endpoint().address.clone(), any.clone());
                handshakes.spawn(timeout(limit, async move { reach(&address, &any, limit).await }));
            }
        }
        while let Some(result) = handshakes.join_next().await {
            if let Ok(Ok(Ok(other))) = result
                && is_rival(link, &other)
            {
                return Err(ConnectError::Wrong(format!(
                    "belongs to another cluster than {}, and both are named {:?}; stop the \
                     obsolete one, or list only the servers of one; see `kvctl help zones`",
                    other.welcome.node, link.welcome.cluster
                )));
            }
        }
        Ok(())
    }
}

/// A server that was left behind without a leader must not keep clients from a working cluster. If
/// neither has a leader, the later term is most likely that of the recovered one.
fn is_rival(chosen: &Handshaken, other: &Handshaken) -> bool {
    let (ours, theirs) = (&chosen.welcome, &other.welcome);
    ours.cluster_id.zip(theirs.cluster_id).is_some_and(|(ours, theirs)| ours != theirs)
        && (other.directions.has_leader
            || !chosen.directions.has_leader && theirs.epoch.term >= ours.epoch.term)
}
