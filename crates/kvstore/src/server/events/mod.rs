//! The log of a server. Each event is described in the file of its subject, with its name, its
//! fields and its text side by side.
//!
//! Every event becomes a [`Record`] (`record.rs`), which the [`Logger`] (`logger.rs`) summarizes
//! (`repeats.rs`) and passes to its sink. `format.rs` prints it. [`Event`] is the typed form of the
//! released events. Programs match on it exhaustively, so a new event is only a record.
//!
//! `docs/reference/EVENTS.md` is generated from the comments that start with "Event" or "Warning"
//! and a name. The level and the fields are taken from the code up to the next empty line.

pub(super) mod bootstrap;
mod description;
mod disk;
mod election;
pub(super) mod etcd;
pub(super) mod event_log;
mod format;
mod logger;
pub(super) mod members;
mod node;
pub(super) mod process;
mod recent;
mod redacted;
mod repeats;
mod replication;
mod snapshot;
pub(super) mod tls;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ::raft::bootstrap::ClusterToJoin;
use ::raft::node::{Event as NodeEvent, NodeId};
use ::raft::replica::SnapshotEvent;

pub use self::description::EVENT_NAMES;
pub(super) use self::election::fork_warning;
pub use self::logger::Logger;
pub use crate::event::feed::LogSubscription;
pub use crate::event::field::Field;
pub use crate::event::record::{Level, Record};
use crate::store::FeatureLevel;

/// The callback of a program that runs a server. It receives every [`Event`], also a repeated one.
pub(super) type EventSink = Arc<dyn Fn(&Event) + Send + Sync>;

/// One thing that happened.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The log was read.
    Recovered {
        /// The term that the server remembers.
        term: u64,
        /// Entries in the log.
        entries: u64,
        /// The index that a snapshot stands for.
        snapshot: u64,
        /// How long it took.
        took: Duration,
    },
    /// The last write had not finished when the server stopped; no client was told that it had.
    TornTail {
        /// The number of the segment.
        segment: u64,
        /// Where in it.
        offset: u64,
        /// How many bytes of it were written.
        bytes: u64,
    },
    /// The port is open.
    Listening {
        /// Where clients and the other servers reach it.
        address: String,
        /// Where it listens.
        listens_on: Vec<SocketAddr>,
        /// The data directory.
        data: String,
    },
    /// The cluster is not founded yet; these are waited for.
    Waiting {
        /// The servers.
        missing: Vec<NodeId>,
    },
    /// The cluster is not founded yet, and a person must help.
    Stuck {
        /// Why.
        reason: String,
    },
    /// This server was started to join a cluster, and no member has answered yet.
    Seeking {
        /// Where it asks.
        join: Option<Vec<String>>,
    },
    /// A cluster exists that does not list this server, which waits to be taken in.
    Joining {
        /// The cluster, and what it knows of this server.
        cluster: ClusterToJoin,
    },
    /// A member of a cluster has sent this server a part of its log: it belongs to that cluster
    /// now, for as long as its directory lives.
    Admitted {
        /// The name of the cluster.
        cluster: String,
        /// The member.
        by: NodeId,
    },
    /// A server that no list names wants to be taken into this cluster.
    JoinRequested {
        /// The server.
        server: NodeId,
        /// Where others reach it.
        address: String,
    },
    /// All agreed: the cluster exists.
    Founded {
        /// Its id.
        cluster: String,
        /// Its members.
        members: Vec<NodeId>,
        /// The data directory, from the root.
        data: String,
    },
    /// This server's address has changed, or that of others: it has taken another incarnation.
    Relocated {
        /// Where the cluster lists it.
        from: String,
        /// Where others reach it.
        to: String,
    },
    /// This server has applied the entry that raises the cluster's feature level.
    LevelRaised {
        /// The new level.
        level: FeatureLevel,
    },
    /// Something that the Raft node did.
    Raft {
        /// What.
        event: NodeEvent,
        /// The length of a tick.
        tick: Duration,
    },
    /// Something happened to a snapshot.
    Snapshot {
        /// What.
        event: SnapshotEvent,
    },
    /// This server leads after a failover, and writes are committed again.
    WritesResumed {
        /// The term that it leads.
        term: u64,
        /// For how long none was: since the last sign of the old leader.
        stopped: Duration,
    },
    /// Another server does not take this one's connection.
    PeerRefused {
        /// The other server.
        peer: NodeId,
        /// What it said.
        reason: String,
    },
    /// Something that a person should look at.
    Warning {
        /// What, and what to do.
        text: String,
    },
    /// The server stops because it was asked to.
    Stopping,
    /// The log is closed.
    Stopped,
    /// A signal came that asks many programs to read their configuration again.
    ReloadRequested {
        /// The signal's name.
        signal: String,
    },
}

