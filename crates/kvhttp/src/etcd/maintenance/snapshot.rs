//! The Snapshot call. It streams a backup in etcd's format, which `kvctl snapshot` reads too.

use futures_util::{Stream, stream};
use kvstore::frontend::Backup;
use kvstore::wire::request::Consistency;
use tonic::Status;

use crate::errors;
use crate::etcd::cluster::report;
use crate::pb::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use crate::rpc::Call;
use crate::version::CLUSTER_VERSION;

/// With a leader, the backup has every acknowledged write. Without one, it has this server's state,
/// as in etcd: operators rely on that to rescue a cluster that has lost its quorum.
pub(super) async fn snapshot(
    call: Call,
    _: SnapshotRequest,
) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + use<>, Status> {
    let consistency = match has_leader(&call).await? {
        true => Consistency::Linearizable,
        false => Consistency::Stale,
    };
    let backup = call.handle().backup(call.caller(), consistency, call.timeout()).await;
    Ok(stream::try_unfold(backup.map_err(errors::service)?, next_response))
}

/// Waits long enough for an election, so that a failover does not produce a stale backup.
async fn has_leader(call: &Call) -> Result<bool, Status> {
    let timeout = (2 * call.handle().election_timeout()).min(call.timeout() / 2);
    let confirmed = call.handle().cluster(call.caller(), Consistency::Linearizable, timeout).await;
    Ok(confirmed.is_ok() || report(call, Consistency::Stale).await?.leader.is_some())
}

async fn next_response(mut backup: Backup) -> Result<Option<(SnapshotResponse, Backup)>, Status> {
    let chunk = backup.next().await.map_err(|error| Status::aborted(error.to_string()))?;
    let response = chunk.map(|blob| SnapshotResponse {
        header: None,
        remaining_bytes: backup.remaining_bytes(),
        blob,
        version: CLUSTER_VERSION.to_owned(),
    });
    Ok(response.map(|response| (response, backup)))
}
