//! etcd's Maintenance service: status, alarms, hashes, leadership transfers and backups.

mod alarm;
mod hash;
mod snapshot;

use kvstore::service::{Admin, ErrorKind, Scope, ServiceError};
use kvstore::wire::request::Consistency;
use tonic::Status;

use super::cluster::report;
use crate::errors;
use crate::pb::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, DowngradeInfo, DowngradeRequest, DowngradeResponse,
    MoveLeaderRequest, MoveLeaderResponse, StatusRequest, StatusResponse,
};
use crate::rpc::{Call, Routes};
use crate::version::{CLUSTER_VERSION, VERSION};

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/etcdserverpb.Maintenance/Status", &["/v3/maintenance/status"], status);
    routes.unary("/etcdserverpb.Maintenance/Alarm", &["/v3/maintenance/alarm"], alarm::alarm);
    routes.unary("/etcdserverpb.Maintenance/Hash", &["/v3/maintenance/hash"], hash::hash);
    routes.unary("/etcdserverpb.Maintenance/HashKV", &["/v3/maintenance/hashkv"], hash::hash_kv);
    routes.unary("/etcdserverpb.Maintenance/Downgrade", &["/v3/maintenance/downgrade"], downgrade);
    routes.unary(
        "/etcdserverpb.Maintenance/Defragment",
        &["/v3/maintenance/defragment"],
        defragment,
    );
    routes.unary(
        "/etcdserverpb.Maintenance/MoveLeader",
        &["/v3/maintenance/transfer-leadership"],
        move_leader,
    );
    routes.server_stream(
        "/etcdserverpb.Maintenance/Snapshot",
        &["/v3/maintenance/snapshot"],
        snapshot::snapshot,
    );
}

/// Reports on this server, with or without a leader.
async fn status(call: Call, _: StatusRequest) -> Result<StatusResponse, Status> {
    let report = report(&call, Consistency::Stale).await?;
    let no_leader = report.leader.is_none().then(|| errors::no_leader().message().to_owned());
    let alarms = report.alarms().into_iter();
    let alarms = alarms.map(|it| format!("memberID:{} alarm:{}", it.member, it.kind.name()));
    // Clients divide by the size, or take 0 to mean that it is unknown.
    let db_size = signed(report.storage.used_bytes.max(1));
    Ok(StatusResponse {
        header: call.header(report.term, report.revision),
        version: VERSION.to_owned(),
        db_size,
        leader: report.leader_number,
        raft_index: report.commit.0,
        raft_term: report.term.0,
        raft_applied_index: report.applied.0,
        errors: no_leader.into_iter().chain(alarms).collect(),
        db_size_in_use: db_size,
        is_learner: report.members.iter().any(|it| it.member == report.me && it.is_learner),
        storage_version: CLUSTER_VERSION.to_owned(),
        db_size_quota: signed(report.storage.quota_bytes),
        downgrade_info: Some(DowngradeInfo::default()),
    })
}

/// Starts a purge of this server's files, and does not wait for it.
async fn defragment(call: Call, _: DefragmentRequest) -> Result<DefragmentResponse, Status> {
    call.authorize(Scope::Root).await?;
    // A follower must first apply the compaction that the caller has made. As in etcd, the call
    // also works without a leader.
    if call.handle().state().has_leader {
        report(&call, Consistency::Linearizable).await?;
    }
    let started = call.handle().admin(call.caller(), Admin::Purge, call.timeout()).await;
    started.map_err(errors::service)?;
    Ok(DefragmentResponse::default())
}

async fn downgrade(call: Call, _: DowngradeRequest) -> Result<DowngradeResponse, Status> {
    call.authorize(Scope::Root).await?;
    Err(Status::unimplemented(
        "kvctl cannot lower the feature level; restore a backup with the older release",
    ))
}

/// Responds when this server knows that the target leads.
async fn move_leader(call: Call, request: MoveLeaderRequest) -> Result<MoveLeaderResponse, Status> {
    call.authorize(Scope::Root).await?;
    let before = report(&call, Consistency::Stale).await?;
    if before.leader != Some(before.me) {
        return Err(errors::not_leader());
    }
    let target = before.members.iter().find(|it| it.number == request.target_id && !it.is_learner);
    let target = target.ok_or_else(errors::bad_leader_transferee)?.member;
    if target != before.me {
        let transfer = Admin::TransferLeadership(Some(target.id.to_string()));
        let transferred = call.handle().admin(call.caller(), transfer, call.timeout()).await;
        transferred.map_err(not_transferred)?;
        if report(&call, Consistency::Linearizable).await?.leader != Some(target) {
            return Err(transfer_timed_out());
        }
    }
    Ok(MoveLeaderResponse::default())
}

fn not_transferred(error: ServiceError) -> Status {
    match error.kind {
        ErrorKind::Timeout => transfer_timed_out(),
        ErrorKind::Invalid => errors::bad_leader_transferee(),
        _ => errors::service(error),
    }
}

fn transfer_timed_out() -> Status {
    Status::unknown("etcdserver: request timed out, leader transfer took too long")
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
