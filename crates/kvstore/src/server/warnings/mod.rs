//! What `kvctl status` warns of. What the start found holds for as long as the server runs.
//! Everything else is looked up when a client asks (`current.rs`), in what is remembered of the
//! members or in the replica, so that no warning outlives its cause by more than
//! [`REPEATED_WITHIN`]. How much that can be does not depend on what others say.

pub(super) mod current;
pub(super) mod disk_space;
pub(super) mod insecure;
pub(super) mod new_cluster;
pub(super) mod other_cluster;
pub(super) mod quota;
pub(super) mod security;

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::Member;
use raft::storage::{DataDir, SnapshotFindings};
use tokio::time::Instant;

use super::events::event_log::EventLog;
use super::local::LocalMember;
use super::peer::Peers;
use crate::service::Machine;

/// Findings of the start that are remembered.
const FINDINGS_MAX: usize = 32;

/// What is wrong with a server that connects, or is dialled, shows again within this time: a server
/// tries again at once, and a dial that verifies it takes up to
/// [`VERIFY_TIMEOUT`](crate::peer_identity::VERIFY_TIMEOUT). After it the cause is gone.
const REPEATED_WITHIN: Duration = Duration::from_secs(7);

/// What is remembered to be warned of.
pub(super) struct Warnings {
    events: EventLog,
    /// What the start found.
    findings: Vec<String>,
    /// What is wrong with other servers of the cluster.
    about_peers: BTreeMap<(Member, PeerWarning), Observation>,
    other_cluster: other_cluster::Sightings,
    /// An event has said that the disk is nearly full.
    has_reported_disk: bool,
    quota: quota::QuotaEvents,
}

/// Something that was seen, once or again and again.
#[derive(Debug)]
struct Observation {
    text: String,
    /// When it was seen last.
    last: Instant,
}

impl Observation {
    fn new(text: String) -> Self {
        Self { text, last: Instant::now() }
    }

    /// Whether it was seen so lately that it may go on.
    fn is_recent(&self) -> bool {
        self.last.elapsed() < REPEATED_WITHIN
    }

    /// Whether a warning about another server still holds.
    fn is_current(&self, peers: &Peers, about: Member, warning: PeerWarning) -> bool {
        let is_connected = || peers.is_connected_to(about);
        self.is_recent()
            || match warning {
                PeerWarning::TimingMismatch => is_connected(),
                PeerWarning::RolledBack => !is_connected(),
                PeerWarning::Unverified => peers.connections.is_one_way(about),
                PeerWarning::Implausible | PeerWarning::ClockSkew | PeerWarning::Forked => false,
            }
    }
}

/// What can be wrong with another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerWarning {
    /// It has another heartbeat interval or election timeout. That is seen when a connection to it
    /// begins, and holds for as long as there is one.
    TimingMismatch,
    /// Its directory is older than what it once said. This holds until it is replaced, or
    /// is connected with another directory; a copy of it that ran elsewhere is forgotten then.
    RolledBack,
    /// It connects, and is not reached where the cluster says that it listens.
    Unverified,
    /// What answers at its address says that it is a start that cannot be.
    Implausible,
    /// Its wall clock differs from that of this server. Every ping shows that again.
    ClockSkew,
    /// Its history contradicts that of this server. Every connection shows that again.
    Forked,
}

impl PeerWarning {
    /// The `kind` of the warning in the log.
    fn kind(self) -> &'static str {
        match self {
            // Warning `peer-timing`: A peer has a different heartbeat interval or election timeout.
            PeerWarning::TimingMismatch => "peer-timing",
            // Warning `peer-rolled-back`: A peer's data directory is an older copy.
            PeerWarning::RolledBack => "peer-rolled-back",
            // Warning `peer-unverified`: A peer connects, but cannot be reached at its listed
            // address.
            PeerWarning::Unverified => "peer-unverified",
            // Warning `peer-implausible`: The process at a peer's address reports an impossible
            // boot number.
            PeerWarning::Implausible => "peer-implausible",
            // Warning `clock-skew`: A peer's clock differs by more than a second.
            PeerWarning::ClockSkew => "clock-skew",
            // Warning `peer-forked`: A peer has another history, so its messages are ignored.
            PeerWarning::Forked => "peer-forked",
        }
    }
}

