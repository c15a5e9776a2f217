//! Lets a server with a damaged data directory return as a new member.
//!
//! The damaged files may be the best copy that is left, so they stay untouched while the server
//! waits. Its new identity is in the subdirectory `successor`, which every start discards. Only after
//! a leader has committed that identity as a learner does the server take these steps:
//!
//! 1. It creates `set-aside.tmp`, and moves the old files into it. After a crash, the next start
//!    completes this step.
//! 2. It renames that directory to `set-aside-N`, which it never deletes.
//! 3. It moves the new identity into place. After a crash before this step, the server starts with
//!    an empty directory, and the leader replaces the learner in turn.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use raft::node::{Incarnation, RestoreError};
use raft::storage::{DataDir, DataDirReport, Stage, lock_data_dir};
use wal::{Lock, RealDisk};

use crate::membership::DamagedDirectory;
use crate::server::error::ServeError;
use crate::server::layout::is_state;
use crate::server::local::Phase;
use crate::server::log_directory::sync;
use crate::server::settings::Settings;
use crate::server::state::Server;

const SUCCESSOR: &str = "successor";
const SET_ASIDE: &str = "set-aside";
const UNFINISHED: &str = "set-aside.tmp";
const IDENTITY: &str = "identity";

/// With so many directories set aside, the disk is failing, and an operator must decide.
const SET_ASIDE_MAX: usize = 3;

/// A damaged data directory whose server waits to be replaced.
#[derive(Debug)]
pub(in crate::server) struct Damaged {
    pub(in crate::server) directory: DamagedDirectory,
    /// What is damaged, and what an operator can do.
    pub(in crate::server) warning: String,
    /// Keeps tools from changing the directory.
    lock: Lock,
}

/// Opens the identity with which a server waits. Returns `error` unless it is damage that other
/// members can make up for.
pub(in crate::server) fn open_successor(
    settings: &Settings,
    error: ServeError,
) -> Result<(DataDir, Damaged), ServeError> {
    let is_lost = match &error {
        ServeError::DataDir(error) => error.is_damage(),
        error => matches!(
            error,
            ServeError::Restore(RestoreError::Log(_) | RestoreError::TermLost { .. })
        ),
    };
    if !is_lost || !settings.config.node.auto_replace || !settings.uses_real_disk() {
        return Err(error);
    }
    // The damage is the better explanation if the server cannot even wait.
    try_open_successor(settings, &error).ok().flatten().ok_or(error)
}

fn try_open_successor(
    settings: &Settings,
    damage: &ServeError,
) -> Result<Option<(DataDir, Damaged)>, ServeError> {
    let failed = |source| ServeError::Data { path: settings.data.clone(), source };
    let disk = RealDisk::open(&settings.state).map_err(failed)?;
    let report = DataDirReport::read(&*disk).ok().flatten();
    let identity = report.as_ref().and_then(|it| it.identity.as_ref());
    let founded = report.as_ref().and_then(|it| it.initial_cluster.as_ref());
    let has_other_members = report.as_ref().is_some_and(|it| it.has_peers)
        || match founded {
            Some(cluster) => cluster.configuration.members().any(|it| it.id != settings.id),
            None => settings.join.is_some() || settings.initial_servers.len() > 1,
        };
    if !has_other_members || identity.is_some_and(|it| it.member.id != settings.id) {
        return Ok(None);
    }
    let cluster_id = match identity.map(|it| it.stage) {
        Some(Stage::Member { cluster, .. } | Stage::Joined(cluster)) => Some(cluster.0),
        _ => founded.map(|it| it.cluster_id().0),
    };
    drop(report);
    let lock = lock_data_dir(&*disk)?;
    let may_set_aside = count_set_aside(&settings.state).map_err(failed)? < SET_ASIDE_MAX;
    remove_successor(&settings.state).map_err(failed)?;
    let successor = RealDisk::open(settings.state.join(SUCCESSOR)).map_err(failed)?;
    let mut drawn = [getrandom::u64()?, getrandom::u64()?].into_iter();
    let draw = || Incarnation(drawn.next().unwrap_or_default());
    let data_dir = DataDir::open(successor, settings.id, None, draw)?;
    let directory = DamagedDirectory { cluster_id, may_set_aside };
    let warning = describe(settings, damage, directory);
    Ok(Some((data_dir, Damaged { directory, warning, lock })))
}

