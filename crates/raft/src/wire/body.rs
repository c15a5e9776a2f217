//! The serialized form of Raft's messages, for [`Packet`](super::Packet) and for transports with
//! their own framing. The types borrow payloads, so that encoding and decoding copy them at most
//! once. Decoding verifies no checksums: the replica verifies entries, and whole snapshots.

#![allow(missing_docs, reason = "the variants and fields mirror those of the messages")]

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::node::{
    Boot, CampaignReason, Entry, EntryKind, Index, Member, Message, Payload, Position, SnapshotId,
    Term, TermTag,
};
use crate::replica::SnapshotMessage;

/// A serialized [`Message`]. The variant numbers are part of the protocol, so new variants must be
/// added at the end.
#[derive(Debug, Serialize, Deserialize)]
pub enum MessageBody<'a> {
    PreVoteRequest {
        campaign: Term,
        last: Position,
    },
    PreVoteGranted {
        campaign: Term,
    },
    PreVoteRefused {
        campaign: Term,
    },
    VoteRequest {
        last: Position,
        reason: CampaignReason,
    },
    VoteGranted,
    VoteRefused,
    Append {
        previous: Position,
        commit: Index,
        heartbeat_seq: u64,
        #[serde(borrow)]
        entries: Vec<EntryBody<'a>>,
    },
    AppendAccepted {
        matched: Index,
    },
    AppendRejected {
        previous: Index,
        hint: Position,
    },
    StaleTerm,
    HeartbeatAck {
        heartbeat_seq: u64,
    },
    ReadIndexRequest {
        boot: Boot,
        counter: u64,
    },
    ReadIndexResponse {
        boot: Boot,
        counter: u64,
        index: Index,
    },
    TimeoutNow {
        last: Position,
    },
    AppendAcceptedInPart {
        matched: Index,
        verified: Index,
    },
    RepairRequest {
        positions: Vec<Position>,
    },
    RepairResponse {
        compacted: Index,
        missing: Vec<Position>,
        #[serde(borrow)]
        entries: Vec<PlacedEntryBody<'a>>,
    },
    SnapshotOffer {
        snapshot: SnapshotId,
    },
    SnapshotRequest {
        after: Index,
    },
    // Only release 0.2.0 sends the next five messages.
    PreVoteGrantedIfUnanimous {
        campaign: Term,
    },
    VoteGrantedIfUnanimous,
    StartRequest {
        member: Member,
    },
    DialsRequest,
    Dialed {
        member: Member,
        nonce: u64,
    },
    Priority {
        priority: u8,
    },
    // The next two messages are used if the tag is known.
    TaggedAppend {
        previous: Position,
        tag: TermTag,
        commit: Index,
        heartbeat_seq: u64,
        #[serde(borrow)]
        entries: Vec<EntryBody<'a>>,
    },
    TaggedSnapshotOffer {
        snapshot: SnapshotId,
        tag: TermTag,
    },
}

/// An entry without its index. The entries of an append are consecutive, so their indexes follow
/// from `previous`.
#[derive(Debug, Serialize, Deserialize)]
pub struct EntryBody<'a> {
    term: Term,
    kind: EntryKind,
    checksum: u32,
    #[serde(serialize_with = "as_bytes")]
    payload: &'a [u8],
}

/// An entry with its index, for repair responses, whose entries need not be consecutive.
#[derive(Debug, Serialize, Deserialize)]
pub struct PlacedEntryBody<'a> {
    index: Index,
    #[serde(borrow)]
    entry: EntryBody<'a>,
}

/// A serialized [`SnapshotMessage`]. The variant numbers are part of the protocol.
#[derive(Debug, Serialize, Deserialize)]
pub enum SnapshotMessageBody<'a> {
    Fetch {
        offset: u64,
        until: u64,
    },
    WindowUpdate {
        until: u64,
    },
    Chunk {
        offset: u64,
        checksum: u32,
        #[serde(serialize_with = "as_bytes")]
        content: &'a [u8],
    },
    Corrupt,
}

