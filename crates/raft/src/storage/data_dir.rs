//! Opens a server's data directory and checks that it belongs to this server and cluster.
//!
//! Opening takes the lock, reads the identity, checks it against the initial cluster and the
//! caller's arguments, and then durably increments the boot number.
//!
//! The identity is written before any other data, and it records a log only after that log is
//! durable. A crash therefore cannot leave data without an identity, or a member without a log.
//! Such a directory has lost history. It is refused rather than reinitialized, because its server
//! may have forgotten votes and acknowledged entries.

use std::io;
use std::sync::Arc;

use wal::{Disk, File};

use super::atomic_file::{lock_data_dir, replace_file};
use super::data_loss_marker::{read_data_loss_marker, write_data_loss_marker};
use super::identity::{Identity, IdentityError, IdentityFile, Stage, SuccessionCause};
use super::peer_epochs::{self, PeerEpochs};
use super::unreadable_segments::{
    UnreadableSegments, clear_unreadable_segments, unreadable_segments,
};
use crate::bootstrap::InitialCluster;
use crate::node::{Incarnation, Member, NodeId};

mod error;
mod initialize;

pub use error::DataDirError;
pub(super) use error::other_log;

pub(super) const LOCK: &str = "LOCK";
pub(super) const INITIAL_CLUSTER: &str = "founding";
/// The prefix of the recovery markers, each a copy of the identity that a recovery replaced.
pub(super) const REPLACED_IDENTITY_PREFIX: &str = "identity.before-";
/// The prefix of the subdirectories that recoveries create.
pub(super) const RECOVERY_DIR_PREFIX: &str = "recovered-";
/// The marker of a restore in progress. The last step of the restore renames it to the identity.
pub(super) const RESTORE_MARKER: &str = "restoring";
/// Release 0.1.2 and earlier ones left this file if a peer reported a rollback.
const ROLLBACK_REPORT: &str = "accused";
pub(super) const LOG: &str = "log";
pub(super) const SNAPSHOTS: &str = "snapshots";

/// The maximum size of the initial cluster file. A larger file is invalid.
const INITIAL_CLUSTER_BYTES_MAX: u64 = 1 << 20;

/// An open data directory. It holds the lock, so no other process can open the directory.
#[derive(Debug)]
pub struct DataDir {
    /// The directory of the lock and the identity.
    pub(super) root: Arc<dyn Disk>,
    /// The directory of all other files: `root`, or the subdirectory of the active recovery.
    active_dir: Arc<dyn Disk>,
    identity: IdentityFile,
    /// The cluster whose ID is in the identity's stage.
    initial_cluster: Option<InitialCluster>,
    peer_epochs: PeerEpochs,
    lock: Arc<wal::Lock>,
}

