//! Inspects the data directory of a stopped server: its identity, its initial cluster, and whether
//! anything that a start needs is missing.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use wal::disk::is_exhaustion;
use wal::{Disk, Lock};

use super::atomic_file::lock_data_dir;
use super::data_dir::{
    DataDirError, LOG, SNAPSHOTS, check_data_loss_marker, find_active_dir, find_identity,
    find_initial_cluster, other_log,
};
use super::floor::Floor;
use super::identity::{Identity, Stage};
use super::log_store::LogError;
use super::snapshot_file::SnapshotError;
use super::snapshot_store::{Origin, SnapshotOptions, SnapshotStore};
use crate::bootstrap::InitialCluster;
use crate::node::{Index, NodeId};

/// The findings about a data directory, except for the contents of its log. The report holds the
/// directory's lock, so no server can start on it.
///
/// Nothing is written. On a [`wal::ReadOnlyDisk`], not even a missing lock file is created.
#[derive(Debug)]
pub struct DataDirReport {
    /// The identity, if it is readable.
    pub identity: Option<Identity>,
    /// Whether one of the two copies of the identity is damaged. The next start repairs it.
    pub is_identity_damaged: bool,
    /// The initial cluster, if it is readable.
    pub initial_cluster: Option<InitialCluster>,
    /// The servers to which this one has been connected.
    pub peers: BTreeSet<NodeId>,
    /// The reasons why a start would fail, other than the contents of the log. Each is a
    /// [`DataDirError::LostHistory`].
    pub lost: Vec<DataDirError>,
    /// The directory of the log, if it contains a log.
    pub log: Option<Arc<dyn Disk>>,
    /// The subdirectory of the active recovery, if the directory was recovered.
    pub active_dir: Option<Arc<dyn Disk>>,
    /// The floor that the server has recorded, if the record is valid.
    pub recorded_floor: Option<Floor>,
    /// The directory of the snapshots, if there is one.
    snapshots: Option<Arc<dyn Disk>>,
    pub(super) lock: Arc<Lock>,
}

/// The state of the snapshots of a directory.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SnapshotHealth {
    /// The path and the last entry of the newest snapshot whose own file can be read.
    pub usable: Option<(String, Index)>,
    /// The number of its attachments.
    pub attachments: u64,
    /// The files that are damaged or missing.
    pub damaged: Vec<DamagedFile>,
}

/// A file among the snapshots that is damaged or missing.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DamagedFile {
    /// The path of the file.
    pub path: String,
    /// A description of the damage.
    pub what: String,
    /// The kind of file.
    pub role: FileRole,
}

/// The kind of a damaged file.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// A snapshot that cannot be used.
    Snapshot,
    /// A snapshot that its parity can restore.
    Mendable,
    /// The parity of an intact snapshot.
    Parity,
    /// An attachment of the usable snapshot.
    Attachment,
}

impl DataDirReport {
    /// Inspects a directory. Returns `None` if it is not a data directory.
    ///
    /// # Errors
    /// A server runs on it, a newer program wrote it, or the disk failed.
    pub fn read(disk: &dyn Disk) -> Result<Option<Self>, DataDirError> {
        let lock = lock_data_dir(disk)?;
        let mut report = Self {
            identity: None,
            is_identity_damaged: false,
            initial_cluster: None,
            peers: BTreeSet::new(),
            lost: Vec::new(),
            log: None,
            active_dir: None,
            snapshots: None,
            recorded_floor: None,
            lock: Arc::new(lock),
        };
        report.active_dir = report.note(find_active_dir(disk))?.flatten();
        let recovered = report.active_dir.clone();
        let active_dir = recovered.as_deref().unwrap_or(disk);
        let subdirectory = |name: &str| match active_dir.subdirectory(name) {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(DataDirError::Io { path: active_dir.path(name), source }),
        };
        let log = subdirectory(LOG)?;
        report.snapshots = subdirectory(SNAPSHOTS)?;
        report.peers = super::PeerEpochs::peers_in(active_dir);
        report.note(check_data_loss_marker(active_dir, log.as_deref()))?;
        if let Some(Some(file)) = report.note(find_identity(disk, log.as_deref()))? {
            report.is_identity_damaged = file.was_repaired();
            let stage = file.identity().stage;
            report.identity = Some(file.identity().clone());
            report.initial_cluster =
                report.note(find_initial_cluster(active_dir, stage))?.flatten();
        }
        let io = |source| DataDirError::Io { path: active_dir.path(LOG), source };
        let has_log = log.as_deref().map_or(Ok(false), wal::Wal::exists).map_err(io)?;
        report.log = log.filter(|_| has_log);
        let stage = report.identity.as_ref().map(|identity| identity.stage);
        if let Some(Stage::Member { log: expected, .. }) = stage {
            report.recorded_floor = Floor::read(active_dir, expected);
            let path = active_dir.path(LOG);
            let found = match &report.log {
                Some(log) => wal::Wal::identify(Arc::clone(log)).map_err(LogError::Open)?,
                None => None,
            };
            let what = match found {
                _ if report.log.is_none() => {
                    "the identity file exists, but the log is missing".to_string()
                }
                Some(found) if found != expected => other_log(found, expected),
                _ => return Ok(Some(report)),
            };
            report.lost.push(DataDirError::LostHistory { path, what });
        }
        let is_unused = report.identity.is_none() && report.lost.is_empty();
        Ok((!is_unused).then_some(report))
    }

