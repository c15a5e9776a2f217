//! Creates a new cluster from a saved snapshot, or from the state of another store.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use raft::bootstrap::{ClusterId, InitialCluster};
use raft::node::{Incarnation, Index, Member, Reservation, ReservedRole, SnapshotPoint};
use raft::storage::{
    Disk, Gap, LogOptions, RestoreOptions, SnapshotFile, StreamedState, restore_loaded,
    restore_streamed,
};

use super::first_revision::FirstRevision;
use super::new_cluster::{NewClusterError, offline_log_options};
use crate::config::Config;
use crate::machine::observed::Machine;
use crate::machine::{load_saved_store, write_imported};
use crate::server::error::ServeError;
use crate::server::layout::check_restore_directory;
use crate::store::{FeatureLevel, ImportedState, KeyVersion, Revision, Store};
use crate::value_files::ValueFiles;

/// More entries than a cluster writes between two backups.
const INDEX_GAP_MIN: u64 = 1 << 36;

/// The cluster that a restore creates.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// The name of the cluster, and its first server.
    pub first: RestoreOptions,
    /// The other members, which join when they start with empty directories.
    pub reserved: Vec<ReservedAddress>,
    /// The revision at which the cluster starts.
    pub revision: FirstRevision,
}

/// The peer address of a member that joins a restored cluster later.
#[derive(Clone, Debug)]
pub struct ReservedAddress {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether its peer URL is `https`.
    pub has_tls: bool,
}

/// The cluster that a restore has made.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    /// Its id.
    pub cluster_id: ClusterId,
    /// How far its revision is above the saved one.
    pub gap: u64,
    /// How far its log index is above the saved one.
    pub index_gap: u64,
}

/// Creates a cluster from a snapshot whose revision is `saved`, in an empty or missing directory.
/// `scratch` keeps the large values meanwhile.
///
/// # Errors
/// The directory is in use or not empty, the snapshot is corrupt, the disk failed, or there is no
/// safe first revision.
pub fn restore(
    directory: &Path,
    config: &Config,
    (snapshot, saved): (&SnapshotFile, Revision),
    scratch: Arc<ValueFiles>,
    plan: &RestorePlan,
) -> Result<Restored, NewClusterError> {
    let Prepared { disk, options, incarnation, reserved, gap, index_gap } =
        Prepared::new(directory, config, saved, plan)?;
    let load = |snapshot: &SnapshotFile| {
        let mut store = load_saved_store(snapshot, scratch)?;
        store.skip_revisions(gap);
        // Reservations need feature level 3.
        if !plan.reserved.is_empty() {
            store.raise_to_etcd_level();
        }
        Ok(Machine::new(store))
    };
    let skip = Gap { entries: index_gap, skip: Machine::skip_entries };
    let cluster_id = restore_loaded(
        &disk,
        (snapshot, load),
        &plan.first,
        &options,
        incarnation,
        skip,
        reserved,
    )?;
    Ok(Restored { cluster_id, gap, index_gap })
}

/// Like [`restore`], for an imported state with these keys, which must ascend.
///
/// # Errors
/// The same as for `restore`, or `keys` returned an error or an invalid key.
pub fn restore_imported(
    directory: &Path,
    config: &Config,
    state: &ImportedState,
    keys: impl ExactSizeIterator<Item = io::Result<KeyVersion>>,
    plan: &RestorePlan,
) -> Result<Restored, NewClusterError> {
    let Prepared { disk, options, incarnation, reserved, gap, index_gap } =
        Prepared::new(directory, config, state.revision(), plan)?;
    let mut state = state.clone();
    state.skip_ahead(index_gap, gap);
    let streamed = StreamedState {
        index: Index(state.applied()),
        version: state.level().0,
        write: |out: &mut dyn Write| write_imported(&state, keys, out),
    };
    let cluster_id =
        restore_streamed(&disk, streamed, &plan.first, &options, incarnation, reserved)?;
    Ok(Restored { cluster_id, gap, index_gap })
}

/// Like [`restore`], for a store with its history. The revision of `plan` must not skip any.
///
/// # Errors
/// The same as for `restore`.
pub fn restore_with_history(
    directory: &Path,
    config: &Config,
    mut store: Store,
    plan: &RestorePlan,
) -> Result<Restored, NewClusterError> {
    let Prepared { disk, options, incarnation, reserved, gap, index_gap } =
        Prepared::new(directory, config, store.revision(), plan)?;
    assert_eq!(gap, 0, "a history must reach the current revision");
    store.skip_entries(index_gap);
    let streamed = StreamedState {
        index: Index(store.applied()),
        version: store.level().0,
        write: move |out: &mut dyn Write| store.write_snapshot(out),
    };
    let cluster_id =
        restore_streamed(&disk, streamed, &plan.first, &options, incarnation, reserved)?;
    Ok(Restored { cluster_id, gap, index_gap })
}

/// Creates the directory of a member of `cluster`, with or without the state at a point. See
/// [`raft::storage::restore_member`].
///
/// # Errors
/// The directory is in use or not empty, or the disk failed.
pub fn restore_member(
    directory: &Path,
    config: &Config,
    member: (&InitialCluster, Member),
    state: Option<(SnapshotPoint, impl FnOnce(&mut dyn Write) -> io::Result<()>)>,
) -> Result<(), ServeError> {
    let failed = |source| ServeError::Data { path: directory.to_path_buf(), source };
    let disk: Arc<dyn Disk> = wal::RealDisk::open(directory).map_err(failed)?;
    let state = state.map(|(point, write)| {
        let index = point.position.index;
        (point, StreamedState { index, version: FeatureLevel::LARGE.0, write })
    });
    Ok(raft::storage::restore_member(&disk, member, state, &offline_log_options(config)?)?)
}

/// What the restores of one server need.
struct Prepared {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    incarnation: Incarnation,
    reserved: Vec<Reservation>,
    gap: u64,
    index_gap: u64,
}

impl Prepared {
    /// The directory is created last, so an error before that leaves nothing behind.
    fn new(
        directory: &Path,
        config: &Config,
        saved: Revision,
        plan: &RestorePlan,
    ) -> Result<Prepared, NewClusterError> {
        check_restore_directory(directory)?;
        let options = offline_log_options(config)?;
        let random = || getrandom::u64().map_err(ServeError::from);
        let reserve = |it: &ReservedAddress| {
            let id = random()?.max(1);
            Ok(Reservation::new(id, &it.address, it.has_tls, ReservedRole::Voter))
        };
        let reserved = plan.reserved.iter().map(reserve).collect::<Result<_, ServeError>>()?;
        let incarnation = Incarnation(random()?);
        let gap = plan.revision.gap(saved.0)?;
        // Lease IDs follow from log indexes, so those must not repeat even if revisions do.
        let index_gap = match plan.revision {
            FirstRevision::Clock(_) => gap,
            FirstRevision::Bump(_) => gap + INDEX_GAP_MIN + random()? % INDEX_GAP_MIN,
        };
        let failed = |source| ServeError::Data { path: directory.to_path_buf(), source };
        let disk = wal::RealDisk::open(directory).map_err(failed)?;
        Ok(Prepared { disk, options, incarnation, reserved, gap, index_gap })
    }
}
