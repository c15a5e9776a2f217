//! Decides from the servers' reports what keeps a cluster from being healthy. It sends no requests.

use std::time::Duration;

use kvstore::client::{ClusterStatus, ServerCondition};
use kvstore::diagnosis::{Cause, Finding};
use kvstore::wire::details::WriteRefusal;
use kvstore::wire::response::{Member, MemberKind, StatusReport};

use crate::commands::details::{ServerDetails, findings, refusal_text};

/// One reason why a cluster is not healthy.
#[derive(Debug)]
pub(super) struct Problem {
    /// `None` for a problem of the whole cluster.
    pub(super) server: Option<String>,
    pub(super) kind: ProblemKind,
    pub(super) message: String,
}

/// The kinds of problems. Their names are stable, because scripts read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProblemKind {
    NoLeader,
    MembershipChange,
    Unreachable,
    WrongData,
    WritesRefused,
    Damaged,
    Mismatch,
    Forked,
    Disconnected,
    Behind,
    OtherCluster,
    ConnectionLimit,
    ClockSkew,
    Slow(Cause),
}

/// What every member must have reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    /// The leader's commit index after a quorum confirmed it.
    pub(super) commit: u64,
    /// The time since the check began. An earlier contact says nothing about a member that has
    /// been partitioned or restarted since.
    pub(super) heard_within: Duration,
}

impl ProblemKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            ProblemKind::NoLeader => "no_leader",
            ProblemKind::MembershipChange => "membership_change",
            ProblemKind::Unreachable => "unreachable",
            ProblemKind::WrongData => "wrong_data",
            ProblemKind::WritesRefused => "writes_refused",
            ProblemKind::Damaged => "damaged",
            ProblemKind::Mismatch => "mismatch",
            ProblemKind::Forked => "forked",
            ProblemKind::Disconnected => "disconnected",
            ProblemKind::Behind => "behind",
            ProblemKind::OtherCluster => "other_cluster",
            ProblemKind::ConnectionLimit => "connection_limit",
            ProblemKind::ClockSkew => "clock_skew",
            ProblemKind::Slow(cause) => cause.name(),
        }
    }

    /// Whether a healthy member can have this problem until the next heartbeat.
    pub(super) fn may_pass(self) -> bool {
        matches!(self, ProblemKind::Disconnected | ProblemKind::Behind)
    }
}

impl Problem {
    /// `text` continues a sentence that starts with the server's name.
    pub(super) fn of(server: &str, kind: ProblemKind, text: &str) -> Problem {
        Problem { server: Some(server.to_owned()), kind, message: format!("{server} {text}") }
    }

    fn of_cluster(kind: ProblemKind, message: String) -> Problem {
        Problem { server: None, kind, message }
    }

    fn unreachable(server: &str, why: &ServerCondition) -> Problem {
        Problem::of(server, ProblemKind::Unreachable, &format!("is unreachable ({why})"))
    }
}

/// What an operator should know, although it is no reason to stop a rolling restart or to fail a
/// probe.
pub(super) fn warnings(servers: &[ServerDetails]) -> Vec<Problem> {
    let warning = |Finding { server, cause, message }| Problem {
        server,
        kind: ProblemKind::Slow(cause),
        message,
    };
    let mut warnings = Vec::from_iter(other_cluster(servers));
    warnings.extend(findings(servers).into_iter().map(warning));
    warnings.extend(servers.iter().filter_map(connection_limit));
    warnings.extend(clock_skew(servers));
    warnings
}

fn connection_limit(server: &ServerDetails) -> Option<Problem> {
    let text = "has reached its limit of client connections";
    let is_full = server.details()?.is_at_connection_limit;
    is_full.then(|| Problem::of(server.name(), ProblemKind::ConnectionLimit, text))
}

/// Both ends of a link report its skew, so this names the server that differs from most others.
fn clock_skew(servers: &[ServerDetails]) -> Option<Problem> {
    let skews = servers.iter().filter_map(|it| Some((it.name(), &it.details()?.skewed_clocks)));
    let (server, others) = skews.filter(|it| !it.1.is_empty()).max_by_key(|it| it.1.len())?;
    let text = format!("has a clock that differs from that of {}", others.join(", "));
    Some(Problem::of(server, ProblemKind::ClockSkew, &text))
}

/// The other cluster may be a harmless copy, and only an operator knows which one is obsolete.
fn other_cluster(servers: &[ServerDetails]) -> Option<Problem> {
    let seeing = servers.iter().filter(|it| it.details().is_some_and(|it| it.sees_other_cluster));
    let names =
        Some(Vec::from_iter(seeing.map(ServerDetails::name))).filter(|it| !it.is_empty())?;
    let message = format!(
        "another cluster with the same name is running, and both may accept writes (seen by {})",
        names.join(", ")
    );
    Some(Problem::of_cluster(ProblemKind::OtherCluster, message))
}