impl DataDir {
    /// Opens the data directory of server `id`. If `name` is given, the directory must not belong
    /// to a cluster with another name. An empty directory is initialized with an incarnation from
    /// `draw`.
    ///
    /// Each successful call increments the boot number and takes a new nonce from `draw`. The nonce
    /// distinguishes this start from a start of an older copy of the directory. The identity of
    /// another server or cluster is never modified.
    ///
    /// # Errors
    /// The directory is in use, belongs to another server or cluster, or is damaged.
    pub fn open<'a>(
        disk: Arc<dyn Disk>,
        id: NodeId,
        name: impl Into<Option<&'a str>>,
        mut draw: impl FnMut() -> Incarnation,
    ) -> Result<Self, DataDirError> {
        let lock = lock_data_dir(disk.as_ref())?;
        let active_dir = find_active_dir(disk.as_ref())?.unwrap_or_else(|| Arc::clone(&disk));
        let log = active_dir.subdirectory(LOG);
        let log = log.map_err(|source| DataDirError::Io { path: active_dir.path(LOG), source })?;
        check_data_loss_marker(active_dir.as_ref(), Some(log.as_ref()))?;
        let mut identity = match find_identity(disk.as_ref(), Some(log.as_ref()))? {
            Some(identity) => identity,
            None => IdentityFile::create(disk.as_ref(), Member { id, incarnation: draw() })?,
        };
        let found = identity.identity().member.id;
        if found != id {
            return Err(DataDirError::OtherServer { path: disk.path(""), found, wanted: id });
        }
        let initial_cluster = find_initial_cluster(active_dir.as_ref(), identity.identity().stage)?;
        if let (Some(initial_cluster), Some(wanted)) = (&initial_cluster, name.into())
            && initial_cluster.name != wanted
        {
            let (found, wanted) = (initial_cluster.name.clone(), wanted.to_string());
            return Err(DataDirError::OtherCluster { path: disk.path(""), found, wanted });
        }
        // The directory belongs to this server and cluster, so this start may be recorded.
        identity.count_start(draw().0)?;
        clear_unfinished_recovery(disk.as_ref(), identity.identity().recovery)?;
        act_on_rollback_report(active_dir.as_ref(), &mut identity, draw)?;
        let peer_epochs = PeerEpochs::open(active_dir.as_ref());
        Ok(Self {
            root: disk,
            active_dir,
            identity,
            initial_cluster,
            peer_epochs,
            lock: Arc::new(lock),
        })
    }

    /// This server's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        self.identity.identity()
    }

    /// Whether this server has bootstrapped or joined a cluster, and so has a log.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        matches!(self.identity().stage, Stage::Member { .. })
    }

    /// Whether one of the two copies of the identity was damaged when the directory was opened. No
    /// data was lost, and both copies are intact again.
    #[must_use]
    pub fn identity_was_repaired(&self) -> bool {
        self.identity.was_repaired()
    }

    /// The recorded epochs of other servers.
    #[must_use]
    pub fn peer_epochs(&self) -> &PeerEpochs {
        &self.peer_epochs
    }

    /// The recorded epochs of other servers, for updating.
    pub fn peer_epochs_mut(&mut self) -> &mut PeerEpochs {
        &mut self.peer_epochs
    }

    /// Durably marks this directory as rolled back, because peers have seen a later start of it.
    /// The votes and entries since the copy was made are unknown, so every later `open` fails.
    /// Returns the error with which the server should stop.
    ///
    /// # Errors
    /// The disk failed.
    pub fn mark_rolled_back(&self, account: &str) -> Result<DataDirError, DataDirError> {
        let path = self.active_dir.path("");
        let io = |source| DataDirError::Io { path: path.clone(), source };
        write_data_loss_marker(self.active_dir.as_ref(), account).map_err(io)?;
        Ok(DataDirError::LostHistory { path: self.active_dir.path(""), what: account.to_string() })
    }

    /// Durably gives this server a new incarnation, and keeps its log, term and vote. The server
    /// must never send a message as the previous incarnation again.
    ///
    /// # Errors
    /// The disk failed. The next start finds either the old or the new incarnation.
    pub fn reincarnate(
        &mut self,
        incarnation: Incarnation,
        cause: SuccessionCause,
    ) -> Result<(), DataDirError> {
        Ok(self.identity.reincarnate(incarnation, cause)?)
    }

    /// Removes the previous incarnation from the identity. Call it once the cluster permanently
    /// lists this server with its current incarnation.
    ///
    /// # Errors
    /// The disk failed.
    pub fn forget_previous_incarnation(&mut self) -> Result<(), DataDirError> {
        Ok(self.identity.forget_previous()?)
    }

    /// The initial name and members of the cluster that this server has agreed to bootstrap, has
    /// bootstrapped or has joined.
    #[must_use]
    pub fn initial_cluster(&self) -> Option<&InitialCluster> {
        self.initial_cluster.as_ref()
    }

    pub(super) fn log_disk(&self) -> Result<Arc<dyn Disk>, DataDirError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(LOG), source };
        self.active_dir.subdirectory(LOG).map_err(io)
    }

    pub(super) fn snapshot_disk(&self) -> Result<Arc<dyn Disk>, DataDirError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(SNAPSHOTS), source };
        self.active_dir.subdirectory(SNAPSHOTS).map_err(io)
    }

    /// The directory of the small marker files, such as the floor and the unreadable segments.
    pub(super) fn notes(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.active_dir)
    }

    /// The segments that earlier runs of this server could not read.
    pub(super) fn unreadable_segments(&self) -> Result<UnreadableSegments, DataDirError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(""), source };
        unreadable_segments(self.active_dir.as_ref()).map_err(io)
    }

    pub(super) fn clear_unreadable_segments(&self) -> Result<(), DataDirError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(""), source };
        clear_unreadable_segments(self.active_dir.as_ref()).map_err(io)
    }

    /// The path of `name` in the active directory.
    pub(super) fn path(&self, name: &str) -> String {
        self.active_dir.path(name)
    }

    /// The directory's lock. Every task that may still access the directory must hold a reference.
    pub(super) fn lock(&self) -> &Arc<wal::Lock> {
        &self.lock
    }
}

