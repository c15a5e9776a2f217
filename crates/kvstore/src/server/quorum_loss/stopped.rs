//! The store of a stopped member, for a backup that needs no quorum.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use raft::storage::{DataDirReport, QuorumLossError, StoppedState};
use wal::{Disk, ReadOnlyDisk, RealDisk};

use super::new_cluster::offline_log_options;
use crate::config::Config;
use crate::machine::replay::Replay;
use crate::server::error::ServeError;
use crate::server::etcd_cluster_id;
use crate::server::layout::Layout;
use crate::server::log_directory::refuse_interrupted_move;
use crate::service::Machine;
use crate::store::{Store, StoreLimits};
use crate::value_files::ValueFiles;

pub(super) const STATELESS: &str = "this member has not received the data that its cluster took \
    over from etcd; use another member, or etcd's files in `member/etcd`";

/// A store whose values are still in the member's directory, which stays locked until the drop.
#[derive(Debug)]
pub struct StoppedMember {
    replay: Replay,
    /// The error that says that the state may be wrong, if the member is quarantined.
    pub quarantine: Option<QuorumLossError>,
    _locked: DataDirReport,
}

impl StoppedMember {
    /// Reads the data directory `data` without changing it. The directory `scratch` gets a copy of
    /// the log, and the large values that are not in value files.
    ///
    /// # Errors
    /// The directory is in use or has no state. [`QuorumLossError::Nothing`] lists its damage.
    pub fn read(data: &Path, config: &Config, scratch: &Path) -> Result<Self, ServeError> {
        let failed = |path: &Path, source| ServeError::Data { path: path.to_owned(), source };
        let state = Layout::Flat.locate(data)?;
        refuse_interrupted_move(&state).map_err(|error| failed(data, error))?;
        crate::server::refuse_shared_log(&state).map_err(|error| failed(data, error))?;
        let disk = ReadOnlyDisk::open(&state).map_err(|error| failed(data, error))?;
        let log: Arc<dyn Disk> =
            RealDisk::open(scratch.join("log")).map_err(|error| failed(scratch, error))?;
        let values = File::create_new(scratch.join("values"));
        let values = ValueFiles::scratch(values.map_err(|error| failed(scratch, error))?);
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let options = offline_log_options(config)?;
        let StoppedState { machine, point, has_snapshot, quarantine, report, .. } =
            StoppedState::read(disk, (&log, values.attachments()), &options, empty)?;
        let taken_over = report.initial_cluster.as_ref().and_then(|it| etcd_cluster_id(&it.name));
        if taken_over.is_some() && !has_snapshot {
            let path = state.display().to_string();
            return Err(QuorumLossError::Nothing { path, why: STATELESS.to_owned() }.into());
        }
        let replay = Replay::of(machine.into_store(), point, values);
        Ok(Self { replay, quarantine, _locked: report })
    }

    /// The state after the last entry of the member's log.
    #[must_use]
    pub fn replay(&self) -> &Replay {
        &self.replay
    }

    /// Whether reading the store has met a damaged value.
    #[must_use]
    pub fn has_met_damage(&self) -> bool {
        self.replay.store().value_files().is_some_and(|files| !files.unreadable().is_empty())
    }
}
