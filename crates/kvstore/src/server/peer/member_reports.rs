//! What the servers of a cluster say of themselves and of its members, when they are asked for
//! their status.

use std::collections::BTreeSet;

use raft::node::{Incarnation, Member, NodeId};

use crate::wire::response::{self, MemberKind, StatusReport};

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