/// Atomically replaces the initial cluster file.
pub(super) fn write_initial_cluster(
    disk: &dyn Disk,
    initial_cluster: &InitialCluster,
) -> Result<(), DataDirError> {
    let written = replace_file(disk, INITIAL_CLUSTER, |file| {
        let mut bytes = postcard::to_vec(initial_cluster).map_err(io::Error::other)?;
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        if bytes.len() as u64 > INITIAL_CLUSTER_BYTES_MAX {
            let why = "the initial cluster configuration is too large";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        wal::disk::write_all_at(file, &bytes, 0)
    });
    written
        .map(drop)
        .map_err(|source| DataDirError::Io { path: disk.path(INITIAL_CLUSTER), source })
}

/// The name of the subdirectory with the data of a recovery.
pub(super) fn recovery_directory(recovery: u32) -> String {
    format!("{RECOVERY_DIR_PREFIX}{recovery}")
}

/// Removes the marker of a recovery that was interrupted before its commit point. The server
/// continues with the old data, so that recovery must not be chosen if the identity is lost later.
fn clear_unfinished_recovery(disk: &dyn Disk, recovery: u32) -> Result<(), DataDirError> {
    let forget = || -> io::Result<()> {
        let unfinished = replaced_identity(recovery.saturating_add(1));
        if disk.list()?.contains(&unfinished) {
            disk.remove(&unfinished)?;
            disk.sync()?;
        }
        Ok(())
    };
    forget().map_err(|source| DataDirError::Io { path: disk.path(""), source })
}

/// Changes the incarnation of a directory that an earlier release has marked as rolled back.
fn act_on_rollback_report(
    disk: &dyn Disk,
    identity: &mut IdentityFile,
    draw: impl FnOnce() -> Incarnation,
) -> Result<(), DataDirError> {
    let io = |source| DataDirError::Io { path: disk.path(ROLLBACK_REPORT), source };
    if !disk.list().map_err(io)?.iter().any(|name| name == ROLLBACK_REPORT) {
        return Ok(());
    }
    if !matches!(identity.identity().stage, Stage::Member { .. }) {
        let what = "a peer has reported that the directory was rolled back".to_owned();
        return Err(DataDirError::LostHistory { path: disk.path(""), what });
    }
    identity.reincarnate(draw(), SuccessionCause::Rollback)?;
    disk.remove(ROLLBACK_REPORT).and_then(|()| disk.sync()).map_err(io)
}

/// The name of a recovery's marker, which contains the identity that the recovery replaces.
pub(super) fn replaced_identity(recovery: u32) -> String {
    format!("{REPLACED_IDENTITY_PREFIX}{recovery}")
}

/// Opens the subdirectory of the active recovery. Returns `None` if the directory was never
/// recovered, or if its identity is missing or damaged.
pub(super) fn find_active_dir(disk: &dyn Disk) -> Result<Option<Arc<dyn Disk>>, DataDirError> {
    let Some(name) = recovered_directory(disk)? else { return Ok(None) };
    match disk.subdirectory(&name) {
        Ok(active_dir) => Ok(Some(active_dir)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let what = "the identity file refers to this directory, but it is missing".to_string();
            Err(DataDirError::LostHistory { path: disk.path(&name), what })
        }
        Err(source) => Err(DataDirError::Io { path: disk.path(&name), source }),
    }
}

/// The name of the subdirectory that has the log and the snapshots, if there was a recovery. It
/// needs no lock, and reads only the identity.
///
/// # Errors
/// The disk failed, or a newer program wrote the identity.
pub fn recovered_directory(disk: &dyn Disk) -> Result<Option<String>, DataDirError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    if !IdentityFile::exists(disk).map_err(io)? {
        return Ok(None);
    }
    let recovery = match IdentityFile::open(disk) {
        Ok(file) => file.identity().recovery,
        Err(IdentityError::Damaged { .. }) => 0,
        Err(error) => return Err(error.into()),
    };
    Ok((recovery > 0).then(|| recovery_directory(recovery)))
}

/// Checks that neither `disk` nor the log directory has a data loss marker. A salvaged log looks
/// intact, so only the marker shows that entries were discarded.
///
/// # Errors
/// [`DataDirError::LostHistory`] if there is a marker; or the disk failed.
pub fn check_data_loss_marker(disk: &dyn Disk, log: Option<&dyn Disk>) -> Result<(), DataDirError> {
    for disk in [Some(disk), log].into_iter().flatten() {
        let path = disk.path("");
        let note = read_data_loss_marker(disk)
            .map_err(|source| DataDirError::Io { path: path.clone(), source })?;
        if let Some(account) = note {
            let account = account.lines().next().unwrap_or_default();
            let what = format!(
                "a repair discarded part of the log, or the directory was rolled back ({account})"
            );
            return Err(DataDirError::LostHistory { path, what });
        }
    }
    Ok(())
}

