//! What servers say to each other: Raft's messages, and what they stand for while one of them is in
//! no cluster. A connection mostly carries them one way, from the server that connected; answers
//! come on the connection that the other side made, or on this one if there is none.
//!
//! Each frame names the incarnation and the boot of the server it was written for. A message that
//! was queued for an earlier life must not be taken by a later one.

#[cfg(test)]
mod tests;

use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use super::handshake::{ADDRESS_BYTES_MAX, check_address, check_cluster_name};
use crate::store::codec::{self, DecodeError};
use bytes::{Bytes, BytesMut};
use raft::bootstrap::{BootstrapStatus, InitialCluster};
use raft::node::{Boot, Configuration, Entry, Incarnation, Message, SnapshotId, Term};
use raft::replica::SnapshotMessage;
use raft::wire::body::{MessageBody, SnapshotMessageBody};
use serde::{Deserialize, Serialize};

/// What the log takes, the wire carries.
const _: () = assert!(ADDRESS_BYTES_MAX == Configuration::ADDRESS_BYTES_MAX as usize);

/// One of Raft's messages.
pub const RAFT: Kind = Kind(0x40);
/// What a server stands for while the cluster is founded.
pub const BOOTSTRAP_STATUS: Kind = Kind(0x41);
/// A part of a snapshot, or what is said about its transfer.
pub const SNAPSHOT: Kind = Kind(0x42);

/// The first protocol version in which Raft's messages may have the tag of a term.
pub const TAGS_VERSION_MIN: u16 = 9;

/// The life of the server that a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipient {
    /// The life of its directory.
    pub incarnation: Incarnation,
    /// Its start.
    pub boot: Boot,
}

/// A message between servers, as the receiver reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a message is handled at once, and never stored")]
pub enum PeerMessage {
    /// One of Raft's messages, with its sender's term.
    Raft {
        /// Whom it is for.
        to: Recipient,
        /// The sender's term.
        term: Term,
        /// What it says.
        message: Message,
    },
    /// What the sender stands for.
    BootstrapStatus(BootstrapStatus),
    /// About the transfer of a snapshot.
    Snapshot {
        /// Whom it is for.
        to: Recipient,
        /// Which snapshot.
        snapshot: SnapshotId,
        /// What it says.
        message: SnapshotMessage,
    },
}

#[derive(Serialize, Deserialize)]
struct SnapshotBody<'a> {
    to: Recipient,
    snapshot: SnapshotId,
    #[serde(borrow)]
    message: SnapshotMessageBody<'a>,
}

#[derive(Serialize, Deserialize)]
struct RaftBody<'a> {
    to: Recipient,
    term: Term,
    #[serde(borrow)]
    message: MessageBody<'a>,
}

/// Appends one of Raft's messages as a frame.
///
/// # Errors
/// The frame would be longer than frames may be.
pub fn encode_raft(
    out: &mut BytesMut,
    to: Recipient,
    term: Term,
    message: &Message,
) -> Result<(), FrameError> {
    let message = MessageBody::new(message);
    frame::encode_with(out, RAFT, 0, FRAME_BYTES_MAX, |out| {
        codec::append(out, &RaftBody { to, term, message });
    })
}

/// Appends what this server stands for as a frame.
///
/// # Errors
/// The frame would be longer than frames may be.
pub fn encode_bootstrap_status(
    out: &mut BytesMut,
    bootstrap_status: &BootstrapStatus,
) -> Result<(), FrameError> {
    frame::encode_with(out, BOOTSTRAP_STATUS, 0, FRAME_BYTES_MAX, |out| {
        codec::append(out, bootstrap_status)
    })
}

/// Appends a message about a snapshot as a frame.
///
/// # Errors
/// The frame would be longer than frames may be.
pub fn encode_snapshot(
    out: &mut BytesMut,
    to: Recipient,
    snapshot: SnapshotId,
    message: &SnapshotMessage,
) -> Result<(), FrameError> {
    let message = SnapshotMessageBody::new(message);
    frame::encode_with(out, SNAPSHOT, 0, FRAME_BYTES_MAX, |out| {
        codec::append(out, &SnapshotBody { to, snapshot, message });
    })
}

/// Reads a frame between servers. Payloads share the frame's body.
///
/// # Errors
/// The frame is no such message, or a payload is not what its checksum says.
pub fn decode(frame: &Frame) -> Result<PeerMessage, DecodeError> {
    decode_keeping(frame, &mut |payload| frame.body.slice_ref(payload))
}

/// The same, with the payloads of entries as `keep` makes them of the bytes in the frame.
///
/// # Errors
/// As above.
pub fn decode_keeping(
    frame: &Frame,
    keep: &mut dyn FnMut(&[u8]) -> Bytes,
) -> Result<PeerMessage, DecodeError> {
    let message = decode_for_replica(frame, keep)?;
    let entries: &[Entry] = match &message {
        PeerMessage::Raft { message: Message::Append { entries, .. }, .. } => entries,
        PeerMessage::Raft { message: Message::RepairResponse { entries, .. }, .. } => entries,
        _ => &[],
    };
    if let Some(Entry { index, .. }) = entries.iter().find(|entry| !entry.payload.is_intact()) {
        let why = format!("the payload of entry {index} does not match its checksum");
        return Err(DecodeError::Malformed { what: "a Raft message", why });
    }
    Ok(message)
}

/// Like [`decode_keeping`], but leaves the checksums of entries to the replica, which always
/// verifies them.
pub(crate) fn decode_for_replica(
    frame: &Frame,
    keep: &mut dyn FnMut(&[u8]) -> Bytes,
) -> Result<PeerMessage, DecodeError> {
    match frame.kind {
        BOOTSTRAP_STATUS => {
            let bootstrap_status = codec::exact("Standing", &frame.body)?;
            check_bootstrap_status(&bootstrap_status)?;
            Ok(PeerMessage::BootstrapStatus(bootstrap_status))
        }
        RAFT => {
            let body: RaftBody<'_> = codec::exact("a Raft message", &frame.body)?;
            let message = body.message.into_message(keep);
            Ok(PeerMessage::Raft { to: body.to, term: body.term, message })
        }
        SNAPSHOT => {
            let body: SnapshotBody<'_> = codec::exact("a snapshot message", &frame.body)?;
            let message = body.message.into_message(&frame.body);
            if let SnapshotMessage::Chunk { offset, content } = &message
                && !content.is_intact()
            {
                let why = format!("the chunk at {offset} does not match its checksum");
                return Err(DecodeError::Malformed { what: "a snapshot message", why });
            }
            Ok(PeerMessage::Snapshot { to: body.to, snapshot: body.snapshot, message })
        }
        Kind(kind) => Err(DecodeError::UnknownKind { kind }),
    }
}

/// What others say of themselves is remembered, so its texts are limited.
fn check_bootstrap_status(bootstrap_status: &BootstrapStatus) -> Result<(), DecodeError> {
    // Configurations with longer addresses than there can be are not decoded.
    let check_initial_cluster = |initial_cluster: &InitialCluster| {
        check_cluster_name("an initial cluster configuration", &initial_cluster.name)
    };
    match bootstrap_status {
        BootstrapStatus::Joining { address } => check_address(address),
        BootstrapStatus::Member(cluster_info) => {
            check_initial_cluster(&cluster_info.initial_cluster)
        }
        BootstrapStatus::New { name, initial_servers } => {
            check_cluster_name("Standing", name)?;
            initial_servers.iter().try_for_each(|server| check_address(&server.address))
        }
        BootstrapStatus::Agreed(initial_cluster) => check_initial_cluster(initial_cluster),
    }
}
