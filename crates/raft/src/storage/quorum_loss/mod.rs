//! Quorum-loss recovery: creates a single-server cluster from the data directory of a server whose
//! cluster has permanently lost its majority. The new cluster has a new cluster ID and the server
//! has a new incarnation, so no member of the old cluster can vote in it or count toward its
//! quorum.
//!
//! The new cluster is written to a subdirectory, next to the old data:
//!
//! ```text
//! identity                      names the active recovery, N
//! identity.before-N             the recovery marker: a copy of the replaced identity, or a
//!                               placeholder if that was lost
//! founding, log/, snapshots/    the old data, which a recovery never modifies
//! recovered-N/                  founding, log/ and snapshots/ of the new cluster
//! recovered-N/former-members    the other members of the old cluster
//! recovered-N/scratch/          a working copy of the old log, empty afterwards
//! ```
//!
//! # Steps
//!
//! 1. Load the newest intact snapshot and apply the whole log after it. Entries that are not known
//!    to be committed are applied too, because the lost servers may have committed them.
//! 2. Skip a [`Gap`] of indexes, and write the state to `recovered-N/` as a snapshot with an empty
//!    log after it. The new log thus has no entry or configuration of the old cluster.
//! 3. Write the recovery marker `identity.before-N`.
//! 4. Replace `identity` with one that names recovery N. This rename is the commit point.
//!
//! # Crash safety
//!
//! Each step is durable before the next begins. After a crash before the rename, the identity still
//! selects the old data, and the next attempt removes the marker and then clears `recovered-N/`.
//! After the rename, it selects the complete new cluster.
//!
//! If the identity is lost, it is unknown which recovery was committed, so nothing is deleted. The
//! latest recovery with a marker is used as the source, and the result gets an unused number.
//!
//! The `restore` module creates a cluster from a saved snapshot, in an empty directory. The
//! `stopped` module only reads the state, for a backup.

mod error;
mod former_members;
mod restore;
mod stopped;
mod surviving_state;
mod target;

use std::io;
use std::sync::Arc;

use surviving_state::{RecoverySource, SurvivingState};
use target::{InitialState, RecoveryTarget, cluster_of_one, first_identity};
use wal::Disk;

use super::atomic_file::lock_data_dir;
use super::data_dir::{
    DataDirError, INITIAL_CLUSTER, LOCK, LOG, RECOVERY_DIR_PREFIX, REPLACED_IDENTITY_PREFIX,
    check_no_unfinished_restore, find_active_dir, find_initial_cluster, read_initial_cluster,
    recovery_directory, replaced_identity,
};
use super::data_loss_marker::read_data_loss_marker;
use super::identity::{Identity, IdentityError, IdentityFile, NAME, Stage};
use super::log_store::LogOptions;
use crate::bootstrap::{ClusterId, InitialCluster};
use crate::node::{Configuration, Incarnation, Member, NodeId, Position, Term};
use crate::storage::state_machine::StateMachine;

pub use error::QuorumLossError;
pub use restore::{
    RestoreOptions, check_restore_disk, check_restore_target, restore_loaded, restore_member,
    restore_snapshot, restore_snapshot_reserving, restore_staged_member, restore_streamed,
};
pub use stopped::StoppedState;
pub use target::{Gap, StreamedState};

/// Computes the ID by which clients know a member.
type MemberNumber = fn(&Configuration, Member) -> u64;

/// The operator's options for a recovery. The cluster name and the server ID must match those in
/// the data directory, if it records them.
#[derive(Clone, Debug, Default)]
pub struct RecoveryOptions {
    /// The name of the cluster.
    pub cluster: Option<String>,
    /// The server's ID. It is required if the identity is lost.
    pub id: Option<NodeId>,
    /// The server's new address. The default is its address in the old cluster.
    pub address: Option<String>,
}

/// The outcome of a recovery: the data that was found, kept and lost.
#[derive(Clone, Debug)]
pub struct RecoveryReport {
    /// The old member, if its identity is readable.
    pub before: Option<Member>,
    /// The member of the new cluster.
    pub server: Member,
    /// The server's address in the new cluster.
    pub address: String,
    /// The name of the cluster, which a recovery does not change.
    pub cluster: String,
    /// The ID of the old cluster, if it is readable.
    pub old_cluster: Option<ClusterId>,
    /// The ID of the new cluster.
    pub new_cluster: ClusterId,
    /// The latest configuration of the old cluster in this directory.
    pub members: Configuration,
    /// The position of the newest readable snapshot. All entries up to it were committed.
    pub snapshot: Option<Position>,
    /// The position before the log's first entry and that of its last entry, if there is a log.
    pub log: Option<(Position, Position)>,
    /// The highest term that the directory records.
    pub term: Term,
    /// The last entry that was applied to the recovered state.
    pub kept: Position,
    /// The number of indexes after `kept` that the new cluster skips.
    pub gap: u64,
    /// A description of each loss or damage that was found.
    pub losses: Vec<String>,
    /// The directory in which the old data remains.
    pub old_path: String,
    /// The directory of the new cluster's data.
    pub new_path: String,
}

