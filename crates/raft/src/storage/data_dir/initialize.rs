//! The durable steps from an empty data directory to a member of a cluster. Each step checks the
//! directory before it writes, so a call on a directory that is in use changes nothing.

use std::io;
use std::sync::Arc;

use wal::Disk;

use super::super::identity::Stage;
use super::super::log_store::{LogError, LogOptions, LogStore};
use super::super::snapshot_store::is_snapshot_name;
use super::{DataDir, DataDirError, LOG, SNAPSHOTS, write_initial_cluster};
use crate::bootstrap::InitialCluster;

impl DataDir {
    /// Records durably that this server agrees to bootstrap `initial_cluster` and no other cluster.
    ///
    /// # Errors
    /// As for [`create_cluster`](Self::create_cluster), and if the server has already agreed.
    pub fn agree(&mut self, initial_cluster: InitialCluster) -> Result<(), DataDirError> {
        if self.identity().stage != Stage::New {
            return Err(self.already_initialized());
        }
        self.find_unused_log()?;
        write_initial_cluster(self.active_dir.as_ref(), &initial_cluster)?;
        self.identity.set_stage(Stage::Agreed(initial_cluster.cluster_id()))?;
        self.initial_cluster = Some(initial_cluster);
        Ok(())
    }

    /// Forgets the agreement to a cluster that can never be created.
    pub(crate) fn withdraw_agreement(&mut self) -> Result<(), DataDirError> {
        if !matches!(self.identity().stage, Stage::Agreed(_)) {
            return Err(self.already_initialized());
        }
        self.identity.set_stage(Stage::New)?;
        self.initial_cluster = None;
        Ok(())
    }

    /// Bootstraps a cluster: creates the log, whose first entry is the initial configuration. Call
    /// it only while [`is_founded`](Self::is_founded) is false. It can be retried after a crash.
    ///
    /// # Errors
    /// The disk failed, or the directory is in use; see [`DataDirError::is_already_initialized`].
    /// A directory that is in use is left unchanged.
    pub fn create_cluster(
        &mut self,
        initial_cluster: InitialCluster,
        options: &LogOptions,
    ) -> Result<(), DataDirError> {
        let cluster = initial_cluster.cluster_id();
        if ![Stage::New, Stage::Agreed(cluster)].contains(&self.identity().stage) {
            return Err(self.already_initialized());
        }
        let log = self.clear_leftovers()?;
        if self.initial_cluster.as_ref() != Some(&initial_cluster) {
            write_initial_cluster(self.active_dir.as_ref(), &initial_cluster)?;
        }
        let log = LogStore::create_with_members(log, options, &initial_cluster.configuration)?;
        self.identity.set_stage(Stage::Member { cluster, log })?;
        self.initial_cluster = Some(initial_cluster);
        Ok(())
    }

    /// Joins the existing cluster that was bootstrapped with `initial_cluster` and has added this
    /// server, and creates an empty log. It can be retried after a crash.
    ///
    /// # Errors
    /// As for [`create_cluster`](Self::create_cluster).
    pub fn join(
        &mut self,
        initial_cluster: InitialCluster,
        options: &LogOptions,
    ) -> Result<(), DataDirError> {
        let (cluster, stage) = (initial_cluster.cluster_id(), self.identity().stage);
        if ![Stage::New, Stage::Agreed(cluster), Stage::Joined(cluster)].contains(&stage) {
            return Err(self.already_initialized());
        }
        let log = self.clear_leftovers()?;
        if stage != Stage::Joined(cluster) {
            if self.initial_cluster.as_ref() != Some(&initial_cluster) {
                write_initial_cluster(self.active_dir.as_ref(), &initial_cluster)?;
            }
            self.identity.set_stage(Stage::Joined(cluster))?;
            self.initial_cluster = Some(initial_cluster);
        }
        let log = LogStore::create(log, options)?;
        self.identity.set_stage(Stage::Member { cluster, log })?;
        Ok(())
    }

    fn already_initialized(&self) -> DataDirError {
        let cluster = self.initial_cluster.as_ref().map(|it| it.name.clone()).unwrap_or_default();
        DataDirError::already_initialized(self.path(""), cluster, self.is_founded())
    }

    /// Returns the log that an interrupted bootstrap or join has left, if any. The identity records
    /// no log yet, so a log that was used proves that the identity is an old copy.
    fn find_unused_log(&self) -> Result<Option<wal::Summary>, DataDirError> {
        let (log, path) = (self.log_disk()?, self.path(LOG));
        let io = |source| DataDirError::Io { path: path.clone(), source };
        if !wal::Wal::exists(log.as_ref()).map_err(io)? {
            return Ok(None);
        }
        let summary = wal::Inspector::open(log).and_then(|inspector| inspector.summarize());
        let summary = summary.map_err(LogError::from)?;
        if LogStore::was_used(&summary)? {
            let what = "a log exists, but the identity file records that none was created".into();
            return Err(DataDirError::LostHistory { path, what });
        }
        Ok(Some(summary))
    }

    /// Prepares a directory whose identity has no log yet, and returns the log's directory. Removes
    /// an unused log that a crash left, and snapshots, which the next start would load. Files with
    /// other names belong to the user and stay.
    fn clear_leftovers(&self) -> Result<Arc<dyn Disk>, DataDirError> {
        let (log, snapshots) = (self.log_disk()?, self.snapshot_disk()?);
        let io = |name| move |source| DataDirError::Io { path: self.path(name), source };
        if let Some(summary) = self.find_unused_log()? {
            let is_segment =
                |name: &str| summary.segments.iter().any(|segment| segment.path == log.path(name));
            remove_matching(log.as_ref(), is_segment).map_err(io(LOG))?;
        }
        remove_matching(snapshots.as_ref(), is_snapshot_name).map_err(io(SNAPSHOTS))?;
        Ok(log)
    }
}

fn remove_matching(disk: &dyn Disk, matches: impl Fn(&str) -> bool) -> io::Result<()> {
    let mut names = disk.list()?;
    names.retain(|name| matches(name));
    names.iter().try_for_each(|name| disk.remove(name))?;
    if names.is_empty() { Ok(()) } else { disk.sync() }
}
