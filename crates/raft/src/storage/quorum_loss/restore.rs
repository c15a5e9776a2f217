//! Creates a cluster from a saved snapshot, in an empty data directory.
//!
//! 1. The marker file `restoring` is made durable. No server starts on a directory that has it.
//! 2. The snapshot, the log and `founding` are written, as in a recovery.
//! 3. The identity is written into the marker, and the marker is renamed to `identity`.
//!
//! The rename is atomic, so the marker and the identity never exist together. No server has
//! therefore used the data in a directory with a marker, and the next restore may remove it. The
//! identity of a server that has only waited for a cluster becomes the marker in the same way.

use std::io::{self, Write};
use std::sync::Arc;

use wal::Disk;

use super::super::SnapshotError;
use super::super::atomic_file::lock_data_dir;
use super::super::data_dir::{DataDirError, INITIAL_CLUSTER, LOCK, LOG, RESTORE_MARKER, SNAPSHOTS};
use super::super::identity::{self, Identity, IdentityFile, Stage};
use super::super::log_store::LogOptions;
use super::super::peer_epochs::NAME as PEER_EPOCHS;
use super::super::snapshot_export::SnapshotFile;
use super::super::snapshot_store::staging::{LinkFile, StagedSnapshots};
use super::error::QuorumLossError;
use super::target::{
    Gap, InitialState, RecoveryTarget, StreamedState, cluster_of_one, first_identity,
};
use crate::bootstrap::{ClusterId, InitialCluster};
use crate::node::{
    Configuration, Incarnation, Member, NodeId, Position, Reservation, SnapshotPoint, Term,
};
use crate::storage::state_machine::StateMachine;

/// The directory that a newly created file system has at its root.
const LOST_AND_FOUND: &str = "lost+found";

/// Describes the cluster that a restore creates.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The name of the cluster.
    pub cluster: String,
    /// The ID of its only server.
    pub id: NodeId,
    /// The address at which peers reach that server.
    pub address: String,
    /// The minimum initial term.
    pub term: Term,
}

/// Checks that a directory listing is empty, or has only the files of an unfinished restore.
///
/// # Errors
/// [`QuorumLossError::NotEmpty`].
pub fn check_restore_target(path: &str, names: &[String]) -> Result<(), QuorumLossError> {
    let is_marked = names.iter().any(|name| name == RESTORE_MARKER);
    let is_foreign = |name: &&String| match name.as_str() {
        LOCK | LOST_AND_FOUND | RESTORE_MARKER => false,
        LOG | SNAPSHOTS => !is_marked,
        other => {
            !is_marked || ![INITIAL_CLUSTER, PEER_EPOCHS].contains(&other.trim_end_matches(".new"))
        }
    };
    match names.iter().filter(is_foreign).min() {
        Some(found) => Err(QuorumLossError::NotEmpty { path: path.into(), found: found.clone() }),
        None => Ok(()),
    }
}

/// Checks that a directory is empty, or has only the files of an unfinished restore, or those of a
/// server that has never had any data.
///
/// # Errors
/// [`QuorumLossError::NotEmpty`], or the directory cannot be read.
#[doc(hidden)]
pub fn check_restore_disk(disk: &dyn Disk) -> Result<(), QuorumLossError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    let mut names = disk.list().map_err(io)?;
    names.extend(disk.subdirectories().map_err(io)?);
    names.extend(disk.other_names().map_err(io)?);
    if names.iter().any(|name| name == identity::NAME) && has_only_waited(disk, &names) {
        names.retain(|name| name != identity::NAME);
        names.push(RESTORE_MARKER.to_owned());
    }
    check_restore_target(disk.path("").trim_end_matches('/'), &names)
}

/// The identity may be an old copy, so the log and the snapshots must be empty too.
fn has_only_waited(disk: &dyn Disk, names: &[String]) -> bool {
    let is_empty = |name: &&str| {
        let files = || disk.subdirectory(name).and_then(|directory| directory.list());
        !names.iter().any(|it| it == name) || files().is_ok_and(|it| it.iter().all(|it| it == LOCK))
    };
    IdentityFile::open(disk).is_ok_and(|it| !matches!(it.identity().stage, Stage::Member { .. }))
        && [LOG, SNAPSHOTS].iter().all(is_empty)
}

