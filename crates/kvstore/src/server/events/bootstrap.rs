//! Events on the way into a cluster, and of other servers that ask to be added.

use std::fmt;

use raft::bootstrap::{ClusterToJoin, KnownAs, ServerAddr};
use raft::node::NodeId;

use super::description::{Names, event};
use crate::event::record::Record;
use crate::server::text::shell_word;

/// Event `waiting`: The server waits for other servers to bootstrap the cluster.
pub(super) fn waiting(missing: &[NodeId]) -> Record {
    event("waiting")
        .field("missing", missing)
        .line("waiting", format!("for {} to bootstrap the cluster", Names(missing)))
}

/// Event `stuck`: The server cannot bootstrap or join a cluster without an operator's help.
pub(super) fn stuck(reason: &str) -> Record {
    event("stuck").field("reason", reason).line("stuck", reason)
}

/// Event `seeking`: The server looks for the cluster at its `--join` addresses.
pub(super) fn seeking(join: &[String]) -> Record {
    event("seeking")
        .field("join", join.join(","))
        .line("seeking", format!("a member of the cluster at {}", join.join(" ")))
}

/// Event `joining`: The server found the cluster and waits to be added.
pub(super) fn joining(cluster: &ClusterToJoin) -> Record {
    let instructions = JoinInstructions(cluster);
    event("joining")
        .field("cluster", cluster.name.as_str())
        .field("place", instructions.known_as())
        .line("joining", instructions)
}

/// Event `admitted`: The server was added to the cluster.
pub(super) fn admitted(cluster: &str, by: NodeId) -> Record {
    event("admitted").field("cluster", cluster).field("by", by).line(
        "admitted",
        format!("to cluster {cluster:?} by {by}; this server now belongs to that cluster"),
    )
}

/// Event `founded`: The server bootstrapped a new, empty cluster.
pub(super) fn founded(cluster: &str, members: &[NodeId], data: &str) -> Record {
    event("founded").field("cluster", cluster).field("members", members).field("data", data).line(
        "founded",
        format!("a NEW cluster in {data} with members {}; cluster id {cluster}", Names(members)),
    )
}

/// Event `knocks`: Another server waits to be added.
pub(super) fn join_requested(server: NodeId, address: &str) -> Record {
    event("knocks")
        .field("waiting", server)
        .field("address", address)
        .group(format!("{server} {address}"))
        .line("knocks", format!("{server} at {address} is waiting to be added to the cluster"))
}

/// Event `refused`: A peer rejected this server's connection.
pub(super) fn peer_refused(peer: NodeId, reason: &str) -> Record {
    event("refused")
        .field("peer", peer)
        .field("reason", reason)
        .group(format!("{peer} {reason}"))
        .line("refused", format!("by {peer}: {reason}"))
}

/// What an operator must do so that a server can join.
pub(crate) struct JoinInstructions<'a>(pub(crate) &'a ClusterToJoin);

impl JoinInstructions<'_> {
    /// What the cluster knows of the server, in a word for programs.
    pub(crate) fn known_as(&self) -> &'static str {
        match self.0.known_as {
            KnownAs::NotListed => "not-listed",
            KnownAs::OtherIncarnation => "other-disk",
            KnownAs::Member => "listed",
        }
    }
}

impl fmt::Display for JoinInstructions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterToJoin { name, me: ServerAddr { id, address }, known_as, .. } = self.0;
        match known_as {
            KnownAs::NotListed => write!(
                f,
                "cluster {name:?} does not list {id}; to add it, run: kvctl member add {id} {}",
                shell_word(address)
            ),
            KnownAs::OtherIncarnation => write!(
                f,
                "cluster {name:?} lists {id} with a different data directory. If its disk is not \
                 mounted, mount it and restart {id}. Otherwise {id} waits until a leader replaces \
                 the member"
            ),
            KnownAs::Member => {
                write!(f, "cluster {name:?} lists {id}; waiting for the leader to send the log")
            }
        }
    }
}
