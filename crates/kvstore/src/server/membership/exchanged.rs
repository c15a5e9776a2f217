//! Lets a server run with the ID of its data directory if two members have exchanged their volumes.
//! Both then count as members that have moved.

use raft::node::NodeId;
use raft::storage::{DataDir, DataDirError, DataDirReport};
use wal::RealDisk;

use super::origin;
use crate::config::TlsConfig;
use crate::membership::Origin;
use crate::server::error::ServeError;
use crate::server::settings::Settings;

/// Opens the data directory. If it is the volume of a peer, the settings take that peer's ID.
pub(in crate::server) fn open_data_dir(settings: &mut Settings) -> Result<DataDir, ServeError> {
    match settings.open_data_dir() {
        Err(ServeError::DataDir(DataDirError::OtherServer { found, .. }))
            if may_run_as(settings, found) =>
        {
            settings.add_warning("data-directory", warning(settings, found));
            settings.id = found;
            settings.open_data_dir()
        }
        result => result,
    }
}

/// Whether the directory of `found` is mounted in the place of this server's, and can run there.
fn may_run_as(settings: &Settings, found: NodeId) -> bool {
    let path_of = |id: NodeId| settings.config.node.data.directory(id.as_str()).canonicalize().ok();
    let is_wrong_path = path_of(found) != path_of(settings.id)
        && path_of(found) == settings.data.canonicalize().ok();
    // Neither a separate log nor the certificate has moved with the volume.
    let is_complete = settings.wal_dir().is_none()
        && !settings.config.tls.as_ref().is_some_and(TlsConfig::verifies_peers);
    // A copy that was made to seed a server must never become a second process of its member.
    let is_volume_of_a_peer = || {
        let disk = RealDisk::open(&settings.state).ok();
        let report = disk.and_then(|disk| DataDirReport::read(&*disk).ok()?);
        report.is_some_and(|it| it.peers.contains(&settings.id))
            && origin::read(&settings.state) == Origin::Original
    };
    settings.initial_servers.iter().any(|it| it.id == found)
        && !is_wrong_path
        && is_complete
        && is_volume_of_a_peer()
}

fn warning(settings: &Settings, found: NodeId) -> String {
    format!(
        "{} belongs to {found}, so this server runs as {found} instead of {}, and the cluster will \
         list {found} at this address. To undo that, stop both servers and exchange their volumes",
        settings.data_path().display(),
        settings.id
    )
}
