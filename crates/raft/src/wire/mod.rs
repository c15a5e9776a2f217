//! Encodes the messages between servers, so that a transport only has to move bytes.
//!
//! ```text
//! offset  size  field
//!      0     4  length of the content, little endian
//!      4     4  CRC-32 of the content, little endian
//!      8     1  content: format version, 1
//!      9     -  content: the message, encoded with postcard
//! ```
//!
//! The checksum detects corruption, not forgery. The transport must authenticate its peers.

#[doc(hidden)]
pub mod body;
#[cfg(test)]
mod tests;

use std::io::{self, Read};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bootstrap::BootstrapStatus;
use crate::node::{Envelope, Member, SnapshotId, Term};
use crate::replica::SnapshotEnvelope;
use body::{MessageBody, SnapshotMessageBody};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 8;

/// Any message from one server to another.
///
/// # Example
///
/// ```
/// use raft::node::{Envelope, Incarnation, Member, Message, NodeId, Term};
/// use raft::wire::Packet;
///
/// let from = Member { id: NodeId::new("s1")?, incarnation: Incarnation(7) };
/// let to = Member { id: NodeId::new("s2")?, incarnation: Incarnation(9) };
/// let packet = Packet::Raft(Envelope { from, to, term: Term(3), message: Message::VoteGranted });
///
/// let bytes = packet.encode()?;
/// let mut stream = bytes.as_slice();
/// assert_eq!(Packet::read_from(&mut stream)?, Some(packet));
/// assert_eq!(Packet::read_from(&mut stream)?, None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Packet {
    /// From [`Transport::send`](crate::Transport::send), for
    /// [`Input::Message`](crate::Input::Message).
    Raft(Envelope),
    /// From [`Transport::send_snapshot`](crate::Transport::send_snapshot), for
    /// [`Input::Snapshot`](crate::Input::Snapshot).
    Snapshot(SnapshotEnvelope),
    /// The sender and its status, for
    /// [`BootstrapRunner::record_status`](crate::BootstrapRunner::record_status).
    Bootstrap(Member, BootstrapStatus),
}

/// Why a packet cannot be encoded or decoded. After an error on a stream, close the stream.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The stream failed, or ended within a packet.
    #[error("cannot read a packet: {0}")]
    Io(#[from] io::Error),
    /// The packet exceeds [`Packet::BYTES_MAX`].
    #[error(
        "the packet is too large: {0} bytes (limit {limit}); check that the peer sends packets, \
         and that Config::command_bytes_max and message_bytes_max are below the limit",
        limit = Packet::BYTES_MAX
    )]
    TooLarge(u64),
    /// The packet has a format version that this version of the crate does not know.
    #[error("unsupported packet version {0} (supported: {VERSION}); upgrade this server")]
    Version(u8),
    /// The packet is corrupt, or is not a packet.
    #[error("invalid packet: {0}")]
    Invalid(String),
}

/// The order of the variants and fields is part of the format.
#[derive(Serialize, Deserialize)]
enum PacketBody<'a> {
    Raft(Member, Member, Term, #[serde(borrow)] MessageBody<'a>),
    Snapshot(Member, Member, SnapshotId, #[serde(borrow)] SnapshotMessageBody<'a>),
    Bootstrap(Member, Box<BootstrapStatus>),
}

impl Packet {
    /// The size limit of an encoded packet. It is twice the largest command that a log with
    /// [proportional limits](crate::storage::LogOptions::with_segment_bytes) accepts.
    pub const BYTES_MAX: u64 = 16 << 20;

    /// Encodes this packet. The result includes its length, so it can be written to a stream.
    ///
    /// # Errors
    /// The packet is too large, or contains an initial cluster with members other than voters.
    pub fn encode(&self) -> Result<Vec<u8>, WireError> {
        let body = match self {
            Packet::Raft(Envelope { from, to, term, message }) => {
                PacketBody::Raft(*from, *to, *term, MessageBody::new(message))
            }
            Packet::Snapshot(SnapshotEnvelope { from, to, snapshot, message }) => {
                PacketBody::Snapshot(*from, *to, *snapshot, SnapshotMessageBody::new(message))
            }
            Packet::Bootstrap(from, status) => {
                PacketBody::Bootstrap(*from, Box::new(status.clone()))
            }
        };
        let mut bytes = vec![0; HEADER_BYTES];
        postcard::to_extend(&(VERSION, body), &mut bytes).map_err(invalid)?;
        check_size(bytes.len() as u64)?;
        let (header, content) = bytes.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&header_of(content));
        Ok(bytes)
    }

    /// Decodes one whole packet, for a transport that preserves message boundaries. The payloads
    /// share `bytes`.
    ///
    /// # Errors
    /// The bytes are not exactly one valid packet.
    pub fn decode(bytes: &Bytes) -> Result<Packet, WireError> {
        check_size(bytes.len() as u64)?;
        let (header, content) = bytes.split_first_chunk().ok_or_else(|| invalid("too short"))?;
        if *header != header_of(content) {
            return Err(invalid("length or checksum mismatch"));
        }
        let (version, body) = content.split_first().ok_or_else(|| invalid("too short"))?;
        if *version != VERSION {
            return Err(WireError::Version(*version));
        }
        let (body, rest) =
            postcard::take_from_bytes(body).map_err(|error| invalid(format!("{error:?}")))?;
        if !rest.is_empty() {
            return Err(invalid(format!("{} unexpected bytes after the message", rest.len())));
        }
        Ok(match body {
            PacketBody::Raft(from, to, term, message) => {
                let message = message.into_message(&mut |payload| bytes.slice_ref(payload));
                Packet::Raft(Envelope { from, to, term, message })
            }
            PacketBody::Snapshot(from, to, snapshot, message) => {
                let message = message.into_message(bytes);
                Packet::Snapshot(SnapshotEnvelope { from, to, snapshot, message })
            }
            PacketBody::Bootstrap(from, status) => Packet::Bootstrap(from, *status),
        })
    }

    /// Reads the next packet from a stream, which should be buffered. Returns `None` if the stream
    /// ends between two packets. Memory is allocated only for bytes that have arrived.
    ///
    /// # Errors
    /// The stream fails, ends within a packet, or does not contain a valid packet.
    pub fn read_from(stream: &mut impl Read) -> Result<Option<Packet>, WireError> {
        let truncated = || io::Error::from(io::ErrorKind::UnexpectedEof);
        let mut bytes = Vec::new();
        if stream.take(4).read_to_end(&mut bytes)? == 0 {
            return Ok(None);
        }
        let length = u32::from_le_bytes(*bytes.first_chunk().ok_or_else(truncated)?);
        let size = HEADER_BYTES as u64 + u64::from(length);
        check_size(size)?;
        stream.take(size - 4).read_to_end(&mut bytes)?;
        if (bytes.len() as u64) < size {
            return Err(truncated().into());
        }
        Packet::decode(&bytes.into()).map(Some)
    }
}

/// The header of content whose size was checked.
fn header_of(content: &[u8]) -> [u8; HEADER_BYTES] {
    (content.len() as u64 | u64::from(crc32fast::hash(content)) << 32).to_le_bytes()
}

fn check_size(bytes: u64) -> Result<(), WireError> {
    if bytes > Packet::BYTES_MAX { Err(WireError::TooLarge(bytes)) } else { Ok(()) }
}

fn invalid(reason: impl ToString) -> WireError {
    WireError::Invalid(reason.to_string())
}
