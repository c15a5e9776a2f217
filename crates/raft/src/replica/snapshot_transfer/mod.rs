//! How a snapshot goes from one server to another. The messages are here, the two ends in `sender`
//! and `receiver`. The receiver pulls: it says what it has and how much more it can take, so a lost
//! connection or a restart of either side costs what was on its way and no more. Nothing in here
//! has to do with terms: what arrives counts by its hash.

mod pace;
mod receiver;
mod sender;

use crate::node::{Member, Payload, SnapshotId};

pub(super) use pace::{LogState, SendRate};
pub(super) use receiver::{Receiver, ReceiverAction};
pub use sender::SendingStatus;
pub(super) use sender::{ChunkToRead, Sender};

/// A message about a snapshot, with its sender and its receiver. Meant for a connection of its own,
/// so that no heartbeat waits behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotEnvelope {
    /// Who says it.
    pub from: Member,
    /// Whom it is for.
    pub to: Member,
    /// The snapshot that it is about. Two servers' snapshots of the same name are the same.
    pub snapshot: SnapshotId,
    /// What is said.
    pub message: SnapshotMessage,
}

/// What is said about a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotMessage {
    /// "I have the first `offset` bytes. Send what follows, up to `until`."
    Fetch {
        /// Where to go on, or to begin.
        offset: u64,
        /// How far the receiver can take more.
        until: u64,
    },
    /// "I have taken enough that you may go on up to `until`." For an attachment that was not
    /// fetched yet, the sender may start with it as soon as it has sent the earlier files.
    WindowUpdate {
        /// How far the receiver can take more.
        until: u64,
    },
    /// A part of the file.
    Chunk {
        /// Where it stands.
        offset: u64,
        /// Its bytes and their checksum.
        content: Payload,
    },
    /// "All of it is here, and it is not what you offered."
    Corrupt,
}

impl SnapshotMessage {
    /// The message's name, for stories and diagrams.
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
