//! The way of one server from an empty directory into a cluster: what [`Bootstrap`] says is to be
//! done, made durable in its [`DataDir`] before anybody is told. It goes on where a crash has
//! interrupted it.

use crate::bootstrap::{
    Bootstrap, BootstrapStatus, ClusterId, InitialCluster, NextStep, Presence, Progress,
};
use crate::node::{Member, Message, NodeId};
use crate::storage::{DataDir, DataDirError, LogOptions, Stage};

/// A server that belongs to no cluster yet, and its directory.
#[derive(Debug)]
pub struct BootstrapRunner {
    bootstrap: Bootstrap,
    data_dir: DataDir,
    /// Members that know this server have had time to dial it.
    discovery_is_over: bool,
}

impl BootstrapRunner {
    /// The server that `bootstrap` was made for, with its directory.
    #[must_use]
    pub fn new(bootstrap: Bootstrap, data_dir: DataDir) -> Self {
        Self { bootstrap, data_dir, discovery_is_over: false }
    }

    /// Takes the next step; to be called again until it waits, listens, or has entered.
    ///
    /// # Errors
    /// The disk failed.
    pub fn advance(&mut self, options: &LogOptions) -> Result<Progress, DataDirError> {
        match self.data_dir.identity().stage {
            Stage::Member { .. } => return Ok(Progress::Ready),
            // A crash interrupted the making of its log.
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
            // This server, and all of those that are to found a cluster with it, may be ones that
            // have lost their disks, while others of their cluster live on that no file lists.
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

    /// Members that know this server have had time to dial it.
    pub fn end_discovery(&mut self) {
        self.discovery_is_over = true;
    }

    /// Whether servers that know this one have had time to say so.
    #[must_use]
    pub fn discovery_is_over(&self) -> bool {
        self.discovery_is_over
    }

    /// Records whether a listed server responds; see [`Bootstrap::by_majority`].
    pub fn set_presence(&mut self, id: NodeId, presence: Presence) {
        self.bootstrap.set_presence(id, presence);
    }

    /// Another server said this of itself.
    pub fn record_status(&mut self, from: Member, bootstrap_status: BootstrapStatus) {
        self.bootstrap.record_status(from, bootstrap_status);
    }

    /// A message of Raft came that is addressed to this very server, from one of that cluster. A
    /// part of a log makes it a member: the sender's configuration lists it. Returns the initial
    /// cluster of the cluster that it belongs to from now on, if it does.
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

    /// What this server says of itself.
    #[must_use]
    pub fn bootstrap_status(&self) -> BootstrapStatus {
        self.bootstrap.bootstrap_status()
    }

    /// What is to be done next.
    #[must_use]
    pub fn step(&self) -> NextStep {
        self.bootstrap.step()
    }

    /// Its directory.
    #[must_use]
    pub fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    /// Its directory, to note in it what is known of others.
    pub fn data_dir_mut(&mut self) -> &mut DataDir {
        &mut self.data_dir
    }

    /// Its directory, of a server that has entered.
    #[must_use]
    pub fn into_data_dir(self) -> DataDir {
        self.data_dir
    }
}
