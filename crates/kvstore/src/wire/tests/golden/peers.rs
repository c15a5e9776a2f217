//! What servers say to each other.

use super::{Golden, every, units};
use crate::wire::peer::{
    PeerMessage, Recipient, decode, encode_bootstrap_status, encode_raft, encode_snapshot,
};
use bytes::BytesMut;
use raft::bootstrap::{BootstrapStatus, ClusterInfo, InitialCluster, ServerAddr};
use raft::node::{
    Boot, CampaignReason, Configuration, ConfigurationParts, Entry, EntryKind, Incarnation, Index,
    Learner, LearnerPlan, Member, Message, NodeId, Payload, Position, SnapshotId, Term, TermTag,
    Voter,
};
use raft::replica::SnapshotMessage;

const TO: Recipient = Recipient { incarnation: Incarnation(300), boot: Boot(2) };
const TERM: Term = Term(9);

fn at(index: u64, term: u64) -> Position {
    Position { index: Index(index), term: Term(term) }
}

fn snapshot() -> SnapshotId {
    SnapshotId { position: at(300, 8), bytes: 70_000, hash: *b"0123456789abcdef" }
}

fn entry(index: u64, kind: EntryKind) -> Entry {
    Entry { index: Index(index), term: Term(8), kind, payload: Payload::new("hi") }
}

fn append(kind: EntryKind) -> Message {
    let entries = vec![entry(6, kind), entry(7, EntryKind::Command)].into();
    Message::Append {
        tag: Default::default(),
        previous: at(5, 7),
        entries,
        commit: Index(4),
        heartbeat_seq: 3,
    }
}

fn vote_request(reason: CampaignReason) -> Message {
    Message::VoteRequest { last: at(5, 7), reason }
}

fn of_every_kind() -> Vec<(&'static str, Message)> {
    let (campaign, last) = (Term(10), at(5, 7));
    let (boot, counter) = (Boot(2), 77);
    every!(Message {
        "pre-vote-request" Message::PreVoteRequest { .. } =>
            Message::PreVoteRequest { campaign, last },
        "pre-vote-granted" Message::PreVoteGranted { .. } => Message::PreVoteGranted { campaign },
        "pre-vote-refused" Message::PreVoteRefused { .. } => Message::PreVoteRefused { campaign },
        "vote-request" Message::VoteRequest { .. } => vote_request(CampaignReason::ElectionTimeout),
        "vote-granted" Message::VoteGranted => Message::VoteGranted,
        "vote-refused" Message::VoteRefused => Message::VoteRefused,
        "append" Message::Append { .. } => append(EntryKind::Command),
        "append-accepted" Message::AppendAccepted { .. } =>
            Message::AppendAccepted { matched: Index(5) },
        "append-accepted-in-part" Message::AppendAcceptedInPart { .. } =>
            Message::AppendAcceptedInPart { matched: Index(3), verified: Index(5) },
        "append-rejected" Message::AppendRejected { .. } =>
            Message::AppendRejected { previous: Index(5), hint: at(3, 2) },
        "term-is-over" Message::StaleTerm => Message::StaleTerm,
        "round-echo" Message::HeartbeatAck { .. } => Message::HeartbeatAck { heartbeat_seq: 6 },
        "repair-request" Message::RepairRequest { .. } =>
            Message::RepairRequest { positions: vec![at(3, 2), at(5, 7)] },
        "repair-answer" Message::RepairResponse { .. } => Message::RepairResponse {
            entries: vec![entry(3, EntryKind::Command)],
            missing: vec![at(5, 7)],
            compacted: Index(1),
        },
        "snapshot-offer" Message::SnapshotOffer { .. } =>
            Message::SnapshotOffer { tag: Default::default(), snapshot: snapshot() },
        "snapshot-request" Message::SnapshotRequest { .. } =>
            Message::SnapshotRequest { after: Index(5) },
        "read-index-request" Message::ReadIndexRequest { .. } =>
            Message::ReadIndexRequest { boot, counter },
        "read-index-answer" Message::ReadIndexResponse { .. } =>
            Message::ReadIndexResponse { boot, counter, index: Index(5) },
        "timeout-now" Message::TimeoutNow { .. } => Message::TimeoutNow { last },
        "priority" Message::Priority { .. } => Message::Priority { priority: 200 },
    })
}

fn raft_messages() -> Vec<(String, Message)> {
    let kinds = units!(EntryKind {
        "empty" Empty,
        "command" Command,
        "configuration" Configuration,
    });
    let causes = units!(CampaignReason { "silence" ElectionTimeout, "transfer" Transfer, });
    let kinds = kinds.into_iter().map(|(name, kind)| (format!("append/{name}"), append(kind)));
    let causes = causes.into_iter();
    let causes = causes.map(|(name, it)| (format!("vote-request/{name}"), vote_request(it)));
    let messages = of_every_kind().into_iter().map(|(name, it)| (name.to_owned(), it));
    let (previous, tag, entries) = (at(5, 7), TermTag(300), Default::default());
    let tagged = [
        ("append", Message::Append { previous, tag, entries, commit: Index(4), heartbeat_seq: 3 }),
        ("snapshot-offer", Message::SnapshotOffer { snapshot: snapshot(), tag }),
    ];
    let tagged = tagged.map(|(name, it)| (format!("{name}/tagged"), it));
    messages.chain(kinds).chain(causes).chain(tagged).collect()
}