/// Serde would otherwise write a slice one byte at a time.
fn as_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl<'m> MessageBody<'m> {
    /// Borrows a message.
    #[inline]
    pub fn new(message: &'m Message) -> Self {
        match *message {
            Message::PreVoteRequest { campaign, last } => {
                MessageBody::PreVoteRequest { campaign, last }
            }
            Message::PreVoteGranted { campaign } => MessageBody::PreVoteGranted { campaign },
            Message::PreVoteRefused { campaign } => MessageBody::PreVoteRefused { campaign },
            Message::VoteRequest { last, reason } => MessageBody::VoteRequest { last, reason },
            Message::VoteGranted => MessageBody::VoteGranted,
            Message::Priority { priority } => MessageBody::Priority { priority },
            Message::VoteRefused => MessageBody::VoteRefused,
            Message::Append { previous, tag, ref entries, commit, heartbeat_seq } => {
                let entries = entries.iter().map(EntryBody::new).collect();
                if tag.is_known() {
                    MessageBody::TaggedAppend { previous, tag, commit, heartbeat_seq, entries }
                } else {
                    MessageBody::Append { previous, commit, heartbeat_seq, entries }
                }
            }
            Message::AppendAccepted { matched } => MessageBody::AppendAccepted { matched },
            Message::AppendRejected { previous, hint } => {
                MessageBody::AppendRejected { previous, hint }
            }
            Message::StaleTerm => MessageBody::StaleTerm,
            Message::HeartbeatAck { heartbeat_seq } => MessageBody::HeartbeatAck { heartbeat_seq },
            Message::ReadIndexRequest { boot, counter } => {
                MessageBody::ReadIndexRequest { boot, counter }
            }
            Message::ReadIndexResponse { boot, counter, index } => {
                MessageBody::ReadIndexResponse { boot, counter, index }
            }
            Message::TimeoutNow { last } => MessageBody::TimeoutNow { last },
            Message::AppendAcceptedInPart { matched, verified } => {
                MessageBody::AppendAcceptedInPart { matched, verified }
            }
            Message::RepairRequest { ref positions } => {
                MessageBody::RepairRequest { positions: positions.clone() }
            }
            Message::RepairResponse { ref entries, ref missing, compacted } => {
                let placed = |entry: &'m Entry| PlacedEntryBody {
                    index: entry.index,
                    entry: EntryBody::new(entry),
                };
                let entries = entries.iter().map(placed).collect();
                MessageBody::RepairResponse { compacted, missing: missing.clone(), entries }
            }
            Message::SnapshotOffer { snapshot, tag } if tag.is_known() => {
                MessageBody::TaggedSnapshotOffer { snapshot, tag }
            }
            Message::SnapshotOffer { snapshot, .. } => MessageBody::SnapshotOffer { snapshot },
            Message::SnapshotRequest { after } => MessageBody::SnapshotRequest { after },
        }
    }

    /// Converts to a message. `keep` copies or shares each payload.
    #[inline]
    pub fn into_message(self, keep: &mut dyn FnMut(&[u8]) -> Bytes) -> Message {
        match self {
            MessageBody::PreVoteRequest { campaign, last } => {
                Message::PreVoteRequest { campaign, last }
            }
            MessageBody::PreVoteGranted { campaign } => Message::PreVoteGranted { campaign },
            MessageBody::PreVoteRefused { campaign } => Message::PreVoteRefused { campaign },
            MessageBody::VoteRequest { last, reason } => Message::VoteRequest { last, reason },
            MessageBody::VoteGranted => Message::VoteGranted,
            MessageBody::PreVoteGrantedIfUnanimous { campaign } => {
                Message::PreVoteGranted { campaign }
            }
            MessageBody::VoteGrantedIfUnanimous => Message::VoteGranted,
            // Only the term of these messages still has a meaning.
            MessageBody::StartRequest { .. }
            | MessageBody::DialsRequest
            | MessageBody::Dialed { .. } => Message::StaleTerm,
            MessageBody::Priority { priority } => Message::Priority { priority },
            MessageBody::VoteRefused => Message::VoteRefused,
            MessageBody::Append { previous, commit, heartbeat_seq, entries } => {
                let tag = TermTag::default();
                MessageBody::TaggedAppend { previous, tag, commit, heartbeat_seq, entries }
                    .into_message(keep)
            }
            MessageBody::TaggedAppend { previous, tag, commit, heartbeat_seq, entries } => {
                let mut index = previous.index;
                let entries = entries.iter().map(|body| {
                    index = Index(index.0.wrapping_add(1));
                    body.to_entry(index, keep)
                });
                let entries = entries.collect();
                Message::Append { previous, tag, entries, commit, heartbeat_seq }
            }
            MessageBody::AppendAccepted { matched } => Message::AppendAccepted { matched },
            MessageBody::AppendRejected { previous, hint } => {
                Message::AppendRejected { previous, hint }
            }
            MessageBody::StaleTerm => Message::StaleTerm,
            MessageBody::HeartbeatAck { heartbeat_seq } => Message::HeartbeatAck { heartbeat_seq },
            MessageBody::ReadIndexRequest { boot, counter } => {
                Message::ReadIndexRequest { boot, counter }
            }
            MessageBody::ReadIndexResponse { boot, counter, index } => {
                Message::ReadIndexResponse { boot, counter, index }
            }
            MessageBody::TimeoutNow { last } => Message::TimeoutNow { last },
            MessageBody::AppendAcceptedInPart { matched, verified } => {
                Message::AppendAcceptedInPart { matched, verified }
            }
            MessageBody::RepairRequest { positions } => Message::RepairRequest { positions },
            MessageBody::RepairResponse { compacted, missing, entries } => {
                let entries =
                    entries.iter().map(|placed| placed.entry.to_entry(placed.index, keep));
                Message::RepairResponse { entries: entries.collect(), missing, compacted }
            }
            MessageBody::SnapshotOffer { snapshot } => {
                Message::SnapshotOffer { snapshot, tag: TermTag::default() }
            }
            MessageBody::TaggedSnapshotOffer { snapshot, tag } => {
                Message::SnapshotOffer { snapshot, tag }
            }
            MessageBody::SnapshotRequest { after } => Message::SnapshotRequest { after },
        }
    }
}