/// Creates the data directory of a new cluster with the state of a snapshot, and returns the
/// cluster's ID.
///
/// # Errors
/// The directory is in use or not empty, the snapshot is damaged, or the disk failed. The directory
/// is then unchanged, or marked so that no server starts on it, or (if only the last sync failed)
/// complete.
pub fn restore_snapshot<M: StateMachine>(
    disk: &Arc<dyn Disk>,
    snapshot: &SnapshotFile,
    wanted: &RestoreOptions,
    options: &LogOptions,
    incarnation: Incarnation,
    gap: Gap<M>,
) -> Result<ClusterId, QuorumLossError> {
    restore_snapshot_reserving(disk, snapshot, wanted, options, incarnation, gap, Vec::new())
}

/// Like [`restore_snapshot`], with reservations for the other members of the new cluster. See
/// [`Configuration::voters_required`](crate::node::Configuration::voters_required).
///
/// # Errors
/// As for `restore_snapshot`, or the reservations are invalid.
pub fn restore_snapshot_reserving<M: StateMachine>(
    disk: &Arc<dyn Disk>,
    snapshot: &SnapshotFile,
    wanted: &RestoreOptions,
    options: &LogOptions,
    incarnation: Incarnation,
    gap: Gap<M>,
    reserved: Vec<Reservation>,
) -> Result<ClusterId, QuorumLossError> {
    let source = (snapshot, SnapshotFile::restore);
    restore_loaded(disk, source, wanted, options, incarnation, gap, reserved)
}

/// Like [`restore_snapshot_reserving`]. `load` reads the state, and may change all of it except
/// its applied index.
///
/// # Errors
/// As for `restore_snapshot_reserving`.
#[doc(hidden)]
pub fn restore_loaded<M: StateMachine>(
    disk: &Arc<dyn Disk>,
    (snapshot, load): (&SnapshotFile, impl FnOnce(&SnapshotFile) -> Result<M, SnapshotError>),
    wanted: &RestoreOptions,
    options: &LogOptions,
    incarnation: Incarnation,
    gap: Gap<M>,
    reserved: Vec<Reservation>,
) -> Result<ClusterId, QuorumLossError> {
    restore_with(disk, wanted, incarnation, reserved, |target, cluster, members, lock| {
        let mut state = initial_state(snapshot, load(snapshot)?, gap)?;
        state.term = state.term.max(wanted.term);
        target.write(cluster, members, state, lock, options)
    })
}

/// Like [`restore_snapshot_reserving`], for a state that is not in memory as a whole.
///
/// # Errors
/// As for `restore_snapshot_reserving`, or `state` failed.
#[doc(hidden)]
pub fn restore_streamed(
    disk: &Arc<dyn Disk>,
    state: StreamedState<impl FnOnce(&mut dyn Write) -> io::Result<()>>,
    wanted: &RestoreOptions,
    options: &LogOptions,
    incarnation: Incarnation,
    reserved: Vec<Reservation>,
) -> Result<ClusterId, QuorumLossError> {
    restore_with(disk, wanted, incarnation, reserved, |target, cluster, configuration, lock| {
        let position = Position { index: state.index, term: Term(1) };
        let point = SnapshotPoint { position, configuration };
        target.write_streamed(cluster, &point, position.term.max(wanted.term), state, lock, options)
    })
}

/// Creates the data directory of `me`, one of several members that start `cluster` with the same
/// `state`. A member without the state receives it from the leader, and cannot lead before that.
///
/// # Errors
/// As for [`restore_streamed`].
#[doc(hidden)]
pub fn restore_member(
    disk: &Arc<dyn Disk>,
    (cluster, me): (&InitialCluster, Member),
    state: Option<(SnapshotPoint, StreamedState<impl FnOnce(&mut dyn Write) -> io::Result<()>>)>,
    options: &LogOptions,
) -> Result<(), QuorumLossError> {
    write_directory(disk, me, |target, lock| match state {
        Some((point, state)) => {
            target.write_streamed(cluster, &point, point.position.term, state, lock, options)
        }
        None => target.write_without_state(cluster, me, options),
    })
}

