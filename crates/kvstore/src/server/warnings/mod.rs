//! What `kvctl status` warns of. What the start found holds for as long as the server runs.
//! Everything else is looked up when a client asks (`current.rs`), in what is remembered of the
//! members or in the replica, so that no warning outlives its cause by more than
//! [`REPEATED_WITHIN`]. How much that can be does not depend on what others say.

mod current;
mod disk_space;
pub(super) mod insecure;
pub(super) mod new_cluster;
mod quota;
pub(super) mod security;

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Index, Member};
use tokio::time::Instant;

/// Findings of the start that are remembered.
const FINDINGS_MAX: usize = 32;

/// What is wrong with a server that connects, or is dialled, shows again within this time: a server
/// tries again at once, and a dial that verifies it takes up to
/// [`VERIFY_TIMEOUT`](crate::peer_identity::VERIFY_TIMEOUT). After it the cause is gone.
const REPEATED_WITHIN: Duration = Duration::from_secs(7);

/// What is remembered to be warned of.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    /// What the start found.
    findings: Vec<String>,
    /// What is wrong with other servers of the cluster.
    about_peers: BTreeMap<(Member, PeerWarning), Observation>,
    /// What was heard of another cluster of the same name, and when last.
    other_cluster: Option<Observation>,
    /// The entry since which this server is no member of the cluster any more.
    removed_since: Option<Index>,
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
}

/// What can be wrong with another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerWarning {
    /// It has another heartbeat interval or election timeout. That is seen when a connection to it
    /// begins, and holds for as long as there is one.
    TimingMismatch,
    /// Its directory is older than what it once said. Such a server ends, so this holds until it
    /// is connected with another directory; a copy of it that ran elsewhere is forgotten then.
    RolledBack,
    /// It connects, and is not reached where the cluster says that it listens.
    Unverified,
    /// What answers at its address says that it is a start that cannot be.
    Implausible,
}

impl PeerWarning {
    /// The `kind` of the warning in the log.
    fn kind(self) -> &'static str {
        match self {
            PeerWarning::TimingMismatch => "peer-timing",
            PeerWarning::RolledBack => "peer-rolled-back",
            PeerWarning::Unverified => "peer-unverified",
            PeerWarning::Implausible => "peer-implausible",
        }
    }
}

impl Warnings {
    /// The entry since which this server is no member of the cluster any more.
    pub(super) fn removed_since(&self) -> Option<Index> {
        self.removed_since
    }

    /// This server is no member any more since that entry. True if that is news.
    pub(super) fn set_removed_since(&mut self, entry: Index) -> bool {
        let is_news = self.removed_since.is_none();
        self.removed_since.get_or_insert(entry);
        is_news
    }

    /// What is said of another cluster, for as long as that is heard.
    fn other_cluster(&self) -> Option<String> {
        self.other_cluster.as_ref().filter(|it| it.is_recent()).map(|it| it.text.clone())
    }
}
