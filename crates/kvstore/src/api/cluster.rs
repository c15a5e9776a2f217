//! What operators ask a cluster, for `kvctl`.

use super::Error;
use crate::client::{self, ClusterStatus, Endpoint, ServerCondition};
use crate::wire::admin::{Changed, MemberChange, Transferred};
use crate::wire::query::FeatureReport;
use crate::wire::response::{LogEntries, StatusReport};

/// A cluster as its operators see it: [`Client::cluster`](crate::Client::cluster).
#[derive(Clone, Debug)]
pub struct Cluster {
    inner: client::Client,
}

impl Cluster {
    pub(super) fn new(inner: client::Client) -> Cluster {
        Cluster { inner }
    }

    /// Asks all servers about themselves. Needs no leader.
    pub async fn status(&self) -> ClusterStatus {
        self.inner.cluster_status().await
    }

    /// What the servers said about why none of them leads, when they were asked for the latest
    /// error of the kind [`NoLeader`](crate::ErrorKind::NoLeader).
    #[must_use]
    pub fn why_no_leader(&self) -> Vec<String> {
        self.inner.why_no_leader()
    }

    /// Changes who belongs to the cluster. While another change is under way, or a server that is
    /// to be added is not there yet, this waits.
    ///
    /// # Errors
    /// One of the kind [`Unknown`](crate::ErrorKind::Unknown) has no name to repeat the change: the
    /// [status](Self::status) tells what became of it.
    pub async fn change_members(&self, change: MemberChange) -> Result<Changed, Error> {
        Ok(self.inner.change_members(change).await?)
    }

    /// Transfers leadership to this voter, or to the one with the longest log.
    ///
    /// # Errors
    /// It was refused, or that server did not take over in time.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<Transferred, Error> {
        Ok(self.inner.transfer_leadership(to).await?)
    }

    /// Asks one server about itself.
    ///
    /// # Errors
    /// Why it does not answer.
    pub async fn status_of(&self, server: &Endpoint) -> Result<StatusReport, ServerCondition> {
        self.inner.status(server).await
    }

    /// Asks one server about feature levels and its history.
    ///
    /// # Errors
    /// Why it does not answer.
    pub async fn features_of(&self, server: &Endpoint) -> Result<FeatureReport, ServerCondition> {
        self.inner.features(server).await
    }

    /// Reads at most `limit` entries of one server's log from the index `from` on, in words.
    ///
    /// # Errors
    /// Why it does not answer.
    pub async fn log_of(
        &self,
        server: &Endpoint,
        from: u64,
        limit: u32,
    ) -> Result<LogEntries, ServerCondition> {
        self.inner.log(server, from, limit).await
    }

    /// Reads the whole state of the cluster, as `kvctl snapshot save` does.
    ///
    /// # Errors
    /// No server could answer.
    #[cfg(feature = "server")]
    pub async fn snapshot(
        &self,
        consistency: crate::wire::Consistency,
    ) -> Result<client::SnapshotStream, Error> {
        Ok(self.inner.snapshot(consistency).await?)
    }
}
