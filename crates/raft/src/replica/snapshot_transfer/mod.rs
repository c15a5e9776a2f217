//! The protocol that transfers a snapshot between two servers. This module defines the messages;
//! `sender` and `receiver` implement the two sides, and `pace` limits the rate.
//!
//! 1. The leader offers a snapshot with each heartbeat.
//! 2. The receiver checks how much of the file it already has, and sends a `Fetch` for the rest.
//! 3. The sender sends chunks up to the end of the receiver's flow control window.
//! 4. The receiver writes and syncs the chunks, and advances the window with a `WindowUpdate`.
//! 5. The receiver fetches the attachments that it lacks in the same way, verifies the files, and
//!    restores a state machine from them.
//!
//! The receiver drives the transfer, so the sender needs no durable state. After a lost connection
//! or a restart of either side, the transfer resumes from the data that the receiver has kept. An
//! incomplete attachment is fetched from its start if the receiver has restarted.
//!
//! The messages carry no Raft term. A snapshot contains only committed state and is verified
//! against the hash in its ID, so a chunk from a former leader is as valid as one from the current
//! leader.

mod pace;
mod receiver;
mod sender;

use crate::node::{Member, Payload, SnapshotId};

pub(super) use pace::{LogState, SendRate};
pub(super) use receiver::{Receiver, ReceiverAction};
pub use sender::SendingStatus;
pub(super) use sender::{ChunkToRead, Sender};

/// A snapshot transfer message with its sender and recipient. It should be sent on a separate
/// connection, so that it does not delay heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotEnvelope {
    /// The sender.
    pub from: Member,
    /// The recipient.
    pub to: Member,
    /// The snapshot or attachment that the message refers to. Equal IDs identify the same content
    /// on every server.
    pub snapshot: SnapshotId,
    /// The message.
    pub message: SnapshotMessage,
}

/// A message of the snapshot transfer protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotMessage {
    /// Requests the bytes from `offset` up to `until`. The receiver already has the earlier bytes.
    Fetch {
        /// The offset at which the transfer starts or resumes.
        offset: u64,
        /// The end of the receiver's window, as an exclusive file offset.
        until: u64,
    },
    /// Advances the receiver's window to `until`. For an attachment that was not fetched yet, the
    /// sender may start with it as soon as it has sent the earlier files.
    WindowUpdate {
        /// The end of the receiver's window, as an exclusive file offset.
        until: u64,
    },
    /// A part of the file.
    Chunk {
        /// The offset of the chunk in the file.
        offset: u64,
        /// The bytes of the chunk and their checksum.
        content: Payload,
    },
    /// Reports that the file was received completely but failed verification.
    Corrupt,
}

impl SnapshotMessage {
    /// The name of the message, for test scripts and diagrams.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            SnapshotMessage::Fetch { .. } => "SnapshotFetch",
            SnapshotMessage::WindowUpdate { .. } => "SnapshotWindowUpdate",
            SnapshotMessage::Chunk { .. } => "SnapshotChunk",
            SnapshotMessage::Corrupt => "SnapshotCorrupt",
        }
    }
}