/// Like [`restore_member`], for the state in the staged snapshot of this name.
///
/// # Errors
/// As for [`restore_streamed`].
#[doc(hidden)]
pub fn restore_staged_member(
    disk: &Arc<dyn Disk>,
    (cluster, me): (&InitialCluster, Member),
    snapshot: (&StagedSnapshots, &str),
    link: LinkFile<'_>,
    options: &LogOptions,
) -> Result<(), QuorumLossError> {
    write_directory(disk, me, |target, _| target.link_staged(cluster, snapshot, link, options))
}

/// Restores a single-server cluster. `write` performs the second step of the restore.
fn restore_with(
    disk: &Arc<dyn Disk>,
    wanted: &RestoreOptions,
    incarnation: Incarnation,
    reserved: Vec<Reservation>,
    write: impl FnOnce(
        &RecoveryTarget,
        &InitialCluster,
        Configuration,
        &Arc<wal::Lock>,
    ) -> Result<Stage, QuorumLossError>,
) -> Result<ClusterId, QuorumLossError> {
    let server = Member { id: wanted.id, incarnation };
    let initial_cluster = cluster_of_one(&wanted.cluster, server, &wanted.address)?;
    let members = initial_cluster.configuration.awaiting(reserved)?;
    write_directory(disk, server, |target, lock| write(target, &initial_cluster, members, lock))?;
    Ok(initial_cluster.cluster_id())
}

/// Performs the three steps of a restore. `write` is the second.
fn write_directory(
    disk: &Arc<dyn Disk>,
    server: Member,
    write: impl FnOnce(&RecoveryTarget, &Arc<wal::Lock>) -> Result<Stage, QuorumLossError>,
) -> Result<(), QuorumLossError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    let lock = Arc::new(lock_data_dir(disk.as_ref())?);
    check_restore_disk(disk.as_ref())?;
    mark(disk.as_ref()).map_err(io)?;

    let target = RecoveryTarget::at(Arc::clone(disk)).map_err(io)?;
    target.clear_subdirectories()?;
    let stage = write(&target, &lock).inspect_err(|_| {
        // Free the space, in case the disk is full. If this fails too, the next restore does it.
        let _ = target.clear_subdirectories();
    })?;
    Ok(commit(disk.as_ref(), &first_identity(server, stage, 0)).map_err(io)?)
}

fn initial_state<M: StateMachine>(
    snapshot: &SnapshotFile,
    machine: M,
    gap: Gap<M>,
) -> Result<InitialState<M>, QuorumLossError> {
    let mut position = snapshot.metadata().position;
    if machine.applied() != position.index {
        let what = "the applied index of the state does not match the snapshot header";
        return Err(snapshot.damaged(&io::Error::other(what)).into());
    }
    // A stale snapshot may be older than the first entry, and only index 0 has term 0.
    position.term = position.term.max(Term(1));
    Ok(InitialState { machine, position, term: position.term, gap })
}

fn mark(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.list()?;
    let has = |wanted| names.iter().any(|name| name == wanted);
    if has(identity::NAME) {
        disk.rename(identity::NAME, RESTORE_MARKER)?;
    } else if !has(RESTORE_MARKER) {
        disk.create(RESTORE_MARKER)?.sync_all()?;
    }
    if has(PEER_EPOCHS) {
        disk.remove(PEER_EPOCHS)?;
    }
    // A link may lead to the log of another directory, of which this one is a copy.
    if disk.other_names()?.iter().any(|name| name == LOG) {
        disk.remove(LOG)?;
    }
    disk.sync()
}

fn commit(disk: &dyn Disk, identity: &Identity) -> io::Result<()> {
    let marker = disk.open(RESTORE_MARKER)?;
    IdentityFile::write_new(marker.as_ref(), identity)?;
    marker.sync_all()?;
    disk.rename(RESTORE_MARKER, identity::NAME)?;
    disk.sync()
}
