//! Reads the state of a stopped server as a recovery does, without changing its data directory.

use std::sync::Arc;

use wal::Disk;

use super::super::attachments::Attachments;
use super::super::identity::Stage;
use super::super::inspect::DataDirReport;
use super::super::log_store::LogOptions;
use super::super::quarantine::check_not_quarantined;
use super::error::QuorumLossError;
use super::surviving_state::{RecoverySource, SurvivingState};
use crate::node::SnapshotPoint;
use crate::storage::state_machine::StateMachine;

/// The state of a stopped server: its newest snapshot with the whole log applied. This value holds
/// the directory's lock, so no server can start on the directory.
#[derive(Debug)]
#[non_exhaustive]
pub struct StoppedState<M> {
    /// The state machine, which has applied every entry, committed or not. Its attachments are not
    /// verified.
    pub machine: M,
    /// The last entry, and the members at that entry.
    pub point: SnapshotPoint,
    /// Whether the directory has a snapshot.
    pub has_snapshot: bool,
    /// The quarantine error, if the server is quarantined. The state may then be wrong.
    pub quarantine: Option<QuorumLossError>,
    /// The directory's identity and its lock.
    pub report: DataDirReport,
}

impl<M: StateMachine> StoppedState<M> {
    /// Reads `disk`. The log is copied to `scratch`, and the machine may add data to `spill`.
    ///
    /// # Errors
    /// The directory is in use, or has no state. [`QuorumLossError::Nothing`] lists its damage.
    pub fn read(
        disk: Arc<dyn Disk>,
        (scratch, spill): (&Arc<dyn Disk>, &Attachments),
        options: &LogOptions,
        empty: impl FnOnce() -> M,
    ) -> Result<Self, QuorumLossError> {
        let path = disk.path("");
        let nothing = |why| QuorumLossError::Nothing { path: path.clone(), why };
        let report = DataDirReport::read(&*disk)?;
        let report = report.ok_or_else(|| QuorumLossError::NoServer { path: path.clone() })?;
        if let Some(lost) = report.lost.first() {
            return Err(nothing(lost.to_string()));
        }
        if let Some(identity) = &report.identity
            && !matches!(identity.stage, Stage::Member { .. })
        {
            return Err(QuorumLossError::NeverServed { path, id: identity.member.id });
        }
        let active_dir = report.active_dir.clone().unwrap_or(disk);
        let quarantine = check_not_quarantined(active_dir.as_ref()).err();
        let source =
            RecoverySource { active_dir, scratch, lock: &report.lock, options, spill: Some(spill) };
        let founders = report.initial_cluster.as_ref().map(|it| it.configuration.clone());
        let SurvivingState { machine, position, snapshot, members, losses, .. } =
            source.replay(founders.unwrap_or_default(), empty, nothing)?;
        if !losses.is_empty() {
            return Err(nothing(losses.join("\n")));
        }
        let point = SnapshotPoint { position, configuration: members };
        Ok(Self { machine, point, has_snapshot: snapshot.is_some(), quarantine, report })
    }
}
