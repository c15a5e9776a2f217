//! Collects the warnings that hold at this moment.

use raft::bootstrap::NextStep;
use raft::node::{CampaignBlocker, Member, NodeId, StateMachineStatus, Voter};

use super::disk_space::disk_problem;
use super::new_cluster::{missing_data_warning, new_cluster_warning};
use super::quota::{alarm_problem, prefix_quota_problem, quota_problem};
use super::security::security_warnings;
use crate::config::{Compaction, HistoryConfig, Outdated};
use crate::leader::maintenance::size_after_compaction;
use crate::server::bootstrap::blocked_reason;
use crate::server::events::event_log::EventLog;
use crate::server::events::fork_warning;
use crate::server::local::{LocalMember, Phase};
use crate::server::long_revision_warning;
use crate::server::peer::Peers;
use crate::server::state::Server;
use crate::server::value_repair;
use crate::wire::texts::{self, CHECK_THE_NETWORK};

/// The longest warning in a status.
const TEXT_BYTES_MAX: usize = 1024;

/// Warnings in a status; an answer must fit a frame.
const WARNINGS_MAX: usize = 128;

impl Server {
    /// Everything that holds at this moment.
    pub(crate) fn current_warnings(&self) -> Vec<String> {
        let (local, mut texts) = (&self.local, self.warnings.findings.clone());
        texts.extend(self.other_cluster_warning());
        texts.extend(self.own_problems());
        texts.extend(local.comparison().and_then(|comparison| comparison.warning()));
        texts.extend(self.connection_problem());
        texts.extend(alarm_problem(local));
        texts.extend(prefix_quota_problem(local));
        texts.extend(self.recorder.audit_problem());
        texts.extend(security_warnings(local, self.tls.as_deref()));
        texts.extend(oversized_revision(local, self.maintenance.history_config()));
        texts.extend(self.peers.dial_warnings());
        let about_peers = self.warnings.about_peers.iter();
        let current =
            about_peers.filter(|((about, it), seen)| seen.is_current(&self.peers, *about, *it));
        texts.extend(current.map(|(_, seen)| seen.text.clone()));
        let more = texts.len().saturating_sub(WARNINGS_MAX);
        texts.truncate(WARNINGS_MAX);
        for text in &mut texts {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        texts.extend((more > 0).then(|| format!("and {more} more")));
        texts
    }

    /// Says that the server has no place for another client.
    pub(crate) fn connection_problem(&self) -> Option<String> {
        let clients = self.meter.clients.as_ref().filter(|it| it.taken() >= it.count_max())?;
        let count = clients.count_max();
        Some(format!("all {count} client connections are in use, so new clients may be refused"))
    }

    /// What keeps this server from doing all that it is there for.
    fn own_problems(&self) -> Vec<String> {
        let Server { local, peers, .. } = self;
        let mut texts = Vec::from_iter(local.damaged.as_ref().map(|it| it.warning.clone()));
        texts.extend(self.membership_warning());
        let running = match &local.phase {
            Phase::Running(running) => running,
            Phase::Bootstrapping(runner) => {
                if let NextStep::Blocked(reason) = runner.step() {
                    texts.push(blocked_reason(&reason));
                }
                if texts.is_empty() {
                    texts.extend(missing_data_warning(local));
                }
                return texts;
            }
            Phase::Stopped => return texts,
        };
        let replica = running.replica();
        let status = replica.status();
        if status.damaged == 1 {
            let text = "1 log entry is damaged on disk; requesting it from the other servers";
            texts.push(text.to_owned());
        } else if status.damaged > 1 {
            texts.push(format!(
                "{} log entries are damaged on disk; requesting them from the other servers",
                status.damaged
            ));
        }
        texts.extend(value_repair::warning(local));
        if status.state_machine == StateMachineStatus::Missing {
            texts.push("the server has no usable state and is waiting for a snapshot".to_owned());
        }
        if local.node().is_some_and(raft::node::Node::has_slow_disk) {
            let text = "the disk is slow; the server leads only if no other voter is faster";
            texts.push(text.to_owned());
        }
        if let Some(CampaignBlocker::Forked { leader }) = status.campaign_blocker {
            texts.push(fork_warning(leader));
        }
        texts.extend(disk_problem(local));
        texts.extend(quota_problem(local, self.maintenance.quota()));
        if local.membership.obstacle().is_none() {
            texts.extend(unreachable_voters_warning(local, peers));
        }
        texts.extend(peers.reservation_warnings(local));
        texts.extend(new_cluster_warning(local, self.bootstrap.cluster_created_at()));
        texts
    }
}

/// Says that a revision is about to be compacted because of its size.
fn oversized_revision(local: &LocalMember, config: HistoryConfig) -> Option<String> {
    local.as_leader()?;
    let HistoryConfig { bytes_max, grace, .. } =
        Some(config).filter(|config| config.compaction == Compaction::Auto)?;
    let revision = local.store()?.oversized_revision(size_after_compaction(bytes_max))?;
    Some(format!(
        "{} (`[history] size` is {} KiB). After {grace:?} for watchers to read it, the values \
         that it deleted or replaced and all earlier revisions become unreadable",
        texts::oversized_revision(revision),
        bytes_max >> 10
    ))
}

/// Logs the warnings that need the cluster's state. It is called once after each start.
pub(crate) fn warn_after_joining(local: &LocalMember, events: &EventLog) {
    if let Some(text) = outdated_config_warning(local) {
        // Warning `config-outdated`: The servers in the configuration file differ from the members.
        events.warn("config-outdated", text);
    }
    if let Some(text) = local.store().and_then(|it| long_revision_warning(it.revision().0)) {
        // Warning `long-revisions`: Revisions have more than 14 digits, which some clients cannot
        // represent.
        events.warn("long-revisions", text);
    }
}

/// The configuration file's list of servers is for founding the cluster; afterwards the
/// cluster's own counts. Clients that read an old file may look for servers in vain, so `kvctl
/// status` says it too, of the file that it was given.
fn outdated_config_warning(local: &LocalMember) -> Option<String> {
    let members: Vec<(Member, &str)> = local.members()?.addresses().collect();
    let initial_servers = &local.settings.initial_servers;
    if members.is_empty() || initial_servers.is_empty() {
        return None;
    }
    // A restored or recovered cluster starts with one member. The other servers in the file
    // were not removed from it: they have yet to join.
    let founders = &local.running()?.initial_cluster().configuration;
    let has_joined = |id: NodeId| {
        founders.address_of(id).is_some() || members.iter().any(|(member, _)| member.id == id)
    };
    let in_file = initial_servers.iter().filter(|server| has_joined(server.id));
    let outdated = Outdated::between(
        in_file.map(|server| (server.id.as_str(), server.address.as_str())),
        members.iter().map(|(member, address)| (member.id.as_str(), *address)),
    )?;
    Some(format!(
        "the configuration file is out of date: {outdated}; the cluster uses its own member \
         list; update the file {}",
        outdated.advice()
    ))
}

/// The voters that this server does not hear from, if they are too many for it to be elected.
/// Clients may reach all of them, so only the server can report this.
fn unreachable_voters_warning(local: &LocalMember, peers: &Peers) -> Option<String> {
    let replica = local.replica()?;
    let status = replica.status();
    // By then this server has asked for votes, and every voter that it reaches has answered.
    let is_long =
        |since: tokio::time::Instant| since.elapsed() > 2 * local.settings.election_timeout_max();
    if status.leader.is_some()
        || status.campaign_blocker.is_some()
        || !is_long(local.leaderless_since)
    {
        return None;
    }
    let voters = replica.node().configuration().voters();
    let is_heard = |voter: &&Voter| {
        let last_contact = peers.last_contact(voter.member.id);
        voter.member == local.me || last_contact.is_some_and(|at| !is_long(at))
    };
    let unheard: Vec<String> = voters
        .iter()
        .filter(|voter| !is_heard(voter))
        .map(|voter| format!("{} at {}", voter.member.id, voter.address))
        .collect();
    if voters.len() - unheard.len() > voters.len() / 2 {
        return None;
    }
    Some(format!(
        "no leader, and no messages from {}; {CHECK_THE_NETWORK} at these addresses",
        unheard.join(", ")
    ))
}
