//! The feature level as a server sees it: what it tells operators, and why it refuses a request.

use raft::node::{Member, NodeId, ProgressState};
use raft::replica::Replica;

use super::state::Server;
use crate::peer_identity::HandshakeError;
use crate::store::{FeatureLevel, Store};
use crate::wire::query::FeatureReport;
use crate::wire::response::{ErrorCode, ErrorReply};

impl Server {
    pub(super) fn store(&self) -> Option<&Store> {
        self.replica().and_then(Replica::machine)
    }

    /// The level of the cluster, as far as this server has applied the log.
    pub(super) fn level(&self) -> FeatureLevel {
        self.store().map_or(FeatureLevel::BASE, Store::level)
    }

    pub(super) fn feature_report(&self) -> FeatureReport {
        let history = self.store().and_then(Store::history_size);
        FeatureReport {
            supported: FeatureLevel::SUPPORTED,
            level: self.level(),
            compacted: history.map(|history| history.compacted),
            history_changes: history.map_or(0, |history| history.changes),
            history_bytes: history.map_or(0, |history| history.bytes),
        }
    }

    /// The refusal of a request that needs a level which the cluster has not reached.
    pub(super) fn level_refusal(&self, needed: FeatureLevel) -> ErrorReply {
        let describe = |(member, level): (Member, Option<FeatureLevel>)| match level {
            Some(_) => format!("{} runs an older kvctl", member.id),
            None => format!("{} does not answer, and may run an older kvctl", member.id),
        };
        let lacking = self.node().into_iter();
        let lacking = lacking.flat_map(|node| self.peers.known().members_below(node, needed));
        let mut lacking: Vec<String> = lacking.map(describe).collect();
        if lacking.is_empty()
            && let Some(node) = self.node()
        {
            let inactive = node.followers().filter(|it| it.state == ProgressState::Inactive);
            let inactive = inactive.filter(|it| self.is_member(it.member));
            lacking.extend(inactive.map(|it| describe((it.member, None))));
        }
        if lacking.is_empty() {
            let text = format!("the feature level is not {needed} yet; see why: kvctl status");
            return ErrorReply::nothing_happened(ErrorCode::Busy, text);
        }
        ErrorReply::level_too_low(needed, &lacking.join("; "))
    }

    /// Refuses a new member that could not apply the log.
    pub(super) fn check_level_of(&self, id: NodeId, level: FeatureLevel) -> Result<(), ErrorReply> {
        let required = self.store().map(|store| self.maintenance.required_level(store));
        let Some(required) = required.filter(|required| level < *required) else { return Ok(()) };
        let text = HandshakeError::Outdated { peer: id, level: required };
        Err(ErrorReply::nothing_happened(ErrorCode::Invalid, text.to_string()))
    }
}