fn describe(settings: &Settings, damage: &ServeError, directory: DamagedDirectory) -> String {
    let (id, state, recover) = (settings.id, settings.state.display(), settings.recover_command());
    let damage = match damage {
        ServeError::DataDir(raft::storage::DataDirError::LostHistory { path, what }) => {
            format!("{path}: {what}")
        }
        damage => damage.to_string(),
    };
    let next = match directory.may_set_aside {
        true => format!("{id} keeps these files, and rejoins when a leader replaces the member"),
        false => format!(
            "{SET_ASIDE_MAX} damaged directories were already set aside; check the disk, delete \
             {state}/{SET_ASIDE}-*, and restart {id}"
        ),
    };
    format!(
        "the data directory is damaged ({damage}). {next}. If no quorum is left and this is the \
         best copy, stop {id} and run `{recover}`"
    )
}

impl Server {
    /// Waits as an applicant. The server must already have the identity of [`open_successor`].
    pub(in crate::server) fn wait_with_damage(&mut self, damaged: Damaged) {
        // Warning `data-damaged`: The data directory is damaged beyond repair, so the server waits
        // to be replaced.
        self.events.warn("data-damaged", damaged.warning.clone());
        self.local.damaged = Some(damaged);
        self.local.stop_bootstrap();
    }

    pub(super) fn set_damaged_directory_aside(&mut self) -> Result<(), ServeError> {
        let Some(Damaged { lock, .. }) = self.local.damaged.take() else { return Ok(()) };
        self.local.phase = Phase::Stopped;
        let state = &self.settings.state;
        let set_aside = || {
            fs::create_dir(state.join(UNFINISHED))?;
            sync(state)?;
            let kept = move_files(state)?;
            fs::rename(state.join(SUCCESSOR).join(IDENTITY), state.join(IDENTITY))?;
            sync(state).map(|()| kept)
        };
        let kept =
            set_aside().map_err(|source| ServeError::Data { path: state.clone(), source })?;
        drop(lock);
        let text = format!(
            "the damaged files were moved to {}; delete them once this server is a voter again",
            kept.display()
        );
        // Warning `data-set-aside`: A damaged data directory was set aside, and takes disk space.
        self.warnings.warn_of_start("data-set-aside", text);
        let (data_dir, _) = self.settings.open_state()?;
        self.local.apply_with(data_dir);
        self.peers.close_connections();
        self.advance_bootstrap()
    }
}

/// Completes an interrupted move, and discards the identity of an earlier wait.
pub(in crate::server) fn clean_up(state: &Path, _: &Lock) -> io::Result<()> {
    if state.join(UNFINISHED).is_dir() {
        move_files(state)?;
    }
    remove_successor(state)
}

/// Moves the state into `set-aside.tmp`, and returns the final name of that directory.
fn move_files(state: &Path) -> io::Result<PathBuf> {
    let unfinished = state.join(UNFINISHED);
    for name in names_in(state)? {
        if is_state(&name) && !name.starts_with(SET_ASIDE) {
            fs::rename(state.join(&name), unfinished.join(&name))?;
        }
    }
    sync(&unfinished)?;
    let numbered = (1..u32::MAX).map(|number| state.join(format!("{SET_ASIDE}-{number}")));
    let target = numbered.into_iter().find(|it| !it.exists()).ok_or(ErrorKind::AlreadyExists)?;
    fs::rename(&unfinished, &target)?;
    sync(state).map(|()| target)
}

fn count_set_aside(state: &Path) -> io::Result<usize> {
    Ok(names_in(state)?.iter().filter(|name| name.starts_with(SET_ASIDE)).count())
}

/// The server writes only names in UTF-8.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.into_iter().filter_map(|it| it.file_name().into_string().ok()).collect())
}

fn remove_successor(state: &Path) -> io::Result<()> {
    match fs::remove_dir_all(state.join(SUCCESSOR)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