impl<'m> EntryBody<'m> {
    #[inline]
    fn new(entry: &'m Entry) -> Self {
        let Entry { term, kind, payload, .. } = entry;
        Self { term: *term, kind: *kind, checksum: payload.checksum, payload: &payload.bytes }
    }

    #[inline]
    fn to_entry(&self, index: Index, keep: &mut dyn FnMut(&[u8]) -> Bytes) -> Entry {
        let payload = Payload { bytes: keep(self.payload), checksum: self.checksum };
        Entry { index, term: self.term, kind: self.kind, payload }
    }
}

impl<'m> SnapshotMessageBody<'m> {
    /// Borrows a message.
    pub fn new(message: &'m SnapshotMessage) -> Self {
        match *message {
            SnapshotMessage::Fetch { offset, until } => Self::Fetch { offset, until },
            SnapshotMessage::WindowUpdate { until } => Self::WindowUpdate { until },
            SnapshotMessage::Chunk { offset, ref content } => {
                Self::Chunk { offset, checksum: content.checksum, content: &content.bytes }
            }
            SnapshotMessage::Corrupt => Self::Corrupt,
        }
    }

    /// Converts to a message that shares `input`, from which this body was decoded.
    pub fn into_message(self, input: &Bytes) -> SnapshotMessage {
        match self {
            Self::Fetch { offset, until } => SnapshotMessage::Fetch { offset, until },
            Self::WindowUpdate { until } => SnapshotMessage::WindowUpdate { until },
            Self::Chunk { offset, checksum, content } => {
                let content = Payload { bytes: input.slice_ref(content), checksum };
                SnapshotMessage::Chunk { offset, content }
            }
            Self::Corrupt => SnapshotMessage::Corrupt,
        }
    }
}