/// The problems of a cluster in which no server that responded claims to lead.
pub(super) fn without_leader(status: &ClusterStatus) -> Vec<Problem> {
    let servers = status.distinct_servers();
    let responding = servers.iter().filter(|server| server.report.is_ok()).count();
    let message = format!("no leader, {responding} of {} servers reachable", servers.len());
    let unreachable = servers.iter().filter_map(|server| {
        Some(Problem::unreachable(&server.endpoint.to_string(), server.report.as_ref().err()?))
    });
    [Problem::of_cluster(ProblemKind::NoLeader, message)].into_iter().chain(unreachable).collect()
}

/// The problems of a cluster with a confirmed leader. Only the leader's member list counts, so
/// removed servers and those that wait to join are ignored.
pub(super) fn with_leader(
    leader: &StatusReport,
    servers: &[ServerDetails],
    goal: Goal,
) -> Vec<Problem> {
    let members = leader.members.iter().filter(|member| member.kind != MemberKind::Joining);
    let is_settled = |it: &Member| matches!(it.kind, MemberKind::Voter | MemberKind::Learner);
    let is_changing = leader.joint || !leader.members_committed || !members.clone().all(is_settled);
    let change = is_changing.then(|| {
        let message = "a membership change is in progress".to_owned();
        Problem::of_cluster(ProblemKind::MembershipChange, message)
    });
    let of_members = members.filter_map(|member| member_problem(leader, member, servers, goal));
    let problems: Vec<Problem> = change.into_iter().chain(of_members).collect();
    // Every server lacks a connection to a member that is down, which would only repeat that.
    if problems.is_empty() { missing_links(leader, servers) } else { problems }
}

/// Followers that reach only the leader replicate normally, but cannot elect its successor.
fn missing_links(leader: &StatusReport, servers: &[ServerDetails]) -> Vec<Problem> {
    let votes = |id: &str| {
        leader.members.iter().any(|member| member.id == id && member.kind == MemberKind::Voter)
    };
    let problems = servers.iter().filter(|server| votes(server.name())).filter_map(|server| {
        let others = Some(&server.details()?.unconnected_voters).filter(|it| !it.is_empty())?;
        let text = format!("has no connection to {}", others.join(", "));
        Some(Problem::of(server.name(), ProblemKind::Disconnected, &text))
    });
    problems.collect()
}

pub(super) fn mismatch(server: &ServerDetails) -> Option<Problem> {
    let others = Some(&server.details()?.differs_from).filter(|it| !it.is_empty())?;
    let text = format!("has data that differs from that of {}", others.join(", "));
    Some(Problem::of(server.name(), ProblemKind::Mismatch, &text))
}

/// The most serious problem of one member.
fn member_problem(
    leader: &StatusReport,
    member: &Member,
    servers: &[ServerDetails],
    goal: Goal,
) -> Option<Problem> {
    let problem = |kind, text: &str| Some(Problem::of(&member.id, kind, text));
    let has_id = |it: &&ServerDetails| it.name() == member.id;
    let has_address = |it: &&ServerDetails| it.status.endpoint.address == member.address;
    let Some(server) = servers.iter().find(has_id).or_else(|| servers.iter().find(has_address))
    else {
        return problem(ProblemKind::Unreachable, "was not contacted");
    };
    let report = match (&server.status.report, &server.details) {
        (Err(why), _) | (_, Err(why)) => return Some(Problem::unreachable(&member.id, why)),
        (Ok(report), Ok(_)) => report,
    };
    if report.node != member.id || report.incarnation != member.incarnation {
        return problem(ProblemKind::WrongData, "runs with another data directory");
    }
    if let Some(problem) = mismatch(server) {
        return Some(problem);
    }
    if server.write_refusal() == Some(WriteRefusal::FORKED) {
        let text = "may have writes that the leader lacks, because the history has forked; keep \
                    its data, and see `kvctl help recovery`";
        return problem(ProblemKind::Forked, text);
    }
    if let Some(refusal) = server.write_refusal() {
        let text = format!("refuses writes ({})", refusal_text(&refusal));
        return problem(ProblemKind::WritesRefused, &text);
    }
    if server.details().is_some_and(|details| details.damaged_entries > 0) {
        return problem(ProblemKind::Damaged, "has corrupt log entries");
    }
    if let Some(text) = server.damage_text() {
        return problem(ProblemKind::Damaged, &text);
    }
    let follows = report.leader.as_ref().is_some_and(|it| it.id == leader.node);
    let is_heard =
        member.heard_ms_ago.map(Duration::from_millis).is_some_and(|ago| ago < goal.heard_within);
    if member.id != leader.node && !(follows && is_heard && report.term == leader.term) {
        let text = format!("has no contact with the leader {}", leader.node);
        return problem(ProblemKind::Disconnected, &text);
    }
    // A member counts toward a quorum only with what it has acknowledged.
    let reached = report.applied.min(member.matched.unwrap_or(0));
    match goal.commit.saturating_sub(reached) {
        0 => None,
        _ if report.receiving.is_some() => problem(ProblemKind::Behind, "is receiving a snapshot"),
        1 => problem(ProblemKind::Behind, "is 1 entry behind"),
        entries => problem(ProblemKind::Behind, &format!("is {entries} entries behind")),
    }
}
