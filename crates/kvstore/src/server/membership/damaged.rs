//! Lets a server with a damaged data directory return as a new member.
//!
//! The damaged files may be the best copy that is left, so they stay untouched while the server
//! waits. They are set aside only after a leader has committed its new identity as a learner.

use raft::node::RestoreError;
use raft::storage::{DataDir, DataDirReport, Stage, lock_data_dir};
use wal::RealDisk;

use super::set_aside::{self, SET_ASIDE, SUCCESSOR, count_set_aside, remove_successor};
use super::state::Damaged;
use crate::membership::DamagedDirectory;
use crate::server::error::ServeError;
use crate::server::local::Phase;
use crate::server::settings::{Settings, random_incarnations};
use crate::server::state::Server;

/// With so many directories set aside, the disk is failing, and an operator must decide.
const SET_ASIDE_MAX: usize = 3;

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
    let has_other_members = report.as_ref().is_some_and(|it| !it.peers.is_empty())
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
    let draw = random_incarnations()?;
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
        let failed = |source| ServeError::Data { path: state.clone(), source };
        let kept = set_aside::run(state, &lock).map_err(failed)?;
        drop(lock);
        let log = kept.join("log").read_link().map(|it| format!(" and {}", it.display()));
        let text = format!(
            "the damaged files are in {}{}; delete them when `kvctl health` reports a healthy \
             cluster",
            kept.display(),
            log.unwrap_or_default()
        );
        // Warning `data-set-aside`: A damaged data directory was set aside, and takes disk space.
        self.warnings.warn_of_start("data-set-aside", text);
        let (data_dir, _) = self.settings.open_state()?;
        self.local.apply_with(data_dir);
        self.peers.close_connections();
        self.advance_bootstrap()
    }
}
