//! Takes one server from an empty data directory into a cluster. The runner executes the steps that
//! [`Bootstrap`] decides, and makes each one durable in the [`DataDir`] before any peer learns of
//! it. After a crash, it resumes from the stage that the directory records.

use crate::bootstrap::{
    Bootstrap, BootstrapStatus, ClusterId, InitialCluster, NextStep, Presence, Progress,
};
use crate::node::{Member, Message, NodeId};
use crate::storage::{DataDir, DataDirError, LogOptions, Stage};

/// A server that belongs to no cluster yet, with its data directory.
#[derive(Debug)]
pub struct BootstrapRunner {
    bootstrap: Bootstrap,
    data_dir: DataDir,
    /// Whether members of an existing cluster that lists this server have had time to dial it.
    discovery_is_over: bool,
}

impl BootstrapRunner {
    /// Creates a runner for the server that `bootstrap` describes, with its data directory.
    #[must_use]
    pub fn new(bootstrap: Bootstrap, data_dir: DataDir) -> Self {
        Self { bootstrap, data_dir, discovery_is_over: false }
    }

    /// Takes the next step. Call it again until the server has to wait or has become a member.
    ///
    /// # Errors
    /// The disk failed.
    pub fn advance(&mut self, options: &LogOptions) -> Result<Progress, DataDirError> {
        match self.data_dir.identity().stage {
            Stage::Member { .. } => return Ok(Progress::Ready),
            // A crash interrupted the creation of the log, so that step is repeated.
            Stage::Joined(_) => {
                if let Some(initial_cluster) = self.data_dir.initial_cluster().cloned() {
                    self.data_dir.join(initial_cluster, options)?;
                }
                return Ok(Progress::Ready);
            }
            Stage::New | Stage::Agreed(_) => {}
        }
        if self.bootstrap.is_agreement_superseded() {
            self.data_dir.withdraw_agreement()?;
            self.bootstrap.agreed = None;
        }
        match self.bootstrap.step() {
            // All listed servers may have lost their disks while unlisted members of their cluster
            // still run. Those members get time to dial this server, so that it does not bootstrap
            // a second cluster.
            NextStep::Agree(_) | NextStep::Create(_) if !self.discovery_is_over => {
                Ok(Progress::Discovering)
            }
            NextStep::Agree(initial_cluster) => {
                self.data_dir.agree(initial_cluster.clone())?;
                self.bootstrap.on_agreed(initial_cluster);
                Ok(Progress::Agreed)
            }
            NextStep::Create(initial_cluster) => {
                self.data_dir.create_cluster(initial_cluster.clone(), options)?;
                Ok(Progress::Created(initial_cluster))
            }
            step => Ok(Progress::Waiting(step)),
        }
    }

    /// Ends the period in which members of an existing cluster are expected to dial this server.
    pub fn end_discovery(&mut self) {
        self.discovery_is_over = true;
    }

    /// Whether [`end_discovery`](Self::end_discovery) was called.
    #[must_use]
    pub fn discovery_is_over(&self) -> bool {
        self.discovery_is_over
    }

    /// Records whether a listed server responds; see [`Bootstrap::by_majority`].
    pub fn set_presence(&mut self, id: NodeId, presence: Presence) {
        self.bootstrap.set_presence(id, presence);
    }

    /// Records the status that another server has sent.
    pub fn record_status(&mut self, from: Member, bootstrap_status: BootstrapStatus) {
        self.bootstrap.record_status(from, bootstrap_status);
    }

    /// Handles a Raft message from a server of `cluster` that is addressed to this incarnation. An
    /// append or a snapshot offer shows that the sender's configuration lists this server, which
    /// therefore joins. Returns the initial cluster if the server has joined.
    ///
    /// # Errors
    /// The disk failed.
    pub fn join_by_append(
        &mut self,
        cluster: Option<ClusterId>,
        message: &Message,
        options: &LogOptions,
    ) -> Result<Option<InitialCluster>, DataDirError> {
        let admits = matches!(message, Message::Append { .. } | Message::SnapshotOffer { .. });
        let cluster = cluster.filter(|_| admits);
        let initial_cluster =
            cluster.and_then(|cluster| self.bootstrap.cluster_that_added_us(cluster));
        let Some(initial_cluster) = initial_cluster else { return Ok(None) };
        self.data_dir.join(initial_cluster.clone(), options)?;
        Ok(Some(initial_cluster))
    }

    /// The status that this server sends to others.
    #[must_use]
    pub fn bootstrap_status(&self) -> BootstrapStatus {
        self.bootstrap.bootstrap_status()
    }

    /// The next step of the bootstrap.
    #[must_use]
    pub fn step(&self) -> NextStep {
        self.bootstrap.step()
    }

    /// See [`Bootstrap::sees_two_clusters`].
    #[must_use]
    pub fn sees_two_clusters(&self) -> bool {
        self.bootstrap.sees_two_clusters()
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    /// The data directory, for recording information about peers.
    pub fn data_dir_mut(&mut self) -> &mut DataDir {
        &mut self.data_dir
    }

    /// Returns the data directory, once the server has become a member.
    #[must_use]
    pub fn into_data_dir(self) -> DataDir {
        self.data_dir
    }
}