/// A recovery that is prepared but not yet committed. It holds the lock of the data directory.
#[derive(Debug)]
pub struct QuorumLossRecovery {
    disk: Arc<dyn Disk>,
    target: RecoveryTarget,
    identity: Identity,
    report: RecoveryReport,
    _lock: Arc<wal::Lock>,
}

impl QuorumLossRecovery {
    /// Writes a single-server cluster with all the state that can be recovered from `disk`, without
    /// changing the existing data. `empty` creates the state machine to which the log's first entry
    /// is applied, and `draw` generates the server's new incarnation.
    ///
    /// # Errors
    /// The directory is in use or is not a data directory, `wanted` contradicts it, or no state can
    /// be recovered. The files written so far are removed.
    pub fn prepare<M: StateMachine>(
        disk: Arc<dyn Disk>,
        wanted: &RecoveryOptions,
        options: &LogOptions,
        empty: impl FnOnce() -> M,
        draw: impl FnOnce() -> Incarnation,
        gap: Gap<M>,
    ) -> Result<Self, QuorumLossError> {
        Self::prepare_with(disk, wanted, options, empty, draw, |_| Ok(gap))
    }

    /// Like [`prepare`](Self::prepare), but `gap` computes the gap from the surviving state.
    ///
    /// # Errors
    /// The errors of `prepare`, and the error that `gap` returns.
    pub fn prepare_with<M: StateMachine, E: From<QuorumLossError>>(
        disk: Arc<dyn Disk>,
        wanted: &RecoveryOptions,
        options: &LogOptions,
        empty: impl FnOnce() -> M,
        draw: impl FnOnce() -> Incarnation,
        gap: impl FnOnce(&M) -> Result<Gap<M>, E>,
    ) -> Result<Self, E> {
        Self::prepare_numbered(disk, (wanted, None), options, empty, draw, gap)
    }

    /// Like [`prepare_with`](Self::prepare_with). The new member claims the ID that `number` gives
    /// the old one.
    ///
    /// # Errors
    /// As for `prepare_with`.
    #[doc(hidden)]
    pub fn prepare_numbered<M: StateMachine, E: From<QuorumLossError>>(
        disk: Arc<dyn Disk>,
        (wanted, number): (&RecoveryOptions, Option<MemberNumber>),
        options: &LogOptions,
        empty: impl FnOnce() -> M,
        draw: impl FnOnce() -> Incarnation,
        gap: impl FnOnce(&M) -> Result<Gap<M>, E>,
    ) -> Result<Self, E> {
        check_is_data_dir(disk.as_ref())?;
        let lock = Arc::new(lock_data_dir(disk.as_ref()).map_err(QuorumLossError::from)?);
        check_no_unfinished_restore(disk.as_ref()).map_err(QuorumLossError::from)?;
        let old = OldServer::find(&disk, wanted)?;
        super::quarantine::check_not_quarantined(old.active_dir.as_ref())?;
        remove_marker(disk.as_ref(), old.recovery).map_err(QuorumLossError::from)?;
        let (target, scratch) =
            RecoveryTarget::open(&disk, old.recovery).map_err(QuorumLossError::from)?;
        let source = RecoverySource {
            active_dir: Arc::clone(&old.active_dir),
            scratch: &scratch,
            lock: &lock,
            options,
            spill: None,
        };
        let made = old.write_new_cluster(&source, &target, (wanted, number), empty, draw, gap);
        match made {
            Ok((identity, report)) => {
                Ok(Self { disk: Arc::clone(&disk), target, identity, report, _lock: lock })
            }
            Err(error) => {
                // The original error matters more, and the next attempt clears the target again.
                let _ = target.clear();
                Err(error)
            }
        }
    }

    /// Describes the result that [`carry_out`](Self::carry_out) would have.
    #[must_use]
    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Commits the recovery. The server then no longer belongs to the old cluster.
    ///
    /// # Errors
    /// The disk failed. The directory belongs to either the old or the new cluster; another attempt
    /// shows which.
    pub fn carry_out(self) -> Result<RecoveryReport, QuorumLossError> {
        mark_recovery(self.disk.as_ref(), self.identity.recovery)
            .map_err(|source| DataDirError::Io { path: self.disk.path(NAME), source })?;
        IdentityFile::put(self.disk.as_ref(), self.identity)?;
        Ok(self.report)
    }

