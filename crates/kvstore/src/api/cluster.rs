//! What operators ask a cluster, for `kvctl`.

use super::client::{Client, refuse_fences};
use super::error::Error;
use crate::client::{ClusterStatus, Endpoint, ServerCondition, Transport};
use crate::store::{Fence, Revision};
use crate::wire::admin::{Changed, MemberChange, Transferred};
use crate::wire::details::DetailReport;
use crate::wire::diagnostics::DiagnosticReport;
use crate::wire::feed::FeedPage;
use crate::wire::query::FeatureReport;
use crate::wire::response::{LogEntries, StatusReport};

impl Client {
    /// What operators ask a cluster. Hidden, since its types are those of the protocol, and change
    /// with it.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster { transport: self.transport.clone(), fences: self.fences.clone() }
    }
}

/// A cluster as its operators see it: [`Client::cluster`](crate::Client::cluster).
#[derive(Clone, Debug)]
pub struct Cluster {
    transport: Transport,
    fences: Vec<Fence>,
}

impl Cluster {
    /// The servers that the client knows: the configured ones, then the discovered ones.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.transport.endpoints()
    }

    /// Asks all servers about themselves. Needs no leader.
    pub async fn status(&self) -> ClusterStatus {
        self.transport.cluster_status().await
    }

    /// What the servers said about why none of them leads, when they were asked for the latest
    /// error of the kind [`NoLeader`](crate::ErrorKind::NoLeader).
    #[must_use]
    pub fn why_no_leader(&self) -> Vec<String> {
        self.transport.why_no_leader()
    }

    /// Changes who belongs to the cluster. While another change is under way, or a server that is
    /// to be added is not there yet, this waits.
    ///
    /// # Errors
    /// One of the kind [`Unknown`](crate::ErrorKind::Unknown) has no name to repeat the change: the
    /// [status](Self::status) tells what became of it.
    pub async fn change_members(&self, change: MemberChange) -> Result<Changed, Error> {
        refuse_fences(&self.fences, "members")?;
        Ok(self.transport.change_members(change).await?)
    }

    /// Transfers leadership to this voter, or to the one with the longest log.
    ///
    /// # Errors
    /// It was refused, or that server did not take over in time.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<Transferred, Error> {
        Ok(self.transport.transfer_leadership(to).await?)
    }

    /// Asks one server about itself.
    ///
    /// # Errors
    /// Why it does not answer.
    pub async fn status_of(&self, server: &Endpoint) -> Result<StatusReport, ServerCondition> {
        self.transport.status(server).await
    }

    /// The leader's warning that a revision is too large to stay in the history, if there is one.
    pub async fn oversized_revision_warning(&self, revision: Revision) -> Option<String> {
        self.transport.oversized_revision_warning(revision).await
    }

    /// When the certificates of one server expire; `None` without TLS or without a response.
    #[cfg(feature = "tls")]
    pub async fn certificates_of(
        &self,
        server: &Endpoint,
    ) -> Option<Vec<crate::wire::tls::CertificateExpiry>> {
        self.transport.certificates(server).await
    }

    /// The version, disk and settings of one server.
    ///
    /// # Errors
    /// The server did not respond.
    pub async fn details_of(&self, server: &Endpoint) -> Result<DetailReport, ServerCondition> {
        self.transport.details(server).await
    }

    /// The running settings, the metrics and the recent events of one server.
    ///
    /// # Errors
    /// The caller is not root, or the server is too old or did not respond.
    pub async fn diagnostics_of(
        &self,
        server: &Endpoint,
    ) -> Result<DiagnosticReport, ServerCondition> {
        self.transport.diagnostics(server).await
    }

    /// Has a quorum confirm that this server leads. The user needs no permission.
    ///
    /// # Errors
    /// The server does not lead, has no quorum, or did not respond.
    pub async fn confirm_leader(&self, server: &Endpoint) -> Result<(), ServerCondition> {
        self.transport.confirm_leader(server).await
    }

    /// Asks one server about feature levels and its history.
    ///
    /// # Errors
    /// Why it does not answer.
    pub async fn features_of(&self, server: &Endpoint) -> Result<FeatureReport, ServerCondition> {
        self.transport.features(server).await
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
        self.transport.log(server, from, limit).await
    }

    /// Reads the whole state of the cluster, as `kvctl snapshot save` does.
    ///
    /// # Errors
    /// No server could answer.
    #[cfg(feature = "server")]
    pub async fn snapshot(
        &self,
        consistency: crate::wire::Consistency,
    ) -> Result<crate::client::SnapshotStream, Error> {
        Ok(self.transport.snapshot(consistency, None).await?)
    }

    /// Like [`snapshot`](Self::snapshot), in a format that has the history too.
    ///
    /// # Errors
    /// No server could respond, or the servers are too old.
    #[cfg(feature = "server")]
    pub async fn export(
        &self,
        consistency: crate::wire::Consistency,
        format: crate::wire::snapshot::ExportFormat,
    ) -> Result<crate::client::SnapshotStream, Error> {
        Ok(self.transport.snapshot(consistency, Some(format)).await?)
    }

    /// Reads the committed log entries after an index, and has those after `durable` kept.
    ///
    /// # Errors
    /// No server could respond, or the servers are too old.
    pub async fn feed(&self, after: u64, durable: u64) -> Result<FeedPage, Error> {
        Ok(self.transport.feed(after, durable).await?)
    }
}
