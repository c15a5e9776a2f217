//! Events of logs that become equal, and of messages that are ignored.

use raft::node::{Index, Member, NodeId};

use super::description::event;
use crate::event::record::Record;

/// Event `lags`: The leader sends missing entries to a follower.
pub(super) fn follower_lags(follower: NodeId, from: Index, to: Index) -> Record {
    event("lags")
        .field("follower", follower)
        .field("from", from)
        .field("to", to)
        .line("lags", format!("{follower} is missing entries {from}..{to}; sending them"))
}

/// Event `caught-up`: A follower is up to date.
pub(super) fn follower_caught_up(follower: NodeId, at: Index) -> Record {
    event("caught-up")
        .field("follower", follower)
        .field("at", at)
        .line("caught up", format!("{follower} has all entries up to index {at}"))
}

/// Event `catches-up`: This follower receives missing entries.
pub(super) fn catching_up(leader: NodeId, from: Index, to: Index) -> Record {
    event("catches-up")
        .field("leader", leader)
        .field("from", from)
        .field("to", to)
        .line("catches up", format!("receiving missing entries {from}..{to} from {leader}"))
}

/// Event `needs-snapshot`: A follower is so far behind that it needs a Raft snapshot.
pub(super) fn snapshot_offered(follower: NodeId, index: Index) -> Record {
    event("needs-snapshot").field("follower", follower).field("index", index).line(
        "lags",
        format!(
            "{follower} needs entries that are no longer in the log; sending the snapshot at \
             index {index}"
        ),
    )
}

/// Event `installed`: The server loaded a Raft snapshot from a peer.
pub(super) fn snapshot_installed(index: Index) -> Record {
    event("installed")
        .field("index", index)
        .line("snapshot", format!("installed at index {index}; replication continues from there"))
}

/// Event `truncated`: Uncommitted entries were replaced with the leader's.
pub(super) fn truncated(after: Index, last: Index) -> Record {
    let first = after.next();
    event("truncated").field("after", after).field("last", last).line(
        "truncated",
        format!(
            "entries {first}..{last}: they were never committed and conflict with the leader's log"
        ),
    )
}

/// Event `ignored`: The server ignored an invalid message.
pub(super) fn ignored(from: Member, reason: &str) -> Record {
    event("ignored")
        .field("from", from.id)
        .field("reason", reason)
        .group(format!("{from} {reason}"))
        .line("ignored", format!("a message from {from}: {reason}"))
}