/// Refuses a directory with an unfinished restore.
pub(super) fn check_no_unfinished_restore(disk: &dyn Disk) -> Result<(), DataDirError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    match disk.list().map_err(io)?.iter().any(|name| name == RESTORE_MARKER) {
        true => Err(io(io::Error::other(error::UnfinishedRestore))),
        false => Ok(()),
    }
}

/// Opens the identity file. Returns `None` for a directory that no server has used, and an error
/// for one that has a server's data but no identity.
pub(super) fn find_identity(
    disk: &dyn Disk,
    log: Option<&dyn Disk>,
) -> Result<Option<IdentityFile>, DataDirError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    if IdentityFile::exists(disk).map_err(io)? {
        return Ok(Some(IdentityFile::open(disk)?));
    }
    check_no_unfinished_restore(disk)?;
    let names = disk.list().map_err(io)?;
    let directories = disk.subdirectories().map_err(io)?;
    let has_file = |is_it: fn(&str) -> bool| names.iter().any(|name| is_it(name));
    let has_snapshots = || -> io::Result<bool> {
        let is_there = directories.iter().any(|name| name == SNAPSHOTS);
        Ok(is_there && !disk.subdirectory(SNAPSHOTS)?.list()?.is_empty())
    };
    // Each of these is created after the identity, so it proves that the identity was lost.
    let what = if log.map_or(Ok(false), wal::Wal::exists).map_err(io)? {
        "a log"
    } else if has_file(|name| name == INITIAL_CLUSTER) {
        "an initial cluster configuration"
    } else if has_file(|name| name == peer_epochs::NAME) {
        "a peer epochs file"
    } else if has_file(|name| name.starts_with(REPLACED_IDENTITY_PREFIX))
        || directories.iter().any(|name| name.starts_with(RECOVERY_DIR_PREFIX))
    {
        "a quorum-loss recovery"
    } else if has_snapshots().map_err(io)? {
        "a snapshot"
    } else {
        return Ok(None);
    };
    let what = format!("found {what} but no identity file");
    Err(DataDirError::LostHistory { path: disk.path(""), what })
}

/// Reads the initial cluster, and checks it against the cluster ID in the identity's `stage`.
pub(super) fn find_initial_cluster(
    disk: &dyn Disk,
    stage: Stage,
) -> Result<Option<InitialCluster>, DataDirError> {
    let cluster = match stage {
        Stage::New => return Ok(None),
        Stage::Agreed(cluster) | Stage::Joined(cluster) => cluster,
        Stage::Member { cluster, .. } => cluster,
    };
    let initial_cluster = read_initial_cluster(disk)?;
    if initial_cluster.cluster_id() != cluster {
        let what =
            "the initial cluster configuration does not match the cluster id in the identity file"
                .to_string();
        return Err(DataDirError::LostHistory { path: disk.path(INITIAL_CLUSTER), what });
    }
    Ok(Some(initial_cluster))
}

pub(super) fn read_initial_cluster(disk: &dyn Disk) -> Result<InitialCluster, DataDirError> {
    let path = disk.path(INITIAL_CLUSTER);
    let damaged =
        |what: &str| DataDirError::LostHistory { path: path.clone(), what: what.to_string() };
    // A missing permission or a lack of descriptors is no damage.
    let file = disk.open(INITIAL_CLUSTER).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => damaged(&source.to_string()),
        _ => DataDirError::Io { path: path.clone(), source },
    })?;
    let read = |file: &dyn File| -> io::Result<Vec<u8>> {
        let length = file.len()?.min(INITIAL_CLUSTER_BYTES_MAX);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        wal::disk::read_exact_at(file, &mut bytes, 0)?;
        Ok(bytes)
    };
    let bytes = read(file.as_ref()).map_err(|error| damaged(&error.to_string()))?;
    let (body, checksum) = bytes.split_last_chunk::<4>().ok_or_else(|| damaged("it is empty"))?;
    if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
        return Err(damaged("checksum mismatch"));
    }
    postcard::from_bytes(body).map_err(|error| damaged(&format!("{error:?}")))
}