impl Warnings {
    pub(super) fn new(events: EventLog) -> Warnings {
        Warnings {
            events,
            findings: Vec::new(),
            about_peers: BTreeMap::new(),
            other_cluster: other_cluster::Sightings::default(),
            has_reported_disk: false,
            quota: quota::QuotaEvents::default(),
        }
    }

    /// Warns of what the start found, in an event and in every status.
    pub(super) fn warn_of_start(&mut self, kind: &'static str, text: String) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(text.clone());
        }
        self.events.warn(kind, text);
    }

    /// Warns of snapshots that the start found damaged.
    pub(super) fn warn_of_snapshots(
        &mut self,
        found: &SnapshotFindings,
        machine: Option<&Machine>,
    ) {
        for damaged in &found.damaged {
            // Warning `damage-at-start`: At startup, a file was corrupt or the log had lost its
            // end. The server continues without that data.
            self.warn_of_start("damage-at-start", format!("a snapshot is damaged: {damaged}"));
        }
        if machine.is_none() {
            let text = "no usable snapshot is left: this server votes and stores the log, but \
                        serves no requests until the leader has sent it a snapshot. If there is \
                        no other server, see `kvctl help recovery`";
            // Warning `no-snapshot`: No usable Raft snapshot is left. The server waits for the
            // leader's.
            self.events.warn("no-snapshot", text.to_owned());
        }
    }

    pub(super) fn warn_of_repaired_identity(&mut self, data_dir: &DataDir) {
        if data_dir.identity_was_repaired() {
            let text = "one of the two copies of this server's identity was damaged and has been \
                        rewritten";
            self.warn_of_start("damage-at-start", text.to_owned());
        }
        if let Some(problem) = data_dir.peer_epochs().file_problem() {
            self.warn_of_start("damage-at-start", problem.to_owned());
        }
    }

    /// Warns of another server, in one event and in every status until that is
    /// [over](Self::clear_peer_warning) or is not seen [any more](Observation::is_current). There
    /// are no warnings about servers outside the cluster: any program can claim any name.
    pub(super) fn warn_about_peer(
        &mut self,
        local: &LocalMember,
        peers: &Peers,
        about: Member,
        warning: PeerWarning,
        text: String,
    ) {
        self.forget_peer_warnings(local, peers);
        if !self.belongs(local, about) {
            return;
        }
        let observation = Observation::new(text.clone());
        if self.about_peers.insert((about, warning), observation).is_none() {
            self.events.warn(warning.kind(), text);
        }
    }

    /// What another server was warned of is over.
    pub(super) fn clear_peer_warning(&mut self, about: Member, warning: PeerWarning) {
        self.about_peers.remove(&(about, warning));
    }

    /// Forgets the warnings that are over, and those about servers that are no members any more.
    pub(super) fn forget_peer_warnings(&mut self, local: &LocalMember, peers: &Peers) {
        let mut about_peers = std::mem::take(&mut self.about_peers);
        about_peers.retain(|(about, warning), seen| {
            self.belongs(local, *about) && seen.is_current(peers, *about, *warning)
        });
        self.about_peers = about_peers;
    }

    /// Whether a server is a member of the cluster, or one of those that are to found it. Before
    /// that any incarnation of such a server may be meant, but only one at a time.
    fn belongs(&self, local: &LocalMember, other: Member) -> bool {
        match local.knows_members() {
            true => local.is_member(other),
            false => {
                let is_other_incarnation =
                    |(about, _): &&(Member, PeerWarning)| about.id == other.id && *about != other;
                local.settings.initial_servers.iter().any(|server| server.id == other.id)
                    && !self.about_peers.keys().any(|key| is_other_incarnation(&key))
            }
        }
    }
}
