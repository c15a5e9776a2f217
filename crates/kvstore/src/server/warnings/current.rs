//! Collects the warnings that hold at this moment, and emits an event for each new one.

use raft::bootstrap::NextStep;
use raft::node::{CampaignBlocker, Member, NodeId, RoleName, StateMachineStatus, Voter};

use super::{FINDINGS_MAX, Observation, PeerWarning};
use crate::config::{Compaction, HistoryConfig, Outdated};
use crate::leader::maintenance::size_after_compaction;
use crate::server::bootstrap::blocked_reason;
use crate::server::long_revision_warning;
use crate::server::state::{Phase, Server};
use crate::server::text::shell_word;
use crate::wire::response::oversized_revision_prefix;

/// The longest warning in a status.
const TEXT_BYTES_MAX: usize = 1024;

/// Warnings in a status; an answer must fit a frame.
const WARNINGS_MAX: usize = 128;

impl Server {
    /// Warns of what the start found, in an event and in every status.
    pub(crate) fn warn_of_start(&mut self, kind: &'static str, text: String) {
        if self.warnings.findings.len() < FINDINGS_MAX {
            self.warnings.findings.push(text.clone());
        }
        self.warn(kind, text);
    }

    /// Warns of another server, in one event and in every status until that is
    /// [over](Self::clear_peer_warning) or is not seen [any more](Self::is_current). There are no
    /// warnings about servers that do not belong to the cluster: any program can claim any name.
    pub(crate) fn warn_about_peer(&mut self, about: Member, warning: PeerWarning, text: String) {
        self.forget_peer_warnings();
        if !self.belongs(about) {
            return;
        }
        let observation = Observation::new(text.clone());
        if self.warnings.about_peers.insert((about, warning), observation).is_none() {
            self.warn(warning.kind(), text);
        }
    }

    /// Whether a warning about another server still holds.
    fn is_current(&self, about: Member, warning: PeerWarning, seen: &Observation) -> bool {
        let is_connected = || self.peers.is_connected_to(about);
        seen.is_recent()
            || match warning {
                PeerWarning::TimingMismatch => is_connected(),
                PeerWarning::RolledBack => !is_connected(),
                PeerWarning::Unverified | PeerWarning::Implausible => false,
            }
    }

    /// A server of another cluster of the same name knows this one by another disk.
    pub(crate) fn note_other_cluster(&mut self, server: NodeId) {
        let text = format!(
            "{server} belongs to another cluster that is also named {:?} and lists {} with a \
             different data directory. One of the two clusters is obsolete, or was bootstrapped \
             after the other was lost. Check its data, then stop it",
            self.settings.cluster, self.me.id
        );
        if self.warnings.other_cluster().is_none() {
            self.warn("other-cluster", text.clone());
        }
        self.warnings.other_cluster = Some(Observation::new(text));
    }

    /// What another server was warned of is over.
    pub(crate) fn clear_peer_warning(&mut self, about: Member, warning: PeerWarning) {
        self.warnings.about_peers.remove(&(about, warning));
    }

    /// Forgets the warnings that are over, and those about servers that are no members any more.
    pub(crate) fn forget_peer_warnings(&mut self) {
        let mut about_peers = std::mem::take(&mut self.warnings.about_peers);
        about_peers.retain(|(about, warning), seen| {
            self.belongs(*about) && self.is_current(*about, *warning, seen)
        });
        self.warnings.about_peers = about_peers;
    }

    /// Whether a server is a member of the cluster, or one of those that are to found it. Before
    /// that any incarnation of such a server may be meant, but only one at a time.
    fn belongs(&self, other: Member) -> bool {
        match self.knows_members() {
            true => self.is_member(other),
            false => {
                let is_other_incarnation =
                    |(about, _): &&(Member, PeerWarning)| about.id == other.id && *about != other;
                self.settings.initial_servers.iter().any(|server| server.id == other.id)
                    && !self.warnings.about_peers.keys().any(|key| is_other_incarnation(&key))
            }
        }
    }

