//! A new cluster out of the directory of a server that does not run, or out of a saved snapshot:
//! with the settings that a start would use, and the store as the state machine.

#![allow(clippy::result_large_err, reason = "a process restores or recovers only once")]

mod first_revision;
mod new_cluster;
mod restore;
pub(super) mod staging;
mod stopped;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raft::node::{Configuration, Incarnation, Member};
use raft::storage::{
    DataDirError, Gap, QuorumLossError, QuorumLossRecovery, RecoveryOptions, RecoveryReport,
};

use super::error::ServeError;
use super::layout::Layout;
use crate::config::Config;
use crate::service::{Machine, member_number};
use crate::store::{Revision, Store, StoreLimits};

pub(super) use self::first_revision::clock_term;
pub use self::first_revision::{
    FirstRevision, FirstRevisionError, first_term, long_revision_warning,
};
pub use self::new_cluster::NewClusterError;
use self::new_cluster::offline_log_options;
pub use self::restore::{
    ReservedAddress, RestorePlan, Restored, restore, restore_imported, restore_member,
    restore_with_history,
};
use self::stopped::STATELESS;
pub use self::stopped::StoppedMember;

fn choose_gap(saved: Revision, min_revision: Option<u64>) -> Result<Gap<Machine>, NewClusterError> {
    Ok(Gap { entries: FirstRevision::Clock(min_revision).gap(saved.0)?, skip: Machine::skip_ahead })
}

/// A new cluster that was made out of a directory and does not count yet.
#[derive(Debug)]
pub struct Recovery {
    recovery: QuorumLossRecovery,
    directory: PathBuf,
    salvaged: Salvaged,
}

/// What a recovery keeps of the store.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Salvaged {
    /// The last revision of the old cluster that is kept.
    pub revision: Revision,
    /// The keys of that revision that are dropped, because their values are damaged.
    pub lost_keys: Vec<Bytes>,
}

/// Makes a cluster of one server out of the directory of one whose cluster has lost its majority
/// for good. Nothing of what is there is changed before it is carried out.
///
/// # Errors
/// There is no such directory, it is no server's or in use, what was said contradicts it, or
/// nothing in it can be served. Or the system clock, which determines the first revision of the new
/// cluster, is implausible or behind the saved revision. That revision is at least `min_revision`.
pub fn prepare_recovery(
    directory: &Path,
    config: &Config,
    wanted: &RecoveryOptions,
    min_revision: Option<u64>,
) -> Result<Recovery, NewClusterError> {
    prepare(directory, config, wanted, min_revision, None)
}

/// Like [`prepare_recovery`], but the member keeps its ID in etcd's API.
///
/// # Errors
/// The same as for `prepare_recovery`.
pub fn prepare_forced_cluster(
    directory: &Path,
    config: &Config,
    wanted: &RecoveryOptions,
) -> Result<Recovery, ServeError> {
    prepare(directory, config, wanted, None, Some(member_number)).map_err(serve_error)
}

fn serve_error(error: NewClusterError) -> ServeError {
    match error {
        NewClusterError::Serve(error) => error,
        NewClusterError::FirstRevision(error) => ServeError::Runtime(io::Error::other(error)),
    }
}

fn prepare(
    directory: &Path,
    config: &Config,
    wanted: &RecoveryOptions,
    min_revision: Option<u64>,
    number: Option<fn(&Configuration, Member) -> u64>,
) -> Result<Recovery, NewClusterError> {
    let directory = &Layout::Flat.locate(directory)?;
    let failed = |source| ServeError::Data { path: directory.clone(), source };
    // To open a disk makes its directory, and here that would hide a mistake.
    if !fs::metadata(directory).map_err(failed)?.is_dir() {
        return Err(failed(io::ErrorKind::NotADirectory.into()).into());
    }
    super::log_directory::refuse_interrupted_move(directory).map_err(failed)?;
    super::refuse_shared_log(directory).map_err(failed)?;
    let disk = wal::RealDisk::open(directory).map_err(failed)?;
    let options = offline_log_options(config)?;
    let drawn = getrandom::u64().map_err(ServeError::from)?;
    let empty = || Machine::new(Store::new(StoreLimits::default()));
    let mut salvaged = Salvaged::default();
    let recovery = QuorumLossRecovery::prepare_numbered(
        disk,
        (wanted, number),
        &options,
        empty,
        || Incarnation(drawn),
        |machine: &Machine| {
            let revision = machine.store().revision();
            salvaged = Salvaged { revision, lost_keys: machine.lost_keys.clone() };
            choose_gap(revision, min_revision)
        },
    );
    match recovery.and_then(|recovery| refuse_stateless(recovery, directory)) {
        Ok(recovery) => Ok(Recovery { recovery, directory: directory.clone(), salvaged }),
        Err(error) => {
            // A server that runs on the directory is left alone.
            match &error {
                NewClusterError::Serve(ServeError::QuorumLoss(QuorumLossError::DataDir(
                    DataDirError::InUse { .. },
                ))) => {}
                _ => tidy(directory),
            }
            Err(error)
        }
    }
}

/// A cluster that was taken over from etcd begins with a snapshot. A member that has not received
/// one would recover an empty store, without users.
fn refuse_stateless(
    recovery: QuorumLossRecovery,
    directory: &Path,
) -> Result<QuorumLossRecovery, NewClusterError> {
    let report = recovery.report();
    if report.snapshot.is_some() || super::etcd_cluster_id(&report.cluster).is_none() {
        return Ok(recovery);
    }
    recovery.abandon()?;
    let path = directory.display().to_string();
    Err(QuorumLossError::Nothing { path, why: STATELESS.to_owned() }.into())
}

impl Recovery {
    /// What becomes of the directory if this is carried out.
    #[must_use]
    pub fn report(&self) -> &RecoveryReport {
        self.recovery.report()
    }

    /// What is kept of the store.
    #[must_use]
    pub fn salvaged(&self) -> &Salvaged {
        &self.salvaged
    }

    /// Makes the new cluster count, for good.
    ///
    /// # Errors
    /// The disk failed. Either the old or the new cluster counts; asking again tells.
    pub fn carry_out(self) -> Result<RecoveryReport, QuorumLossError> {
        let report = self.recovery.carry_out();
        tidy(&self.directory);
        report
    }

    /// Removes what was made.
    ///
    /// # Errors
    /// The disk failed. What is left is of no harm.
    pub fn abandon(self) -> Result<(), QuorumLossError> {
        let abandoned = self.recovery.abandon();
        tidy(&self.directory);
        abandoned
    }
}

/// Removes the directories of recoveries that are empty. One that is not, stays.
fn tidy(directory: &Path) {
    let Ok(items) = fs::read_dir(directory) else { return };
    for path in items.flatten().map(|item| item.path()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with("recovered-") {
            continue;
        }
        for part in ["scratch", "snapshots", "log"] {
            // A directory with something in it stays.
            let _ = fs::remove_dir(path.join(part));
        }
        let _ = fs::remove_dir(&path);
    }
}
