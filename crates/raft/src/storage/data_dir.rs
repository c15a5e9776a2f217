//! A server's data directory: whose it is, and the durable steps from an empty directory to a
//! member of a founded cluster. Opening never creates what should be there: a founded server
//! without a log, or a log without an identity, lost something and must not pretend otherwise.

use std::io;
use std::sync::Arc;

use wal::{Disk, File};

use super::atomic_file::{lock_data_dir, replace_file};
use super::data_loss_marker::{read_data_loss_marker, write_data_loss_marker};
use super::identity::{Identity, IdentityError, IdentityFile, Stage};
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
/// What the names of identities begin with that a recovery has replaced.
pub(super) const REPLACED_IDENTITY_PREFIX: &str = "identity.before-";
/// What the names of directories begin with that hold what counts since a recovery.
pub(super) const RECOVERY_DIR_PREFIX: &str = "recovered-";
/// Exists from the first step of a restore to the last, which renames it to the identity.
pub(super) const RESTORE_MARKER: &str = "restoring";
/// Release 0.1.2 and earlier ones left this file if a peer reported a rollback.
const ROLLBACK_REPORT: &str = "accused";
pub(super) const LOG: &str = "log";
pub(super) const SNAPSHOTS: &str = "snapshots";

/// The list of the first members is small; a longer file is none.
const INITIAL_CLUSTER_BYTES_MAX: u64 = 1 << 20;

/// An open data directory; nobody else can open it meanwhile.
#[derive(Debug)]
pub struct DataDir {
    /// The directory of the lock and the identity.
    pub(super) root: Arc<dyn Disk>,
    /// Where everything but lock and identity lies.
    active_dir: Arc<dyn Disk>,
    identity: IdentityFile,
    /// What the identity's stage speaks of.
    initial_cluster: Option<InitialCluster>,
    peer_epochs: PeerEpochs,
    lock: Arc<wal::Lock>,
}

impl DataDir {
    /// Opens the directory of server `id` in the cluster called `name`, or in whichever it belongs
    /// to. An empty one becomes that server's, with the incarnation that `draw` gives. Each opening
    /// that succeeds counts as a boot, with another number that `draw` gives, by which it is told
    /// from one of an older copy; one that fails leaves the directory as it was.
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
        // From here on it is the right directory: this start counts.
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

    /// Who this server is.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        self.identity.identity()
    }

    /// Whether this server is a member of a cluster that exists, and has a log.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        matches!(self.identity().stage, Stage::Member { .. })
    }

    /// Whether one of the two copies of the identity was damaged when it was opened. Nothing was
    /// lost with it, and both are whole again.
    #[must_use]
    pub fn identity_was_repaired(&self) -> bool {
        self.identity.was_repaired()
    }

    /// Which starts of other servers were seen.
    #[must_use]
    pub fn peer_epochs(&self) -> &PeerEpochs {
        &self.peer_epochs
    }

    /// Which starts of other servers were seen, to note another.
    pub fn peer_epochs_mut(&mut self) -> &mut PeerEpochs {
        &mut self.peer_epochs
    }

    /// Makes durable that this directory is an older copy of what it was: others have seen a later
    /// start. No later start of it takes part; what it promised in between is not known.
    ///
    /// # Errors
    /// The disk failed.
    pub fn mark_rolled_back(&self, account: &str) -> Result<DataDirError, DataDirError> {
        let path = self.active_dir.path("");
        let io = |source| DataDirError::Io { path: path.clone(), source };
        write_data_loss_marker(self.active_dir.as_ref(), account).map_err(io)?;
        Ok(DataDirError::LostHistory { path: self.active_dir.path(""), what: account.to_string() })
    }

    /// Makes durable that this server has another incarnation, with the same log, term and vote. As
    /// the previous one it must never speak again.
    ///
    /// # Errors
    /// The disk failed. The next start tells which of the two it is.
    pub fn reincarnate(&mut self, incarnation: Incarnation) -> Result<(), DataDirError> {
        Ok(self.identity.reincarnate(incarnation)?)
    }

    /// The cluster lists this server in its present incarnation, for good.
    ///
    /// # Errors
    /// The disk failed.
    pub fn forget_previous_incarnation(&mut self) -> Result<(), DataDirError> {
        Ok(self.identity.forget_previous()?)
    }

    /// What the cluster was founded with that this server agreed to, belongs to, or was taken into.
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

    /// Where it is noted what could not be read.
    pub(super) fn notes(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.active_dir)
    }

    /// What the last life of this server could not read.
    pub(super) fn unreadable_segments(&self) -> Result<UnreadableSegments, DataDirError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(""), source };
        unreadable_segments(self.active_dir.as_ref()).map_err(io)
    }

    pub(super) fn clear_unreadable_segments(&self) -> Result<(), DataDirError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(""), source };
        clear_unreadable_segments(self.active_dir.as_ref()).map_err(io)
    }

    /// The path of something in the directory.
    pub(super) fn path(&self, name: &str) -> String {
        self.active_dir.path(name)
    }

    /// Held while anything may still touch the directory.
    pub(super) fn lock(&self) -> &Arc<wal::Lock> {
        &self.lock
    }
}

/// Writes the list of the first members, replacing the file whole.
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

/// The name of the directory that holds what counts since a recovery.
pub(super) fn recovery_directory(recovery: u32) -> String {
    format!("{RECOVERY_DIR_PREFIX}{recovery}")
}

/// A recovery that was marked as one that may count, and then interrupted, does not: what it was
/// made of goes on from here.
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

/// Gives up the incarnation of a directory that an earlier release has marked as rolled back.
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
    identity.reincarnate(identity.identity().member.incarnation.after_rollback(draw().0))?;
    disk.remove(ROLLBACK_REPORT).and_then(|()| disk.sync()).map_err(io)
}

/// The name under which the identity is kept that a recovery replaces.
pub(super) fn replaced_identity(recovery: u32) -> String {
    format!("{REPLACED_IDENTITY_PREFIX}{recovery}")
}

/// Where everything but lock and identity lies: `None` if beside them, as in every directory that
/// was never recovered. Where the identity cannot be read, nothing says otherwise.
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

/// A directory whose log was made to open again without what it lost looks whole, but for a note,
/// in it or in that of its log.
///
/// # Errors
/// [`DataDirError::LostHistory`] if it is there; or the disk failed.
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

/// Refuses the directory of a restore that did not come to its end.
pub(super) fn check_no_unfinished_restore(disk: &dyn Disk) -> Result<(), DataDirError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    match disk.list().map_err(io)?.iter().any(|name| name == RESTORE_MARKER) {
        true => Err(io(io::Error::other(error::UnfinishedRestore))),
        false => Ok(()),
    }
}

/// Who the server is whose directory this is; `None` if nothing in it says that it is anybody's.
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
    // Each is made after the identity, so it has been there.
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

/// What a server agreed to, which must be what its identity says that it agreed to.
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
    let file = disk.open(INITIAL_CLUSTER).map_err(|error| damaged(&error.to_string()))?;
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