    /// The index that the log must reach for the server to start. It is the higher of the last
    /// index of the newest intact snapshot, if this server took that snapshot, and the floor that
    /// the server recorded as the only voter. Reads the snapshots until it finds an intact one.
    ///
    /// # Errors
    /// The disk failed, or a newer program wrote a snapshot.
    pub fn floor(&self) -> Result<Option<Index>, DataDirError> {
        let recorded = self.recorded_floor.filter(|it| matches!(it, Floor::OnlyCopy(_)));
        Ok(self.own_snapshot()?.max(recorded.map(Floor::index)))
    }

    fn own_snapshot(&self) -> Result<Option<Index>, DataDirError> {
        let Some(disk) = &self.snapshots else { return Ok(None) };
        let io = |source| DataDirError::Io { path: disk.path(""), source };
        let lock = Arc::clone(&self.lock);
        let snapshots = SnapshotStore::new(Arc::clone(disk), lock, SnapshotOptions::default());
        for stored in snapshots.list().map_err(io)?.iter().rev() {
            match snapshots.verify(*stored) {
                Ok(_) => {
                    let index = stored.position.index;
                    return Ok((stored.origin == Origin::Own).then_some(index));
                }
                Err(SnapshotError::Damaged { .. }) => {}
                Err(error) => return Err(DataDirError::Snapshot(error)),
            }
        }
        Ok(None)
    }

    /// Reads the snapshots up to the one that a start would use, and the attachments of that one.
    ///
    /// # Errors
    /// The disk failed, or a newer program wrote a snapshot.
    #[doc(hidden)]
    pub fn verify_snapshots(&self) -> Result<SnapshotHealth, DataDirError> {
        let mut health = SnapshotHealth::default();
        let Some(disk) = &self.snapshots else { return Ok(health) };
        let io = |source| DataDirError::Io { path: disk.path(""), source };
        let lock = Arc::clone(&self.lock);
        let snapshots = SnapshotStore::new(Arc::clone(disk), lock, SnapshotOptions::default());
        for stored in snapshots.list().map_err(io)?.into_iter().rev() {
            let path = disk.path(&stored.name());
            match snapshots.verify(stored) {
                Ok(_) => health.damaged.extend(snapshots.damaged_parity(stored).map(|path| {
                    let what = "it does not match its snapshot".to_owned();
                    DamagedFile { path, what, role: FileRole::Parity }
                })),
                Err(SnapshotError::Damaged { path, what }) if snapshots.can_mend(stored) => {
                    health.damaged.push(DamagedFile { path, what, role: FileRole::Mendable });
                }
                Err(SnapshotError::Damaged { path, what }) => {
                    health.damaged.push(DamagedFile { path, what, role: FileRole::Snapshot });
                    continue;
                }
                Err(error) => return Err(DataDirError::Snapshot(error)),
            }
            let listed = snapshots.attachments_of(stored).map_err(io)?;
            for attachment in snapshots.attachments().open(&listed).map_err(io)? {
                let Err(error) = attachment.verify() else { continue };
                if is_exhaustion(&error) {
                    return Err(io(error));
                }
                let (path, role) = (attachment.path(), FileRole::Attachment);
                let what = error.to_string().replace(&format!("{path}: "), "");
                health.damaged.push(DamagedFile { path, what, role });
            }
            health.usable = Some((path, stored.position.index));
            health.attachments = listed.len() as u64;
            break;
        }
        Ok(health)
    }

    /// Adds a `LostHistory` error to `lost`. Any other error aborts the inspection.
    fn note<T>(&mut self, found: Result<T, DataDirError>) -> Result<Option<T>, DataDirError> {
        match found {
            Ok(found) => Ok(Some(found)),
            Err(lost @ DataDirError::LostHistory { .. }) => {
                self.lost.push(lost);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