    /// Removes the files of the prepared cluster.
    ///
    /// # Errors
    /// The disk failed. The remaining files are harmless.
    pub fn abandon(self) -> Result<(), QuorumLossError> {
        Ok(self.target.clear()?)
    }
}

/// Durably removes the marker that an interrupted attempt at this recovery may have left. This must
/// precede clearing its directory, which the marker would select if the identity is lost later.
fn remove_marker(disk: &dyn Disk, recovery: u32) -> Result<(), DataDirError> {
    let marker = replaced_identity(recovery);
    let remove = || -> io::Result<()> {
        if disk.list()?.contains(&marker) {
            disk.remove(&marker)?;
        }
        // An earlier attempt may have removed the marker and crashed before its sync.
        disk.sync()
    };
    remove().map_err(|source| DataDirError::Io { path: disk.path(&marker), source })
}

/// Durably writes the marker of a recovery that is about to be committed. The marker contains a
/// copy of the old identity file, if that is readable.
fn mark_recovery(disk: &dyn Disk, recovery: u32) -> io::Result<()> {
    let copy = replaced_identity(recovery);
    let mut bytes = Vec::new();
    if IdentityFile::exists(disk)? {
        let old = disk.open(NAME)?;
        bytes.resize(usize::try_from(old.len()?).unwrap_or(0), 0);
        if wal::disk::read_exact_at(old.as_ref(), &mut bytes, 0).is_err() {
            bytes.clear();
        }
    }
    if bytes.is_empty() {
        bytes.extend_from_slice(NO_IDENTITY);
    }
    let new = disk.create(&copy)?;
    wal::disk::write_all_at(new.as_ref(), &bytes, 0)?;
    new.sync_all()?;
    disk.sync()
}

/// The contents of a recovery marker if the old identity file is missing or unreadable.
const NO_IDENTITY: &[u8] = b"the identity that this recovery replaced was gone\n";

/// Checks that `disk` is a data directory. This must precede locking, which creates the lock file.
fn check_is_data_dir(disk: &dyn Disk) -> Result<(), QuorumLossError> {
    let path = disk.path("");
    let names = disk.list().map_err(|source| DataDirError::Io { path: path.clone(), source })?;
    let directories = disk.subdirectories();
    let directories =
        directories.map_err(|source| DataDirError::Io { path: path.clone(), source })?;
    let is_server_file = |name: &String| {
        [LOCK, NAME, INITIAL_CLUSTER].contains(&name.as_str())
            || name.starts_with(REPLACED_IDENTITY_PREFIX)
    };
    let was_recovered = directories.iter().any(|name| name.starts_with(RECOVERY_DIR_PREFIX));
    match was_recovered || names.iter().any(is_server_file) {
        true => Ok(()),
        false => Err(QuorumLossError::NoServer { path }),
    }
}

/// The server and the cluster to which the directory belongs before the recovery.
struct OldServer {
    path: String,
    active_dir: Arc<dyn Disk>,
    id: NodeId,
    member: Option<Member>,
    initial_cluster: Option<InitialCluster>,
    cluster: String,
    /// The number of the recovery that is being prepared.
    recovery: u32,
    losses: Vec<String>,
}