fn member(id: &str, incarnation: u64) -> Member {
    Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(incarnation) }
}

fn voter(id: &str, incarnation: u64) -> Voter {
    Voter { member: member(id, incarnation), address: format!("{id}:1") }
}

/// A configuration in the middle of a change, with a learner of each intent.
pub(super) fn joint() -> Configuration {
    let intents = every!(LearnerPlan {
        "stay" LearnerPlan::Stay => LearnerPlan::Stay,
        "promote" LearnerPlan::Promote { replaces: None } =>
            LearnerPlan::Promote { replaces: None },
        "replace" LearnerPlan::Promote { replaces: Some(_) } =>
            LearnerPlan::Promote { replaces: Some(member("s1", 7)) },
    });
    let learner = |(at, (_, plan)): (u64, (&str, LearnerPlan))| {
        let id = format!("s{at}");
        Learner { member: member(&id, at), address: format!("{id}:2"), plan }
    };
    Configuration::from_parts(ConfigurationParts {
        voters: vec![voter("s1", 7), voter("s2", 300)],
        outgoing: vec![voter("s1", 7), voter("s3", 8)],
        learners: (4..).zip(intents).map(learner).collect(),
    })
    .unwrap()
}

fn standings() -> Vec<(&'static str, BootstrapStatus)> {
    let configuration = Configuration::new(vec![voter("s1", 7), voter("s2", 300)]).unwrap();
    let initial_cluster =
        || InitialCluster { name: "demo".to_owned(), configuration: configuration.clone() };
    let founded = |config_index| ClusterInfo {
        initial_cluster: initial_cluster(),
        members: joint(),
        config_index,
    };
    every!(BootstrapStatus {
        "empty" BootstrapStatus::New { .. } => BootstrapStatus::New {
            name: "demo".to_owned(),
            initial_servers: vec![
                ServerAddr { id: member("s1", 0).id, address: "s1:1".to_owned() },
            ],
        },
        "agreed" BootstrapStatus::Agreed(_) => BootstrapStatus::Agreed(initial_cluster()),
        "founded" BootstrapStatus::Member(ClusterInfo { config_index: None, .. }) =>
            BootstrapStatus::Member(founded(None)),
        "founded-since" BootstrapStatus::Member(ClusterInfo { config_index: Some(_), .. }) =>
            BootstrapStatus::Member(founded(Some(Index(9)))),
        "joining" BootstrapStatus::Joining { .. } =>
            BootstrapStatus::Joining { address: "s1:1".to_owned() },
    })
}

fn snapshot_messages() -> Vec<(&'static str, SnapshotMessage)> {
    every!(SnapshotMessage {
        "want" SnapshotMessage::Fetch { .. } => SnapshotMessage::Fetch { offset: 5, until: 900 },
        "allow" SnapshotMessage::WindowUpdate { .. } =>
            SnapshotMessage::WindowUpdate { until: 900 },
        "chunk" SnapshotMessage::Chunk { .. } =>
            SnapshotMessage::Chunk { offset: 5, content: Payload::new("hi") },
        "damaged" SnapshotMessage::Corrupt => SnapshotMessage::Corrupt,
    })
}

pub(super) fn add(golden: &mut Golden) {
    let mut messages: Vec<(String, PeerMessage)> = Vec::new();
    for (name, message) in raft_messages() {
        messages.push((format!("raft/{name}"), PeerMessage::Raft { to: TO, term: TERM, message }));
    }
    for (name, bootstrap_status) in standings() {
        messages.push((format!("standing/{name}"), PeerMessage::BootstrapStatus(bootstrap_status)));
    }
    for (name, message) in snapshot_messages() {
        let message = PeerMessage::Snapshot { to: TO, snapshot: snapshot(), message };
        messages.push((format!("snapshot/{name}"), message));
    }
    for (name, message) in messages {
        let mut bytes = BytesMut::new();
        let encoded = match &message {
            PeerMessage::Raft { to, term, message } => encode_raft(&mut bytes, *to, *term, message),
            PeerMessage::BootstrapStatus(bootstrap_status) => {
                encode_bootstrap_status(&mut bytes, bootstrap_status)
            }
            PeerMessage::Snapshot { to, snapshot, message } => {
                encode_snapshot(&mut bytes, *to, *snapshot, message)
            }
        };
        encoded.unwrap();
        golden.add_frame(format!("peer/{name}"), &bytes, &message, decode);
    }
}