impl Event {
    /// The event as a log record.
    #[must_use]
    pub fn record(&self) -> Record {
        match self {
            Event::Recovered { term, entries, snapshot, took } => {
                process::recovered(*term, *entries, *snapshot, *took)
            }
            Event::TornTail { segment, offset, bytes } => {
                process::torn_tail(*segment, *offset, *bytes)
            }
            Event::Listening { address, listens_on, data } => {
                process::listening(address, listens_on, data)
            }
            Event::Waiting { missing } => bootstrap::waiting(missing),
            Event::Stuck { reason } => bootstrap::stuck(reason),
            Event::Seeking { join } => bootstrap::seeking(join.as_deref().unwrap_or_default()),
            Event::Joining { cluster } => bootstrap::joining(cluster),
            Event::Admitted { cluster, by } => bootstrap::admitted(cluster, *by),
            Event::JoinRequested { server, address } => bootstrap::join_requested(*server, address),
            Event::Founded { cluster, members, data } => bootstrap::founded(cluster, members, data),
            Event::Relocated { from, to } => members::relocated(from, to),
            Event::LevelRaised { level } => process::level_raised(*level),
            Event::PeerRefused { peer, reason } => bootstrap::peer_refused(*peer, reason),
            Event::WritesResumed { term, stopped } => election::writes_resumed(*term, *stopped),
            Event::Warning { text } => process::warning(text),
            Event::ReloadRequested { signal } => process::reload_requested(signal),
            Event::Stopping => process::stopping(),
            Event::Stopped => process::stopped(),
            Event::Raft { event, tick } => node::describe(event, *tick),
            Event::Snapshot { event } => snapshot::describe(event),
        }
    }

    /// The event's name, for programs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.record().name
    }

    /// The event's details, for programs.
    #[must_use]
    pub fn fields(&self) -> Vec<(&'static str, Field)> {
        self.record().fields
    }
}

impl fmt::Display for Event {
    /// The event's line without the server's own name: a column of one or two words, then the
    /// details.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.record().story())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::raft::node::{CampaignReason, DamageEvent, Index, Term, VoteKind, VoteRefusal};

    fn raft(event: NodeEvent) -> String {
        Event::Raft { event, tick: Duration::from_millis(5) }.to_string()
    }

    #[test]
    fn a_start_and_a_failover_read_like_this() {
        let id = |name| NodeId::new(name).unwrap();
        let took = Duration::from_millis(2);
        let recovered = Event::Recovered { term: 6, entries: 9, snapshot: 0, took };
        let (address, data) = ("127.0.0.1:10000".to_string(), "./data/s1".into());
        let listens_on = vec![address.parse().unwrap()];
        let listening = Event::Listening { address, listens_on, data };
        let asked = vec![id("s2"), id("s3"), id("s4")];
        let answered = |vote_kind, refusal| {
            let (candidate, term) = (id("s1"), Term(7));
            raft(NodeEvent::VoteRequestAnswered { candidate, term, vote_kind, refusal })
        };
        let lines = [
            recovered.to_string(),
            listening.to_string(),
            raft(NodeEvent::BecameFollower { term: Term(6), leader: None, timeout_ticks: 146 }),
            raft(NodeEvent::PreVoteStarted {
                campaign: Term(7),
                silent_ticks: 147,
                asked: asked.clone(),
            }),
            answered(VoteKind::PreVote, None),
            raft(NodeEvent::ElectionStarted {
                term: Term(7),
                silent_ticks: 147,
                reason: CampaignReason::ElectionTimeout,
                asked,
            }),
            answered(VoteKind::Vote, Some(VoteRefusal::VotedFor(id("s2")))),
            raft(NodeEvent::VoteReceived {
                voter: id("s2"),
                term: Term(7),
                vote_kind: VoteKind::Vote,
                granted: true,
            }),
            raft(NodeEvent::BecameLeader {
                term: Term(7),
                votes: vec![id("s1"), id("s2"), id("s3")],
                voters: 4,
            }),
            Event::WritesResumed { term: 7, stopped: Duration::from_millis(31) }.to_string(),
            raft(NodeEvent::CatchingUp { leader: id("s1"), from: Index(2), to: Index(9) }),
            raft(NodeEvent::Damage(DamageEvent::Found {
                entries: 12,
                first: Index(100),
                last: Index(111),
                asked: vec![id("s2"), id("s3")],
            })),
            raft(NodeEvent::Damage(DamageEvent::Repaired {
                entries: 12,
                from: id("s2"),
                left: 0,
                ticks: 2,
            })),
        ];
        let expected = [
            "recovered   the log in 2 ms: term 6, 9 entries, no snapshot",
            "listening   on 127.0.0.1:10000, data directory ./data/s1",
            "follower    in term 6, without a leader; election timeout 730 ms",
            "pre-vote    no leader for 735 ms; requesting pre-votes for term 7 from s2 s3 s4",
            "pre-vote    would vote for s1 in term 7",
            "candidate   in term 7: requesting votes from s2 s3 s4",
            "vote        denied to s1 in term 7: already voted for s2",
            "vote        received from s2 in term 7",
            "LEADER      of term 7: has 3 of 4 votes (s1 s2 s3)",
            "failover    writes were unavailable for 31 ms",
            "catches up  receiving missing entries 2..9 from s1",
            "damaged     12 entries in the range 100..111; requesting copies from s2 s3",
            "repaired    12 entries from s2 in 10 ms",
        ];
        assert_eq!(lines, expected);
    }
}
