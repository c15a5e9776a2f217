//! etcd's Cluster service. A member that is added here is a reservation until its server starts.

use std::time::Duration;

use kvstore::Revision;
use kvstore::config::Url;
use kvstore::service::{
    Admin, ClusterReport, MemberReport, NumberedChange, Reservation, ReservedRole, Scope, peer_urls,
};
use kvstore::store::{FeatureLevel, UrlList};
use kvstore::wire::request::Consistency;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::errors;
use crate::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};
use crate::rpc::{Call, Routes};

/// How long a list that need not be linearizable waits for URLs that this server may have missed.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// The pause between two checks whether a committed change has taken effect.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/etcdserverpb.Cluster/MemberList", &["/v3/cluster/member/list"], list);
    routes.unary("/etcdserverpb.Cluster/MemberAdd", &["/v3/cluster/member/add"], add);
    routes.unary("/etcdserverpb.Cluster/MemberRemove", &["/v3/cluster/member/remove"], remove);
    routes.unary("/etcdserverpb.Cluster/MemberUpdate", &["/v3/cluster/member/update"], update);
    routes.unary("/etcdserverpb.Cluster/MemberPromote", &["/v3/cluster/member/promote"], promote);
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
    Ok(MemberListResponse { header: header(&call, &report), members: members(&report) })
}

async fn add(call: Call, request: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    let deadline = Instant::now() + call.timeout();
    call.authorize(Scope::Root).await?;
    let (first, urls) = parse_peer_urls(&request.peer_ur_ls)?;
    let before = report(&call, Consistency::Stale).await?;
    let is_implied = urls.as_slice().len() == 1
        && before.configuration.urls().is_empty()
        && before.members.iter().all(|it| it.peer_has_tls == first.has_tls);
    let peer = (first, (!is_implied && before.level >= FeatureLevel::LARGE).then_some(urls));
    let role = if request.is_learner { ReservedRole::Learner } else { ReservedRole::Voter };
    let reserved = call.handle().reserve(call.caller(), peer, role, remaining(deadline)).await;
    let reserved = reserved.map_err(errors::service)?;
    // kubeadm builds the new server's `--initial-cluster` from this list.
    let report = wait_until(&call, deadline, |_| true).await?;
    let (header, member) = (header(&call, &report), reserved_member(&report, &reserved));
    Ok(MemberAddResponse { header, member: Some(member), members: members(&report) })
}

async fn remove(call: Call, request: MemberRemoveRequest) -> Result<MemberRemoveResponse, Status> {
    let deadline = Instant::now() + call.timeout();
    call.authorize(Scope::Root).await?;
    let mut report = report(&call, Consistency::Stale).await?;
    change(&call, NumberedChange::Remove(request.id), deadline).await?;
    // A server that has removed itself serves no further reads.
    if find(&report, request.id).is_none_or(|removed| removed.member != report.me) {
        report = wait_until(&call, deadline, |it| find(it, request.id).is_none()).await?;
    }
    report.members.retain(|member| member.number != request.id);
    Ok(MemberRemoveResponse { header: header(&call, &report), members: members(&report) })
}

/// Responds when the learner votes.
async fn promote(
    call: Call,
    request: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let deadline = Instant::now() + call.timeout();
    call.authorize(Scope::Root).await?;
    change(&call, NumberedChange::Promote(request.id), deadline).await?;
    let votes = |report: &ClusterReport| find(report, request.id).is_some_and(|it| !it.is_learner);
    let report = wait_until(&call, deadline, votes).await?;
    Ok(MemberPromoteResponse { header: header(&call, &report), members: members(&report) })
}

