//! `GET /v1/status`: the cluster as this server sees it. It needs no leader, and contacts no other
//! server.

use http::{Response, StatusCode};
use kvstore::service::{ClusterReport, Inspection, Report};
use kvstore::wire::request::Consistency;
use kvstore::wire::response::{Member, MemberKind, StatusReport};
use serde_json::{Value, json};

use super::context::Context;
use super::error::Error;
use super::response;
use crate::body::ResponseBody;

pub(super) async fn status(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let Context { call, .. } = context;
    // A server that is not a member has no such report, and its status explains why. This request
    // comes first because it also waits for a token that another member has just issued.
    let cluster = call.handle().cluster(call.caller(), Consistency::Stale, call.timeout()).await;
    if let Report::Status(status) = context.inspect(Inspection::Status).await? {
        return Ok(response::json(StatusCode::OK, &status_json(&status, cluster.ok().as_ref())));
    }
    Err(Error::unexpected("the server did not report its status"))
}

fn status_json(status: &StatusReport, cluster: Option<&ClusterReport>) -> Value {
    let members = status.members.iter().map(|member| member_json(member, cluster));
    json!({
        "cluster": status.cluster,
        "leader": status.leader.as_ref().map(|leader| &leader.id),
        "term": status.term,
        "revision": status.revision.0,
        "feature_level": cluster.map(|cluster| cluster.level.0),
        "keys": status.keys,
        "writes_refused": cluster.map(|cluster| cluster.no_space.is_some()),
        "server": {
            "id": status.node,
            "role": status.role.to_string(),
            "version": env!("CARGO_PKG_VERSION"),
            "uptime_ms": status.uptime_ms,
            "commit": status.commit,
            "applied": status.applied,
            "durable": status.durable,
            "last": status.last,
            "snapshot": status.snapshot,
        },
        "members": members.collect::<Value>(),
        "warnings": status.warnings,
    })
}

fn member_json(member: &Member, cluster: Option<&ClusterReport>) -> Value {
    json!({
        "id": member.id,
        "kind": kind_name(member),
        "address": member.address,
        "http": http_url(member, cluster),
        "matched": member.matched,
        "heard_ms_ago": member.heard_ms_ago,
    })
}

pub(super) fn kind_name(member: &Member) -> &'static str {
    match member.kind {
        MemberKind::Voter | MemberKind::Outgoing => "voter",
        MemberKind::Learner | MemberKind::Promoting { .. } => "learner",
        MemberKind::Joining => "joining",
    }
}

pub(super) fn http_url<'a>(member: &Member, cluster: Option<&'a ClusterReport>) -> Option<&'a str> {
    let report = cluster?.members.iter().find(|it| {
        it.member.id.as_str() == member.id && it.member.incarnation.0 == member.incarnation
    })?;
    report.client_urls.first().map(String::as_str)
}