impl OldServer {
    fn find(disk: &Arc<dyn Disk>, wanted: &RecoveryOptions) -> Result<Self, QuorumLossError> {
        let path = disk.path("");
        let unknown = |what, option| QuorumLossError::Unknown { path: path.clone(), what, option };
        let mut losses = Vec::new();
        let identity = find_identity(disk.as_ref(), &mut losses)?;
        let recoveries = find_recoveries(disk.as_ref())?;
        let active_dir = match &identity {
            Some(_) => find_active_dir(disk.as_ref())?,
            None => recoveries.latest_active_dir(disk, &mut losses)?,
        };
        let active_dir = active_dir.unwrap_or_else(|| Arc::clone(disk));
        let member = identity.as_ref().map(|identity| identity.member);
        let id = match (member, wanted.id) {
            (Some(member), Some(wanted)) if member.id != wanted => {
                let found = member.id;
                return Err(DataDirError::OtherServer { path, found, wanted }.into());
            }
            (member, wanted) => member.map(|member| member.id).or(wanted),
        };
        let id = id.ok_or_else(|| unknown("the server id", "--id ID"))?;
        let stage = identity.as_ref().map(|identity| identity.stage);
        if stage.is_some_and(|stage| !matches!(stage, Stage::Member { .. })) {
            return Err(QuorumLossError::NeverServed { path, id });
        }
        let initial_cluster = match stage {
            Some(stage) => find_initial_cluster(active_dir.as_ref(), stage),
            None => read_initial_cluster(active_dir.as_ref()).map(Some),
        };
        let initial_cluster = note(initial_cluster, &mut losses)?.flatten();
        let cluster = match (&initial_cluster, &wanted.cluster) {
            (Some(initial_cluster), Some(given)) if initial_cluster.name != *given => {
                let (found, given) = (initial_cluster.name.clone(), given.clone());
                return Err(QuorumLossError::OtherCluster { path, found, given });
            }
            (Some(initial_cluster), _) => Some(initial_cluster.name.clone()),
            (None, given) => given.clone(),
        };
        let cluster = cluster.ok_or_else(|| unknown("the cluster name", "--cluster NAME"))?;
        note_data_loss_marker(active_dir.as_ref(), &mut losses)?;
        // Without an identity, any earlier recovery may be the active one, so this recovery takes
        // an unused number and overwrites none of them.
        let latest = identity.map_or(recoveries.highest, |identity| identity.recovery);
        let recovery = latest.saturating_add(1);
        Ok(Self { path, active_dir, id, member, initial_cluster, cluster, recovery, losses })
    }

    /// Durably writes the new cluster to `target`. Returns the identity that would activate it.
    fn write_new_cluster<M: StateMachine, E: From<QuorumLossError>>(
        mut self,
        source: &RecoverySource<'_>,
        target: &RecoveryTarget,
        (wanted, number): (&RecoveryOptions, Option<MemberNumber>),
        empty: impl FnOnce() -> M,
        draw: impl FnOnce() -> Incarnation,
        gap: impl FnOnce(&M) -> Result<Gap<M>, E>,
    ) -> Result<(Identity, RecoveryReport), E> {
        target.clear().map_err(QuorumLossError::from)?;
        let founders = self
            .initial_cluster
            .as_ref()
            .map(|initial_cluster| initial_cluster.configuration.clone());
        let founders = founders.unwrap_or_default();
        let why = |why| QuorumLossError::Nothing { path: self.path.clone(), why };
        let surviving: SurvivingState<M> = source.read_surviving(founders, empty, why)?;
        self.losses.extend(surviving.losses.iter().cloned());
        self.refuse_if_not_needed(&surviving.members)?;
        let address = wanted.address.clone();
        let address = address.or_else(|| surviving.members.address_of(self.id).map(str::to_string));
        let address = address.ok_or_else(|| QuorumLossError::Unknown {
            path: self.path.clone(),
            what: "the server address",
            option: "--addr HOST:PORT",
        })?;

        let server = Member { id: self.id, incarnation: draw() };
        let initial_cluster = cluster_of_one(&self.cluster, server, &address)?;
        let new_cluster = initial_cluster.cluster_id();
        let SurvivingState { machine, position, snapshot, log, term, members, .. } = surviving;
        let gap = gap(&machine)?;
        let skipped = gap.entries;
        let state = InitialState { machine, position, term, gap };
        let claimed = number.zip(self.member).map(|(number, old)| (server, number(&members, old)));
        let alone =
            initial_cluster.configuration.with_claimed_ids(Vec::from_iter(claimed), Vec::new());
        let alone = alone.map_err(QuorumLossError::from)?;
        former_members::write(target.active_dir.as_ref(), &members, self.id)
            .map_err(QuorumLossError::from)?;
        let stage = target.write(&initial_cluster, alone, state, source.lock, source.options)?;

        let identity = first_identity(server, stage, self.recovery);
        let report = RecoveryReport {
            before: self.member,
            server,
            address,
            cluster: self.cluster,
            old_cluster: self.initial_cluster.as_ref().map(InitialCluster::cluster_id),
            new_cluster,
            members,
            snapshot,
            log,
            term,
            kept: position,
            gap: skipped,
            losses: self.losses,
            old_path: self.active_dir.path(""),
            new_path: target.path(),
        };
        Ok((identity, report))
    }

    /// Refuses the recovery if this server is the only voter and has lost nothing, because a normal
    /// start then serves the same data.
    fn refuse_if_not_needed(&self, members: &Configuration) -> Result<(), QuorumLossError> {
        let is_alone = !members.is_joint()
            && members.reservations().is_empty()
            && members.voters_required().is_none()
            && matches!(members.voters(), [voter] if Some(voter.member) == self.member);
        match is_alone && self.losses.is_empty() {
            true => Err(QuorumLossError::NotNeeded { path: self.path.clone(), id: self.id }),
            false => Ok(()),
        }
    }
}

