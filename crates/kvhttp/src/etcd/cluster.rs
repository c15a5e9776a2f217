//! etcd's Cluster service. It lists the members, which only `kvctl member` can change.

use std::time::Duration;

use kvstore::Revision;
use kvstore::frontend::member_id;
use kvstore::service::{ClusterReport, MemberReport, Scope};
use kvstore::wire::request::Consistency;
use tonic::Status;

use super::errors;
use crate::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest,
};
use crate::rpc::{Call, Routes};

/// How long a list that need not be linearizable waits for URLs that this server may have missed.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/etcdserverpb.Cluster/MemberList", &["/v3/cluster/member/list"], list);
    routes.unary(
        "/etcdserverpb.Cluster/MemberAdd",
        &["/v3/cluster/member/add"],
        |call, _: MemberAddRequest| {
            unimplemented(call, "start the new server, then run `kvctl member add`")
        },
    );
    routes.unary(
        "/etcdserverpb.Cluster/MemberRemove",
        &["/v3/cluster/member/remove"],
        |call, _: MemberRemoveRequest| unimplemented(call, "run `kvctl member remove NAME`"),
    );
    routes.unary(
        "/etcdserverpb.Cluster/MemberUpdate",
        &["/v3/cluster/member/update"],
        |call, _: MemberUpdateRequest| {
            let instead = "restart the server with its new address: `kvctl serve --addr HOST:PORT`";
            unimplemented(call, instead)
        },
    );
    routes.unary(
        "/etcdserverpb.Cluster/MemberPromote",
        &["/v3/cluster/member/promote"],
        |call, _: MemberPromoteRequest| unimplemented(call, "run `kvctl member promote NAME`"),
    );
}

/// Returns what this server knows of its cluster.
pub(super) async fn report(call: &Call, consistency: Consistency) -> Result<ClusterReport, Status> {
    call.handle().cluster(call.caller(), consistency, call.timeout()).await.map_err(errors::service)
}

async fn list(call: Call, request: MemberListRequest) -> Result<MemberListResponse, Status> {
    let report = match request.linearizable {
        true => report(&call, Consistency::Linearizable).await?,
        false => local_report(&call).await?,
    };
    let mut members: Vec<Member> = report.members.into_iter().map(to_member).collect();
    members.sort_by_key(|member| member.id);
    // etcd's header has no revision here.
    Ok(MemberListResponse { header: call.header(report.term, Revision(0)), members })
}

/// Clients replace their endpoints with the listed URLs. If a member has none, it may have
/// published them a moment ago, so this server first tries to catch up with the leader.
async fn local_report(call: &Call) -> Result<ClusterReport, Status> {
    let local = report(call, Consistency::Stale).await?;
    if local.leader.is_none() || local.members.iter().all(|it| !it.client_urls.is_empty()) {
        return Ok(local);
    }
    let timeout = REFRESH_TIMEOUT.min(call.timeout() / 2);
    let current = call.handle().cluster(call.caller(), Consistency::Linearizable, timeout).await;
    Ok(current.unwrap_or(local))
}

fn to_member(report: MemberReport) -> Member {
    // A server uses TLS on both of its addresses or on neither.
    let has_tls = report.client_urls.iter().any(|url| url.starts_with("https://"));
    let scheme = if has_tls { "https" } else { "http" };
    Member {
        id: member_id(report.member),
        name: report.member.id.to_string(),
        peer_ur_ls: vec![format!("{scheme}://{}", report.address)],
        client_ur_ls: report.client_urls,
        is_learner: report.is_learner,
    }
}

async fn unimplemented(call: Call, instead: &str) -> Result<MemberListResponse, Status> {
    call.authorize(Scope::Root).await?;
    Err(Status::unimplemented(format!(
        "kvctl does not change members through etcd's API; {instead}"
    )))
}
