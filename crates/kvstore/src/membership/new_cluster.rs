//! Decides whether a restored or recovered server may begin to serve. Operators who know etcd
//! restore a snapshot on every server, and each of those would be a cluster that accepts writes.
//!
//! Such a server first listens, and then probes the other configured servers. Of two that start at
//! the same time, at least one therefore finds the other. The one with the higher ID yields at
//! once. The one with the lower ID waits until the other has exited or has become a leader.

use super::{Own, Standing};

/// What a new cluster must do because of another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// That server is no rival.
    Serve,
    /// It may be about to yield, so it must be probed again.
    Wait,
    /// It belongs to another new cluster, which takes precedence.
    Yield,
}

impl Own<'_> {
    /// Whether this server is a cluster of its own that has not held an election yet.
    #[must_use]
    pub fn is_unproven_cluster(&self) -> bool {
        self.has_sole_founder
            && self.server.node.is_some_and(|node| {
                node.vote().is_none() && node.configuration().members().eq([self.server.me])
            })
    }

    /// Judges the server that has responded to a probe with the name of this cluster.
    ///
    /// A cluster that lists this server's ID is the one that the operator has given up. So is a
    /// cluster of several members without a leader.
    #[must_use]
    pub fn judge_rival(&self, other: &Standing) -> Verdict {
        let id = self.server.me.id;
        let is_rival = other.has_sole_founder && other.cluster_id != self.server.cluster_id;
        match other.log.as_ref().filter(|log| is_rival && log.members.address_of(id).is_none()) {
            None => Verdict::Serve,
            Some(log) if log.has_leader => Verdict::Yield,
            Some(log) if log.members.members().count() > 1 => Verdict::Serve,
            Some(_) if other.member.id < id => Verdict::Yield,
            Some(_) => Verdict::Wait,
        }
    }
}
