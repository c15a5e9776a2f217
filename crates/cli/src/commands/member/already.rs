//! Finds out whether the result of a refused change already holds. A script may repeat the command,
//! and the leader replaces an empty server by itself.

use kvstore::wire::admin::MemberChange;
use kvstore::wire::details::WriteRefusal;
use kvstore::wire::response::{Member, MemberKind};

use crate::context::CommandContext;

/// Whether the new server of `change` is a working member in the requested role, or is becoming
/// one.
pub(super) async fn holds(context: &CommandContext, change: &MemberChange) -> bool {
    let (id, address, replaced) = match change {
        MemberChange::AddVoter { id, address } | MemberChange::AddLearner { id, address } => {
            (id, address, None)
        }
        MemberChange::Replace { old, new, address } => (new, address, Some(old)),
        MemberChange::Promote { .. } | MemberChange::Remove { .. } => return false,
    };
    let status = context.client().cluster().status().await;
    let Some(leader) = status.leader() else { return false };
    if leader.members.iter().any(|it| it.id == *id && it.kind == MemberKind::Joining) {
        return false;
    }
    let other = replaced.filter(|old| *old != id);
    let is_other_gone = other.is_none_or(|old| leader.members.iter().all(|it| it.id != *old));
    let has_role = |member: &Member| match (&member.kind, change) {
        (kind, MemberChange::AddLearner { .. }) => *kind == MemberKind::Learner,
        (MemberKind::Promoting { replaces }, _) => is_other_gone || replaces.as_ref() == other,
        (kind, _) => *kind == MemberKind::Voter && is_other_gone,
    };
    let is_at_address = |member: &Member| address.as_ref().is_none_or(|it| *it == member.address);
    let listed = leader.members.iter().filter(|it| it.id == *id && is_at_address(it));
    // The listed incarnation must be the one that runs. Otherwise it is the one to be replaced.
    let running = listed.filter(|it| has_role(it)).find_map(|member| {
        status.servers.iter().find(|server| {
            server.report.as_ref().is_ok_and(|report| {
                (&report.node, report.incarnation) == (id, member.incarnation)
                    && (report.leader.is_some() || member.kind != MemberKind::Voter)
            })
        })
    });
    let Some(server) = running else { return false };
    let details = context.client().cluster().details_of(&server.endpoint).await;
    details.is_ok_and(|it| it.write_refusal != Some(WriteRefusal::MISMATCH))
}
