//! Tells operators why a server waits, and what they can do.

use raft::node::{Configuration, NodeId};

use crate::membership::{Blocker, Cause, Obstacle};
use crate::server::local::LocalMember;
use crate::server::state::Server;
use crate::server::text::shell_word;

const RECOVERY: &str = "see `kvctl help recovery`";

impl Server {
    /// Why this server waits, for `kvctl status`.
    pub(in crate::server) fn membership_warning(&self) -> Option<String> {
        self.local.membership.obstacle().map(|obstacle| describe(&self.local, &obstacle))
    }

    /// Logs why this server waits, unless that is the last warning again.
    pub(super) fn log_obstacle(&mut self) {
        let Some(obstacle) = self.local.membership.obstacle() else { return };
        let text = describe(&self.local, &obstacle);
        if self.membership_task.last_warning.replace(text.clone()).as_ref() == Some(&text) {
            return;
        }
        match obstacle {
            // Warning `removed`: This server was removed from the cluster while it was unreachable.
            Obstacle::Removed(_) => self.events.warn("removed", text),
            Obstacle::Copy(_) | Obstacle::AwaitsLeader(Cause::Moved) => {
                // Warning `relocation`: A change of address cannot be completed yet.
                self.events.warn("relocation", text);
            }
            Obstacle::AwaitsLeader(_) | Obstacle::AwaitsOperator => {
                // Warning `awaits-replacement`: This server does not count until it has replaced
                // the data directory that the cluster lists.
                self.events.warn("awaits-replacement", text);
            }
            // Warning `no-quorum`: Too many voters have moved, or have lost data.
            Obstacle::NoQuorum(..) => self.events.warn("no-quorum", text),
        }
    }
}

fn describe(local: &LocalMember, obstacle: &Obstacle) -> String {
    let (id, address) = (local.me.id, shell_word(&local.address));
    match obstacle {
        Obstacle::Removed(since) => format!(
            "{id} was removed from the cluster at entry {since}; stop it. To add it again, start \
             it with an empty data directory and --join, then run `kvctl member add {id} \
             {address}`"
        ),
        Obstacle::Copy(original) => format!(
            "{id} is also running at {original}; this data directory is a copy and does not count \
             toward a quorum; stop this server. To move {id} here instead, stop both, delete the \
             file `origin` from this data directory, and start this server again"
        ),
        Obstacle::AwaitsLeader(Cause::Moved) => {
            format!("{id} has moved to {address}; the membership will be updated within seconds")
        }
        Obstacle::AwaitsLeader(cause) => {
            let text = format!(
                "{id} {}, and does not count until the leader has replaced the member",
                predicate(*cause)
            );
            match cause {
                Cause::Empty => {
                    format!("{text}. If its disk is not mounted, mount it and restart {id}")
                }
                _ => text,
            }
        }
        Obstacle::AwaitsOperator if local.node().is_some() || local.damaged.is_some() => format!(
            "{id} cannot rejoin with this data directory by itself; move the directory away, start \
             {id} again, and run `kvctl member replace {id}`"
        ),
        Obstacle::AwaitsOperator => format!(
            "{} is empty, and the cluster lists {id} with a different data directory. If its disk \
             is not mounted, mount it and restart {id}. If the data is lost, run `kvctl member \
             replace {id}`",
            local.settings.data_path().display()
        ),
        Obstacle::NoQuorum(blocker, ids) => {
            format!("no quorum is left: {}", explain(*blocker, &names(ids.iter().copied())))
        }
    }
}

fn explain(blocker: Blocker, ids: &str) -> String {
    match blocker {
        Blocker::Forked => format!(
            "the history has forked, and {ids} committed writes that other voters lack; keep all \
             data, and {RECOVERY}"
        ),
        Blocker::Lost => format!(
            "the data directories of {ids} are empty or damaged. If disks are not mounted, mount \
             them and restart those servers. Otherwise stop a server that has its data, and run \
             `kvctl recover --data DIR` on its directory; {RECOVERY}"
        ),
        Blocker::Outdated => format!(
            "a peer has seen later data directories of {ids}. Put back the latest directories, or \
             start these servers at their listed addresses, so that they rejoin as rolled back"
        ),
        Blocker::Hidden => format!(
            "the cluster has replaced the data directories on which {ids} now run. If their disks \
             were mounted again, the current directories are hidden below those mounts: unmount \
             the disks and restart those servers. Otherwise {RECOVERY}"
        ),
        Blocker::Duplicate => format!("more than one server runs as {ids}; stop the copies"),
        Blocker::Absent => format!(
            "too many voters have moved or were rolled back, so the cluster continues only with \
             all members. Start {ids}, and put all addresses into the configuration file, or \
             {RECOVERY}"
        ),
        Blocker::SoleVoter => format!(
            "the data directory of the only voter was rolled back; put back its latest directory, \
             or {RECOVERY}"
        ),
        Blocker::Ahead => format!(
            "the voters lack entries that are stored on {ids}. To keep them, run `kvctl recover` \
             there; {RECOVERY}. To discard them, stop {ids}"
        ),
        Blocker::HoldLevel => format!(
            "too many data directories were rolled back; to continue, remove the hold of the \
             feature level from {ids}, or {RECOVERY}"
        ),
        Blocker::Unready => format!(
            "servers have moved or were rolled back, and {ids} cannot reach all of them; put all \
             addresses in the configuration file of {ids}, then restart {ids}"
        ),
    }
}

fn predicate(cause: Cause) -> &'static str {
    match cause {
        Cause::Empty => "has an empty data directory",
        Cause::Damaged => "has a damaged data directory",
        Cause::Moved => "has moved, or runs on an earlier data directory",
        Cause::RolledBack => "runs on an older copy of its data directory",
        Cause::Replaced => "runs on a data directory that the cluster has replaced",
    }
}

/// The leader's warning about an automatic replacement.
pub(super) fn replacement(id: NodeId, address: &str, cause: Cause) -> String {
    let advice = match cause {
        Cause::Empty => "; check that its disk is mounted and keeps its data across restarts",
        Cause::Damaged => "; check its disk",
        Cause::Moved | Cause::RolledBack | Cause::Replaced => "",
    };
    format!(
        "replacing the member {id}, because the server at {address} {}{advice}",
        predicate(cause)
    )
}

/// The warning of a unanimous election after a rollback.
pub(super) fn possible_loss(local: &LocalMember, successors: &Configuration) -> String {
    let learners = local.members().into_iter().flat_map(Configuration::learners);
    let dropped = learners.map(|it| it.member.id).filter(|id| successors.address_of(*id).is_none());
    let text = "too many data directories were rolled back for a quorum. The cluster continues \
                with the newest of them, at a much higher revision. Writes that were acknowledged \
                after the copies were made may be lost";
    match names(dropped) {
        ids if ids.is_empty() => text.to_owned(),
        ids => format!("{text}. Add these learners again with empty directories: {ids}"),
    }
}

fn names(ids: impl Iterator<Item = NodeId>) -> String {
    Vec::from_iter(ids.map(|id| id.to_string())).join(", ")
}