/// Reads the identity. If it is missing or damaged, adds that to `losses` and returns `None`.
fn find_identity(
    disk: &dyn Disk,
    losses: &mut Vec<String>,
) -> Result<Option<Identity>, QuorumLossError> {
    let path = disk.path("");
    let io = |source| DataDirError::Io { path: path.clone(), source };
    if IdentityFile::exists(disk).map_err(io)? {
        match IdentityFile::open(disk) {
            Ok(file) => return Ok(Some(file.identity().clone())),
            Err(error @ IdentityError::Damaged { .. }) => losses.push(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    } else {
        losses.push(format!("{}: the identity file is missing", disk.path(NAME)));
    }
    Ok(None)
}

/// The numbers of the earlier recoveries that have left files in the directory.
struct Recoveries {
    /// The highest number, whether or not that recovery was committed; 0 if there is none.
    highest: u32,
    /// The recoveries that have a directory, in ascending order.
    made: Vec<u32>,
    /// The recoveries that have a marker and so may have been committed, in ascending order.
    marked: Vec<u32>,
}

fn find_recoveries(disk: &dyn Disk) -> Result<Recoveries, QuorumLossError> {
    let io = |source| DataDirError::Io { path: disk.path(""), source };
    let numbers = |names: Vec<String>, prefix: &str| -> Vec<u32> {
        let number = |name: &String| name.strip_prefix(prefix)?.parse().ok();
        let mut numbers: Vec<u32> = names.iter().filter_map(number).collect();
        numbers.sort_unstable();
        numbers
    };
    let made = numbers(disk.subdirectories().map_err(io)?, RECOVERY_DIR_PREFIX);
    let marked = numbers(disk.list().map_err(io)?, REPLACED_IDENTITY_PREFIX);
    let highest = made.iter().chain(&marked).copied().max().unwrap_or_default();
    Ok(Recoveries { highest, made, marked })
}

impl Recoveries {
    /// Infers the active directory when the identity is lost. It is that of the latest recovery
    /// with a marker or, if there is no marker, that of the latest complete recovery.
    fn latest_active_dir(
        &self,
        disk: &Arc<dyn Disk>,
        losses: &mut Vec<String>,
    ) -> Result<Option<Arc<dyn Disk>>, QuorumLossError> {
        let open = |number: u32| -> Result<Arc<dyn Disk>, DataDirError> {
            let name = recovery_directory(number);
            disk.subdirectory(&name)
                .map_err(|source| DataDirError::Io { path: disk.path(&name), source })
        };
        let latest = match self.marked.last() {
            Some(marked) if !self.made.contains(marked) => {
                let why = format!("{} is missing", disk.path(&recovery_directory(*marked)));
                return Err(QuorumLossError::Nothing { path: disk.path(""), why });
            }
            Some(marked) => Some((*marked, open(*marked)?)),
            None => {
                let mut whole = None;
                for number in self.made.iter().rev().copied() {
                    let active_dir = open(number)?;
                    let names = active_dir
                        .list()
                        .map_err(|source| DataDirError::Io { path: active_dir.path(""), source })?;
                    // This file is written last, so the recovery is complete if it exists.
                    if names.iter().any(|name| name == INITIAL_CLUSTER) {
                        whole = Some((number, active_dir));
                        break;
                    }
                }
                whole
            }
        };
        Ok(latest.map(|(number, active_dir)| {
            losses.push(format!(
                "{}: the record of the active recovery is lost; using the latest recovery",
                disk.path(&recovery_directory(number))
            ));
            active_dir
        }))
    }
}

/// Adds the data loss that an earlier repair has recorded to `losses`.
fn note_data_loss_marker(
    active_dir: &dyn Disk,
    losses: &mut Vec<String>,
) -> Result<(), QuorumLossError> {
    let io = |source| DataDirError::Io { path: active_dir.path(LOG), source };
    let log = active_dir.subdirectory(LOG).map_err(io)?;
    for disk in [active_dir, log.as_ref()] {
        if let Some(report) = read_data_loss_marker(disk).map_err(io)? {
            let report = report.lines().next().unwrap_or_default();
            losses.push(format!("a repair discarded part of the log ({report})"));
        }
    }
    Ok(())
}

/// Turns a `LostHistory` error into an item of `losses`. Any other error aborts the recovery.
fn note<T>(
    found: Result<T, DataDirError>,
    losses: &mut Vec<String>,
) -> Result<Option<T>, QuorumLossError> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(DataDirError::LostHistory { path, what }) => {
            losses.push(format!("{path}: {what}"));
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}
