//! Lets a server that waits to join take another ID.
//!
//! etcd's members may share a name, but server IDs are unique, and a new server derives its ID from
//! its name. It finds out that the ID is in use only when it contacts the cluster. It then stops,
//! and its caller starts it again with another ID.

use std::io;
use std::path::Path;

use raft::bootstrap::ClusterInfo;
use raft::node::NodeId;
use raft::storage::{DataDir, DataDirReport, Stage};
use wal::RealDisk;

use super::error::ServeError;
use super::layout::Layout;
use super::local::LocalMember;
use super::peer::authorize::is_refusal_of_host;
use super::settings::random_incarnations;

/// The cluster has a server with this server's ID at another address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("another member has the server ID of this server")]
#[non_exhaustive]
pub struct TakenId;

impl TakenId {
    /// Whether a server has stopped for this reason.
    #[must_use]
    pub fn is_cause_of(error: &ServeError) -> bool {
        let ServeError::Data { source, .. } = error else { return false };
        source.get_ref().is_some_and(|cause| cause.is::<TakenId>())
    }

    /// Gives the directory of a server that has never been a member a new identity with this ID.
    /// After a crash the directory has one of the two identities, or is empty.
    ///
    /// # Errors
    /// The directory is in use or belongs to a cluster, or the disk failed.
    pub fn replace_identity(data: &Path, id: &str) -> Result<(), ServeError> {
        let failed = |source| ServeError::Data { path: data.to_owned(), source };
        let disk = RealDisk::open(Layout::Flat.locate(data)?).map_err(failed)?;
        let report = DataDirReport::read(&*disk)?;
        let stage = report.as_ref().and_then(|it| it.identity.as_ref()).map(|it| it.stage);
        if stage != Some(Stage::New) {
            return Err(failed(io::Error::other(TakenId)));
        }
        // Without an identity, `boots` would count as the remains of a member.
        for name in ["boots", "identity"] {
            match disk.remove(name) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
                _ => disk.sync().map_err(failed)?,
            }
        }
        drop(report);
        let draw = random_incarnations()?;
        DataDir::open(disk, NodeId::new(id)?, None, draw)?;
        Ok(())
    }
}

/// Fails if the cluster expects a new member at this address, and has the ID elsewhere. Without
/// that reservation, the server may be waiting for `kvctl member replace`.
pub(super) fn check_id_is_free(
    local: &LocalMember,
    cluster: &ClusterInfo,
) -> Result<(), ServeError> {
    let (members, address) = (&cluster.members, &local.address);
    let is_taken = members.reservation_at(address).is_some()
        && !members.contains(local.me)
        && members.address_of(local.me.id).is_some();
    if is_taken { give_up_id(local) } else { Ok(()) }
}

/// With TLS, a member reports nothing to a server whose ID it knows on another host.
pub(super) fn check_refusal_for_taken_id(
    local: &LocalMember,
    refusal: &str,
) -> Result<(), ServeError> {
    let is_taken = is_refusal_of_host(refusal, local.me.id, &local.address);
    if is_taken { give_up_id(local) } else { Ok(()) }
}

fn give_up_id(local: &LocalMember) -> Result<(), ServeError> {
    let is_new = local.data_dir().is_some_and(|it| it.identity().stage == Stage::New);
    if !(local.settings.stops_if_id_is_taken && is_new) {
        return Ok(());
    }
    Err(ServeError::Data { path: local.settings.data.clone(), source: io::Error::other(TakenId) })
}
