//! The purge of deleted data, which the replica carries out. A marker file lets it start over after
//! a restart, so that an operator who has requested one can rely on it.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use raft::replica::PurgeStep;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::events::{Level, Record};
use super::local::LocalMember;
use super::state::SharedServer;
use crate::leader::maintenance::has_applied_own_term;
use crate::store::FeatureLevel;

const MARKER: &str = "purge.requested";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// After a restart, the status must soon show that the purge has not finished.
const RESUME_INTERVAL: Duration = Duration::from_millis(20);

fn marker(local: &LocalMember) -> PathBuf {
    local.settings.state.join(MARKER)
}

pub(super) fn request(local: &mut LocalMember) {
    let path = marker(local);
    let Some(replica) = local.replica_mut() else { return };
    replica.purge();
    // Without the marker, the purge still runs until the server stops.
    if let Ok(file) = File::create(&path) {
        let directory = local.settings.state.clone();
        spawn_blocking(move || file.sync_all().and_then(|()| File::open(directory)?.sync_all()));
    }
}

/// Resumes an interrupted purge, and reports the end of each one.
pub(super) async fn run(server: SharedServer) {
    let path = marker(&server.borrow().local);
    let (mut is_interrupted, mut was_running) = (path.exists(), false);
    loop {
        sleep(if is_interrupted { RESUME_INTERVAL } else { CHECK_INTERVAL }).await;
        let server = &mut *server.borrow_mut();
        let Some(replica) = server.local.replica_mut() else { continue };
        // The request is repeated until the state has the compaction that preceded it.
        if is_interrupted {
            is_interrupted = !has_applied_own_term(replica.node());
            replica.purge();
        }
        let is_running = replica.purge_status().is_some();
        let had_marker = !is_running && fs::remove_file(&path).is_ok();
        if (std::mem::replace(&mut was_running, is_running) || had_marker) && !is_running {
            // Event `purged`: A purge has removed the deleted data from this server's files.
            server.events.log(Record::new(Level::Info, "purged", result_text(&server.local)));
        }
    }
}

fn result_text(local: &LocalMember) -> String {
    let is_complete = local.store().is_some_and(|store| store.level() >= FeatureLevel::PURGE);
    let rest = "; below feature level 5, the values that the compacted revision replaced remain";
    format!(
        "removed the deleted and compacted data from the files that this server uses, but not from \
         backups or from the files that a recovery or a takeover has kept{}",
        if is_complete { "" } else { rest }
    )
}

/// The name of a step in reports. These names are stable.
pub(super) fn step_name(step: PurgeStep) -> &'static str {
    match step {
        PurgeStep::Starting => "starting",
        PurgeStep::Snapshot => "checkpoint",
        PurgeStep::Attachments => "value_files",
        PurgeStep::Log => "log",
        PurgeStep::Removal => "removal",
        PurgeStep::Damaged => "damaged_values",
    }
}