async fn update(call: Call, request: MemberUpdateRequest) -> Result<MemberUpdateResponse, Status> {
    let deadline = Instant::now() + call.timeout();
    call.authorize(Scope::Root).await?;
    let (first, urls) = parse_peer_urls(&request.peer_ur_ls)?;
    let mut report = report(&call, Consistency::Linearizable).await?;
    let is_updated = |report: &ClusterReport| {
        // Below that level, a member has one URL and publishes its scheme itself.
        let is_same_address = report.level < FeatureLevel::LARGE
            && find(report, request.id).is_some_and(|it| first.is_at(&it.address));
        let has_urls = |it: &Member| it.id == request.id && it.peer_ur_ls == urls.as_slice();
        is_same_address || members(report).iter().any(has_urls)
    };
    if !is_updated(&report) {
        // An older leader could not decode the request.
        if report.level < FeatureLevel::LARGE {
            return Err(Status::failed_precondition(
                "a new peer URL needs feature level 4; `kvctl status` shows what holds it back",
            ));
        }
        let update = NumberedChange::Update(request.id, urls.clone());
        change(&call, update, deadline).await?;
        report = wait_until(&call, deadline, is_updated).await?;
    }
    Ok(MemberUpdateResponse { header: header(&call, &report), members: members(&report) })
}

async fn change(call: &Call, change: NumberedChange, deadline: Instant) -> Result<(), Status> {
    let change = Admin::ChangeByNumber(change);
    let changed = call.handle().admin(call.caller(), change, remaining(deadline)).await;
    changed.map(drop).map_err(errors::service)
}

/// Waits for a linearizable report that shows a committed change. Any error is a timeout, because
/// clients take other errors to mean that nothing has changed.
async fn wait_until(
    call: &Call,
    deadline: Instant,
    shows_change: impl Fn(&ClusterReport) -> bool,
) -> Result<ClusterReport, Status> {
    while Instant::now() < deadline {
        let (caller, timeout) = (call.caller(), remaining(deadline));
        match call.handle().cluster(caller, Consistency::Linearizable, timeout).await {
            Ok(report) if shows_change(&report) => return Ok(report),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
    Err(errors::timed_out())
}

fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Returns the URL that supplies the member's address, and all URLs in etcd's order.
fn parse_peer_urls(texts: &[String]) -> Result<(Url, UrlList), Status> {
    let urls = texts.iter().map(|url| Url::parse_peer(url)).collect::<Result<Vec<_>, _>>();
    let urls = urls.map_err(|_| errors::member_bad_urls())?;
    let list = UrlList::new(Url::sorted_texts(&urls));
    urls.into_iter().min_by_key(Url::rank).zip(list).ok_or_else(errors::member_bad_urls)
}

/// Clients replace their endpoints with the listed URLs. If a member has none, it may have
/// published them a moment ago, so this server first tries to catch up with the leader.
pub(super) async fn local_report(call: &Call) -> Result<ClusterReport, Status> {
    let local = report(call, Consistency::Stale).await?;
    if local.leader.is_none() || local.members.iter().all(|it| !it.client_urls.is_empty()) {
        return Ok(local);
    }
    let timeout = REFRESH_TIMEOUT.min(call.timeout() / 2);
    let current = call.handle().cluster(call.caller(), Consistency::Linearizable, timeout).await;
    Ok(current.unwrap_or(local))
}

fn find(report: &ClusterReport, number: u64) -> Option<&MemberReport> {
    report.members.iter().find(|member| member.number == number)
}

/// etcd's header has no revision here.
fn header(call: &Call, report: &ClusterReport) -> Option<ResponseHeader> {
    call.header(report.term, Revision(0))
}

pub(super) fn members(report: &ClusterReport) -> Vec<Member> {
    let reserved = report.configuration.reservations().iter().map(|it| reserved_member(report, it));
    let started = report.members.iter().map(|it| member(report, it));
    let mut members: Vec<Member> = started.chain(reserved).collect();
    members.sort_by_key(|member| member.id);
    members
}

fn member(cluster: &ClusterReport, report: &MemberReport) -> Member {
    Member {
        id: report.number,
        name: report.name.clone(),
        peer_ur_ls: peer_urls(&cluster.configuration, &report.address, report.peer_has_tls),
        client_ur_ls: report.client_urls.clone(),
        is_learner: report.is_learner,
    }
}

/// Clients recognize a member that has not started by its empty name.
fn reserved_member(cluster: &ClusterReport, reservation: &Reservation) -> Member {
    Member {
        id: reservation.id,
        name: String::new(),
        peer_ur_ls: peer_urls(&cluster.configuration, &reservation.address, reservation.has_tls),
        client_ur_ls: Vec::new(),
        is_learner: reservation.role == ReservedRole::Learner,
    }
}
