//! `GET /v1/cluster`: each member's own report, and the members' recent Raft events. It needs no
//! leader.

use std::time::Duration;

use http::{Response, StatusCode};
use kvstore::clock;
use kvstore::diagnosis::{MemberLatency, diagnose};
use kvstore::service::{
    ClusterReport, Inspection, MemberOverview, MemberState, Overview, PeerReports, Report,
};
use kvstore::wire::request::Consistency;
use kvstore::wire::response::{Feed, MemberKind};
use kvstore::wire::server_report::{RecentEvent, ServerReport};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep_until};

use super::commands::{self, Commands};
use super::context::Context;
use super::error::Error;
use super::response::{self, JSON, Output};
use super::status::{http_url, kind_name};
use crate::body::ResponseBody;

/// The first pause before the handler looks for the members' reports. Each further one is longer.
const PAUSE_FIRST: Duration = Duration::from_millis(4);

/// The most events in a response.
const EVENTS_MAX: usize = 256;

pub(super) async fn cluster(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let Context { call, query, .. } = context;
    let reports = if query.flag("local")? { PeerReports::Omit } else { PeerReports::Request };
    // As for `/v1/status`, this request also waits for a token that another member has just issued.
    let cluster = call.handle().cluster(call.caller(), Consistency::Stale, call.timeout()).await;
    let overview = gather(context, reports).await?;
    let (own, none) = (commands::describe(context, &overview.own).await, Commands::new());

    let mut output = Output::new(&context.worker);
    let status = &overview.own.status;
    let (name, server) = (json!(status.cluster), json!(status.node));
    let now = clock::unix_time().as_millis();
    output.text(&format!("{{\"cluster\":{name},\"server\":{server},\"time_ms\":{now},"));
    output.text("\"members\":[");
    for (index, member) in overview.members.iter().enumerate() {
        let listed = &member.listed;
        let is_own = listed.id == status.node && listed.incarnation == status.incarnation;
        let commands = if is_own { &own } else { &none };
        output.text(if index == 0 { "" } else { "," });
        let text = member_json(member, cluster.as_ref().ok(), commands).to_string();
        output.bytes(text.as_bytes()).await?;
    }
    output.text("],\"events\":[");
    for (index, event) in events(&overview).enumerate() {
        output.text(if index == 0 { "" } else { "," });
        output.object(event).await?;
    }
    let members = overview.members.iter().filter(|it| it.listed.kind != MemberKind::Joining);
    let slow = diagnose(&Vec::from_iter(members.map(current_latency)));
    let slow = Value::from_iter(slow.iter().map(crate::json::finding));
    output.text(&format!("],\"slow\":{slow}}}\n"));
    Ok(response::whole(StatusCode::OK, JSON, output.finish()?))
}

/// An unreachable member keeps its last report, which says nothing about the present.
fn current_latency(member: &MemberOverview) -> MemberLatency<'_> {
    let report = member.report.as_ref().filter(|_| member.state == MemberState::Up);
    (&member.listed.id, report.and_then(|(_, report)| report.latency.as_ref()))
}

/// Returns the overview when the requested reports have arrived, or are overdue.
async fn gather(context: &Context, mut reports: PeerReports) -> Result<Overview, Error> {
    let (deadline, mut pause) = (Instant::now() + Overview::WAIT_MAX, PAUSE_FIRST);
    loop {
        let Report::Overview(overview) = context.inspect(Inspection::Overview(reports)).await?
        else {
            return Err(Error::unexpected("the server did not report on its cluster"));
        };
        if Instant::now() >= deadline || !overview.members.iter().any(|it| it.is_awaited) {
            return Ok(overview);
        }
        drop(overview);
        sleep_until(deadline.min(Instant::now() + pause)).await;
        (reports, pause) = (PeerReports::Cached, 2 * pause);
    }
}

fn member_json(
    member: &MemberOverview,
    cluster: Option<&ClusterReport>,
    commands: &Commands,
) -> Value {
    let MemberOverview { listed, state, report, .. } = member;
    let state = match state {
        MemberState::Up => "up",
        MemberState::Unreachable => "unreachable",
    };
    json!({
        "id": listed.id,
        "incarnation": format!("{:016x}", listed.incarnation),
        "kind": kind_name(listed),
        "address": listed.address,
        "http": http_url(listed, cluster),
        "state": state,
        "age_ms": report.as_ref().map(|(age, _)| age.as_millis() as u64),
        "report": report.as_ref().map(|(_, report)| report_json(report, commands)),
    })
}

fn report_json(report: &ServerReport, commands: &Commands) -> Value {
    let status = &report.status;
    let receiving = status.receiving.as_ref().map(|it| {
        json!({ "from": it.from, "bytes": it.progress.bytes, "done_bytes": it.progress.done_bytes })
    });
    // Of two incarnations with one ID, the one that responds comes last and replaces the other.
    let mut followers: Vec<_> = status.members.iter().collect();
    followers.sort_by_key(|follower| follower.feed != Some(Feed::Heartbeats));
    let matched = followers.iter().map(|follower| (follower.id.clone(), json!(follower.matched)));
    let log = report.log.iter().map(|entry| {
        let (index, term) = (entry.index.0, entry.term.0);
        match commands.get(&(index, term)) {
            Some(command) => json!({ "index": index, "term": term, "command": command }),
            None => json!({ "index": index, "term": term }),
        }
    });
    json!({
        "role": status.role.to_string(),
        "term": status.term,
        "leader": status.leader.as_ref().map(|leader| &leader.id),
        "commit": status.commit,
        "applied": status.applied,
        "durable": status.durable,
        "last": status.last,
        "snapshot": status.snapshot,
        "revision": status.revision.0,
        "keys": status.keys,
        "uptime_ms": status.uptime_ms,
        "warnings": status.warnings,
        "receiving": receiving,
        "latency": report.latency.as_ref().map(crate::json::latency),
        "matched": matched.collect::<Map<_, _>>(),
        "log": log.collect::<Value>(),
    })
}

/// The newest events of all members, oldest first.
fn events(overview: &Overview) -> impl Iterator<Item = Map<String, Value>> {
    let mut events: Vec<(&str, &RecentEvent)> = Vec::new();
    for member in &overview.members {
        let reported = member.report.iter().flat_map(|(_, report)| &report.events);
        events.extend(reported.map(|event| (member.listed.id.as_str(), event)));
    }
    events.sort_by_key(|(_, event)| event.time_ms);
    let older = events.len().saturating_sub(EVENTS_MAX);
    // A member's text is parsed, so that it can neither break the response nor speak for another.
    events.into_iter().skip(older).filter_map(|(server, event)| {
        let mut object: Map<String, Value> = serde_json::from_str(&event.json).ok()?;
        object.insert("server".to_owned(), json!(server));
        Some(object)
    })
}
