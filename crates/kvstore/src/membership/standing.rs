//! Builds the report with which this server responds to a probe.

use raft::node::{Index, Node, Position, RoleName, Term};

use super::leader::is_missed;
use super::{Membership, Own, Standing};
use crate::store::FeatureLevel;
use crate::wire::standing::{Leadership, LogSummary};

/// The number of terms that a report describes.
const TERMS_MAX: usize = 64;

impl Membership {
    /// The response to a probe.
    #[must_use]
    pub fn standing(&self, own: &Own<'_>) -> Standing {
        let server = &own.server;
        let allowed = self.options.level_hold.unwrap_or(FeatureLevel::SUPPORTED);
        Standing {
            member: server.me,
            cluster_id: own.cluster_id(),
            has_sole_founder: own.has_sole_founder,
            predecessor: own.predecessor,
            address: own.address.to_owned(),
            state: self.state(own),
            may_replace: self.may_replace(own),
            is_ready: self.is_ready,
            holds_level: allowed.max(server.level) < FeatureLevel::FENCES,
            log: server.node.filter(|_| server.knows_members()).map(|node| summarize(own, node)),
        }
    }

    /// A server with a log keeps it, and also keeps its quarantine, so it always may.
    pub(super) fn may_replace(&self, own: &Own<'_>) -> bool {
        own.server.node.is_some()
            || !self.options.is_replacement_manual
                && !own.sees_two_clusters
                && own.damaged.is_none_or(|it| it.may_set_aside)
    }
}

fn summarize(own: &Own<'_>, node: &Node) -> LogSummary {
    let (members, starts) = (node.configuration(), node.term_starts());
    let leadership = (node.role() == RoleName::Leader).then(|| Leadership {
        term: node.term(),
        heard: members.members().filter(|it| node.hears(*it)).collect(),
        missed: members.members().filter(|it| is_missed(own, node, *it)).collect(),
    });
    LogSummary {
        last: node.last(),
        committed: node.last_committed(),
        term_starts: starts.iter().skip(starts.len().saturating_sub(TERMS_MAX)).copied().collect(),
        tags: node.term_tags().clone(),
        members: members.clone(),
        members_committed_at: Some(node.configuration_index()).filter(|it| *it <= node.commit()),
        needs_all_voters: node.has_unconfirmed_replacements(),
        has_leader: node.leader().is_some(),
        leadership,
    }
}

impl LogSummary {
    /// Whether both servers have committed different entries at one index, or know different
    /// leaders of one term. Raft rules that out, so a majority has lost data.
    pub(super) fn is_forked_from(&self, other: &LogSummary) -> bool {
        let index = self.committed.index.min(other.committed.index);
        self.term_at(index).zip(other.term_at(index)).is_some_and(|(one, other)| one != other)
            || self.tags.is_forked_from(&other.tags)
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let start = self.term_starts.iter().rfind(|start| start.index <= index);
        let known = [&self.committed].into_iter().find(|it| it.index == index).or(start);
        known.map(|position| position.term)
    }
}

/// Orders logs as an election does.
pub(super) fn rank(position: Position) -> (Term, Index) {
    (position.term, position.index)
}
