//! What the servers of a cluster say of themselves and of its members, when they are asked for
//! their status.

use std::collections::BTreeSet;

use raft::node::{Incarnation, Member, NodeId};

use crate::client::{ClusterStatus, Endpoint, Transport};
use crate::wire::response::{self, MemberKind, ServerRole, StatusReport};

/// The report of a server that has a log but no leader.
pub(super) struct LeaderlessReport<'a> {
    pub(super) status: &'a StatusReport,
    /// The term of its last entry. Older releases do not report it.
    last_term: Option<u64>,
}

/// Selects the leaderless servers of `cluster`, and requests the term of each one's last entry.
/// A server that fails to respond is left out.
pub(super) async fn leaderless_reports<'a>(
    client: &Transport,
    all: &'a ClusterStatus,
    cluster: Option<[u8; 16]>,
) -> Vec<LeaderlessReport<'a>> {
    let mut reports = Vec::new();
    for server in &all.servers {
        // Another process with the same ID may respond at the previous address.
        let endpoint = Endpoint { id: None, address: server.endpoint.address.clone() };
        if let Ok(status) = &server.report
            && status.cluster_id == cluster
            && status.leader.is_none()
            && status.last > 0
            && status.role != ServerRole::Removed
            && let Ok(details) = client.details(&endpoint).await
        {
            reports.push(LeaderlessReport { status, last_term: details.last_term });
        }
    }
    reports
}

/// The server whose log would win an election. A former leader can have a longer log, but an
/// outdated member list. If a term is unknown, only the lengths can be compared.
pub(super) fn newest_log<'a>(reports: &[LeaderlessReport<'a>]) -> Option<&'a StatusReport> {
    let has_terms = reports.iter().all(|it| it.last_term.is_some());
    let newest = reports
        .iter()
        .max_by_key(|it| (it.last_term.filter(|_| has_terms), it.status.last, it.status.commit));
    newest.map(|it| it.status)
}

/// The members that a server lists.
pub(super) fn listed(report: &StatusReport) -> impl Iterator<Item = (Member, &str)> {
    let members = report.members.iter().filter(|it| it.kind != MemberKind::Joining);
    members.filter_map(|it| Some((identity_of(it)?, it.address.as_str())))
}

pub(super) fn identity_of(listed: &response::Member) -> Option<Member> {
    Some(Member { id: NodeId::new(&listed.id).ok()?, incarnation: Incarnation(listed.incarnation) })
}

pub(super) fn is_same_member(listed: &response::Member, member: Member) -> bool {
    listed.id == member.id.as_str() && listed.incarnation == member.incarnation.0
}

/// The voters that a server lists.
pub(super) fn voters_of(report: &StatusReport) -> Vec<Member> {
    let votes = |member: &Member| {
        let mut same = report.members.iter().filter(|it| is_same_member(it, *member));
        same.any(|it| matches!(it.kind, MemberKind::Voter | MemberKind::Outgoing))
    };
    listed(report).map(|(member, _)| member).filter(votes).collect()
}

/// Every incarnation of these voters that some server lists, also those that only learn.
pub(super) fn incarnations_of(voters: &[Member], answers: &[&StatusReport]) -> Vec<Member> {
    let members = answers.iter().flat_map(|report| listed(report)).map(|(member, _)| member);
    members.filter(|member| voters.iter().any(|voter| voter.id == member.id)).collect()
}

/// What each of these voters says of itself, by their ids. `None` if one of them does not answer,
/// or if two directories claim to be the same one. `known` are all their incarnations.
pub(super) fn reports_of<'a>(
    voters: &[Member],
    known: &[Member],
    answers: &[&'a StatusReport],
) -> Option<Vec<(NodeId, &'a StatusReport)>> {
    let ids: BTreeSet<NodeId> = voters.iter().map(|voter| voter.id).collect();
    // One incarnation of a lone voter is replacing another, and may lack what that one committed.
    if ids.len() == 1 && known.iter().any(|member| Some(member) != known.first()) {
        return None;
    }
    // A server that has taken another incarnation lists the previous one, either because its log
    // does, or at its own address.
    let was = |report: &StatusReport, voter: &Member| {
        let mut same = report.members.iter().filter(|it| is_same_member(it, *voter));
        same.any(|it| it.kind != MemberKind::Joining || it.address == report.address)
    };
    let is_or_was = |report: &StatusReport, voter: &Member| {
        report.node == voter.id.as_str()
            && (report.incarnation == voter.incarnation.0 || was(report, voter))
    };
    // A server may answer at several addresses.
    let process = |it: &StatusReport| (it.incarnation, it.boot, it.address.clone());
    let report_of = |id: NodeId| {
        let is_meant = |report: &&&StatusReport| {
            voters.iter().any(|voter| voter.id == id && is_or_was(report, voter))
        };
        let mut reports = answers.iter().filter(is_meant);
        let first = *reports.next()?;
        reports.all(|other| process(other) == process(first)).then_some((id, first))
    };
    ids.into_iter().map(report_of).collect()
}
