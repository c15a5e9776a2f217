//! What happens when other servers report that this server's data directory is an older copy of
//! what it was. It takes no part from then on. One report, which may come from a server that took
//! over the address of another one, stops it until a person looks; a second one stops it for good.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::Configuration;
use raft::storage::{DataDir, DataDirError};
use tokio::time::sleep;

use super::Peers;
use crate::server::error::Failures;
use crate::server::local::LocalMember;

/// How long a server that is reported waits for a second member to say so.
const SECOND_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The servers that may say of this one that it runs on an older copy.
pub(super) fn reporters(local: &LocalMember) -> BTreeSet<ServerAddr> {
    let created_with = local.data_dir().and_then(DataDir::initial_cluster);
    let members = match local.knows_members() {
        true => local.members(),
        false => created_with.map(|cluster| &cluster.configuration),
    };
    let listed = |members: &Configuration| {
        let others = members.addresses().filter(|(member, _)| *member != local.me);
        others.map(|(member, at)| ServerAddr { id: member.id, address: at.to_string() }).collect()
    };
    let initial_servers = || {
        let initial_servers = local.settings.initial_servers.iter();
        initial_servers.filter(|server| server.id != local.me.id).cloned().collect()
    };
    members.map_or_else(initial_servers, listed)
}

/// Another server has seen a later start of this one: its directory is an older copy, or that
/// is not that server. Either way this one stops; see [`DataDir::record_rollback_report`].
pub(super) fn on_report(
    local: &mut LocalMember,
    peers: &Peers,
    failures: &Failures,
    by: &ServerAddr,
    text: &str,
) {
    let reporters = reporters(local);
    if !reporters.contains(by) {
        return;
    }
    let others = reporters.iter().map(|server| server.id).collect::<BTreeSet<_>>().len();
    let term = local.epoch().term;
    let Some(data_dir) = local.data_dir_mut() else { return };
    let was_reported = data_dir.rollback_reports().is_some();
    let said = data_dir.rollback_reports().into_iter().flat_map(|found| &found.reports);
    if said.into_iter().any(|it| it.by == by.id.as_str()) {
        return;
    }
    let noted = data_dir.record_rollback_report(by.id, text, term, others);
    match noted.unwrap_or_else(|failed| failed) {
        // It takes no part already, and goes on asking the others.
        DataDirError::ReportedRolledBack { .. } if was_reported => {}
        error @ DataDirError::ReportedRolledBack { .. } => {
            peers.connections.reconnect();
            let failures = failures.clone();
            tokio::task::spawn_local(async move {
                sleep(SECOND_REPORT_TIMEOUT).await;
                failures.report(error.into());
            });
        }
        error => failures.report(error.into()),
    }
}