    /// Everything that holds at this moment.
    pub(crate) fn current_warnings(&self) -> Vec<String> {
        let mut texts = self.warnings.findings.clone();
        texts.extend(self.own_problems());
        texts.extend(self.alarm_problem());
        texts.extend(self.security_warnings());
        texts.extend(self.oversized_revision());
        texts.extend(self.warnings.other_cluster());
        texts.extend(self.peers.other_programs());
        let about_peers = self.warnings.about_peers.iter();
        let current = about_peers.filter(|((about, it), seen)| self.is_current(*about, *it, seen));
        texts.extend(current.map(|(_, seen)| seen.text.clone()));
        let more = texts.len().saturating_sub(WARNINGS_MAX);
        texts.truncate(WARNINGS_MAX);
        for text in &mut texts {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        texts.extend((more > 0).then(|| format!("and {more} more")));
        texts
    }

    /// Says that a revision is about to be compacted because of its size.
    fn oversized_revision(&self) -> Option<String> {
        self.node().filter(|node| node.role() == RoleName::Leader)?;
        let config = Some(self.maintenance.history_config());
        let HistoryConfig { bytes_max, grace, .. } =
            config.filter(|config| config.compaction == Compaction::Auto)?;
        let revision = self.store()?.oversized_revision(size_after_compaction(bytes_max))?;
        Some(format!(
            "{} (`[history] size` is {} KiB). After {grace:?} for watchers to read it, the values \
             that it deleted or replaced and all earlier revisions become unreadable",
            oversized_revision_prefix(revision),
            bytes_max >> 10
        ))
    }

    /// What keeps this server from doing all that it is there for.
    fn own_problems(&self) -> Vec<String> {
        let mut texts: Vec<String> =
            self.removal_warning().into_iter().chain(self.rollback_report()).collect();
        let running = match &self.phase {
            Phase::Running(running) => running,
            Phase::Bootstrapping(runner) => {
                if let NextStep::Blocked(reason) = runner.step() {
                    texts.push(blocked_reason(&reason));
                }
                texts.extend(self.missing_data_warning());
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
        if status.state_machine == StateMachineStatus::Missing {
            texts.push("the server has no usable state and is waiting for a snapshot".to_owned());
        }
        if status.campaign_blocker == Some(CampaignBlocker::SlowDisk) {
            let text = "the disk is slow; the server will not lead until the disk is fast again";
            texts.push(text.to_owned());
        }
        texts.extend(self.disk_problem());
        texts.extend(self.quota_problem());
        texts.extend(self.unreachable_voters_warning());
        texts.extend(self.relocation_warning());
        texts.extend(self.reservation_warnings());
        texts.extend(self.new_cluster_warning());
        texts
    }

    /// What to do with a server that was removed while it was away.
    pub(crate) fn removal_warning(&self) -> Option<String> {
        let (id, address) = (self.me.id, shell_word(&self.settings.address));
        let since = self.warnings.removed_since()?;
        Some(format!(
            "{id} was removed from the cluster at entry {since}; stop it. To add it again, start \
             it with an empty data directory and --join, then run `kvctl member add {id} \
             {address}`"
        ))
    }

    /// Logs the warnings that need the cluster's state. It is called once after each start.
    pub(crate) fn warn_after_joining(&self) {
        if let Some(text) = self.outdated_config_warning() {
            self.warn("config-outdated", text);
        }
        if let Some(text) = self.store().and_then(|it| long_revision_warning(it.revision().0)) {
            self.warn("long-revisions", text);
        }
    }

    /// The configuration file's list of servers is for founding the cluster; afterwards the
    /// cluster's own counts. Clients that read an old file may look for servers in vain, so `kvctl
    /// status` says it too, of the file that it was given.
    fn outdated_config_warning(&self) -> Option<String> {
        let members: Vec<(Member, &str)> = self.members()?.addresses().collect();
        let initial_servers = &self.settings.initial_servers;
        if members.is_empty() || initial_servers.is_empty() {
            return None;
        }
        // A restored or recovered cluster starts with one member. The other servers in the file
        // were not removed from it: they have yet to join.
        let founders = &self.running()?.initial_cluster().configuration;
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
    fn unreachable_voters_warning(&self) -> Option<String> {
        let replica = self.replica()?;
        let status = replica.status();
        // By then this server has asked for votes, and every voter that it reaches has answered.
        let is_long = |since: tokio::time::Instant| {
            since.elapsed() > 2 * self.settings.election_timeout_max()
        };
        if status.leader.is_some()
            || status.campaign_blocker.is_some()
            || !is_long(self.leaderless_since)
        {
            return None;
        }
        let voters = replica.node().configuration().voters();
        let is_heard = |voter: &&Voter| {
            let last_contact = self.peers.last_contact(voter.member.id);
            voter.member == self.me || last_contact.is_some_and(|at| !is_long(at))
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
            "no leader, and no messages from {}; check that the servers can reach each other at \
             these addresses",
            unheard.join(", ")
        ))
    }
}
