//! Stops a server whose damage only another member could repair, if it has no other member.

use raft::storage::{DataDir, StartupState};

use crate::server::error::OnlyCopyDamaged;
use crate::service::Machine;

/// Fails if the server would otherwise wait forever for a snapshot or for log entries.
pub(super) fn check_can_serve(
    loaded: &StartupState<Machine>,
    data_dir: &DataDir,
) -> Result<(), OnlyCopyDamaged> {
    let state = &loaded.state;
    let members = state.configurations.last().map_or(&state.configuration, |(_, it)| it);
    if !members.members().eq([loaded.member]) {
        return Ok(());
    }
    let applied = state.snapshot.map(|snapshot| snapshot.position.index);
    let needed = state.corrupt.iter().find(|entry| Some(entry.position.index) > applied);
    let what = match (&loaded.machine, needed) {
        (Some(_), None) => return Ok(()),
        // The damage may hide the members that were added later.
        _ if data_dir.peer_epochs().has_peers() => return Ok(()),
        (Some(_), Some(entry)) => format!("log entry {} is damaged", entry.position.index),
        (None, _) => match loaded.snapshot_findings.damaged.first() {
            Some(damage) => format!("its snapshot is damaged ({damage})"),
            None => "its snapshot is missing".to_owned(),
        },
    };
    Err(OnlyCopyDamaged(what))
}
