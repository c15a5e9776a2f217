//! The unit of transport: a checked length, a checksum, what it is, which request it belongs to,
//! and a body. Encoding appends to a buffer, so that many frames leave in one write.
//!
//! ```text
//! offset  size  field
//!      0     4  length      bytes that follow this field: 13 + body
//!      4     4  crc32       over length, kind, request id and body
//!      8     1  kind
//!      9     8  request id  chosen by the client, repeated in every answer
//!     17     -  body
//! ```
//! All numbers are little endian.

use crate::store::codec::DecodeError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::sync::LazyLock;

/// Bytes in front of every body.
pub const HEADER_BYTES: usize = 17;
/// What `length` counts beside the body: checksum, kind and request id.
const LENGTH_OVERHEAD: u32 = 13;

/// The longest frame that is read before a handshake was accepted, header included.
pub const HANDSHAKE_FRAME_BYTES_MAX: u32 = 256;
/// The longest frame that is read afterwards, header included: the largest command there may be,
/// 2 MiB, with room for what stands around it.
pub const FRAME_BYTES_MAX: u32 = 2 * 1024 * 1024 + 4096;
/// The longest frame of a response that contains keys and values. It has room for a page that
/// ends with the largest key and value.
pub const RESPONSE_FRAME_BYTES_MAX: u32 = 40 << 20;

/// The size of the pieces of memory that sockets are read into.
#[cfg(feature = "client")]
const READ_BYTES: usize = 64 << 10;

/// The room after a long frame, so that the read that completes it shows the length of the next.
#[cfg(feature = "client")]
const LOOKAHEAD_BYTES: usize = 8 << 10;

/// A sender cannot make a buffer grow to more than this multiple of what it has sent.
#[cfg(feature = "client")]
const GROWTH_MAX: usize = 16;

/// What a frame is. Numbers are never given a second meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(pub u8);

impl Kind {
    /// First frame of the side that connected.
    pub const HELLO: Kind = Kind(0x01);
    /// The connection is accepted.
    pub const WELCOME: Kind = Kind(0x02);
    /// The connection is refused, with a reason; it is closed after this frame.
    pub const REFUSED: Kind = Kind(0x03);
    /// A client requests that its connection be relayed to another member.
    pub const RELAY: Kind = Kind(0x04);
    /// A member describes the client whose connection it relays.
    pub const RELAYED: Kind = Kind(0x47);

    /// Read one key.
    pub const GET: Kind = Kind(0x10);
    /// Propose one command.
    pub const WRITE: Kind = Kind(0x11);
    /// Read many keys, in order.
    pub const SCAN: Kind = Kind(0x12);
    /// Ask a server about itself.
    pub const STATUS: Kind = Kind(0x13);
    /// Read entries of a server's log.
    pub const LOG: Kind = Kind(0x14);
    /// Change who belongs to the cluster.
    pub const CHANGE: Kind = Kind(0x15);
    /// Hand leadership over.
    pub const TRANSFER: Kind = Kind(0x16);
    /// Read the whole state, as a snapshot.
    pub const SNAPSHOT: Kind = Kind(0x17);
    /// Read from the history. From version 4 on, like the next four.
    pub const QUERY: Kind = Kind(0x18);
    /// Read many keys at a revision.
    pub const SCAN_AT: Kind = Kind(0x19);
    /// Ask a server about feature levels and its history.
    pub const FEATURES: Kind = Kind(0x1a);
    /// Wait for changes.
    pub const WATCH: Kind = Kind(0x1b);
    /// Renew a lease, or look at leases.
    pub const LEASE: Kind = Kind(0x1c);
    /// Evaluate a transaction that only reads. From version 5 on.
    pub const READ_TXN: Kind = Kind(0x1d);
    /// Log in as a user. From version 5 on.
    pub const LOGIN: Kind = Kind(0x1e);
    /// Read or change users and roles. From version 5 on.
    pub const AUTH: Kind = Kind(0x1f);
    /// Read when the server's certificates expire. From version 5 on.
    pub const CERTIFICATES: Kind = Kind(0x30);
    /// Read the server's version, free disk space and settings. From version 5 on.
    pub const DETAILS: Kind = Kind(0x31);
    /// A request for the whole state in another format. It needs version 6.
    pub const EXPORT: Kind = Kind(0x32);
    /// Read what fills the store. From version 6 on.
    pub const USAGE: Kind = Kind(0x33);
    /// A request for committed log entries. It needs version 6.
    pub const FEED: Kind = Kind(0x34);
    /// Requests what the clients of the cluster do.
    pub const ACTIVITY: Kind = Kind(0x35);
    /// Lists or changes the quotas of prefixes.
    pub const QUOTA: Kind = Kind(0x36);
    /// Requests a server's settings, metrics and events. It needs version 8.
    pub const DIAGNOSTICS: Kind = Kind(0x37);

    /// Answer to `GET`.
    pub const VALUE: Kind = Kind(0x20);
    /// Answer to `WRITE`.
    pub const WRITTEN: Kind = Kind(0x21);
    /// One of the answers to `SCAN`.
    pub const SCAN_CHUNK: Kind = Kind(0x22);
    /// Answer to `STATUS`.
    pub const STATUS_REPORT: Kind = Kind(0x23);
    /// Answer to `LOG`.
    pub const LOG_ENTRIES: Kind = Kind(0x24);
    /// Answer to `CHANGE`.
    pub const CHANGED: Kind = Kind(0x25);
    /// Answer to `TRANSFER`.
    pub const TRANSFERRED: Kind = Kind(0x26);
    /// One of the answers to `SNAPSHOT`.
    pub const SNAPSHOT_PART: Kind = Kind(0x27);
    /// Answer to a request of version 4.
    pub const STORE_ANSWER: Kind = Kind(0x28);
    /// In version 4, one of the answers to `SCAN` or `SCAN_AT` that has keys.
    pub const KEYS_CHUNK: Kind = Kind(0x29);
    /// The response to `LOGIN` or `AUTH`.
    pub const AUTH_RESPONSE: Kind = Kind(0x2a);
    /// From version 5 on, the response to any request that authentication or authorization ends.
    pub const AUTH_FAILURE: Kind = Kind(0x2b);
    /// The response to `CERTIFICATES`.
    pub const CERTIFICATE_REPORT: Kind = Kind(0x2c);
    /// The response to `DETAILS`.
    pub const DETAIL_REPORT: Kind = Kind(0x2d);
    /// The response to `USAGE`.
    pub const USAGE_REPORT: Kind = Kind(0x2e);
    /// Answer to any request that could not be served.
    pub const ERROR: Kind = Kind(0x2f);
    /// The response to `FEED`.
    pub const FEED_PAGE: Kind = Kind(0x60);
    /// The response to `ACTIVITY`.
    pub const ACTIVITY_REPORT: Kind = Kind(0x61);
    /// The response to `QUOTA`.
    pub const QUOTA_REPORT: Kind = Kind(0x62);
    /// The response to `DIAGNOSTICS`.
    pub const DIAGNOSTIC_REPORT: Kind = Kind(0x63);

    /// The first of the numbers that belong to messages between servers.
    pub const PEER_FIRST: Kind = Kind(0x40);
    /// The last of the numbers that belong to messages between servers.
    pub const PEER_LAST: Kind = Kind(0x5f);

    /// Whether this number belongs to messages between servers.
    pub fn is_peer(self) -> bool {
        (Kind::PEER_FIRST..=Kind::PEER_LAST).contains(&self)
    }
}

/// One frame as it came off a connection. The body shares the buffer it was read into.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// What the body is.
    pub kind: Kind,
    /// Which request it belongs to. In a handshake, it has the flags of `relay.rs`.
    pub request_id: u64,
    /// The message itself.
    pub body: Bytes,
}

/// Why bytes are not a frame. After any of these the stream has lost its place: close it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame says that it is longer than this side accepts.
    #[error("frame too large: {frame_bytes} bytes (limit {frame_bytes_max})")]
    TooLong {
        /// The size of the whole frame.
        frame_bytes: u64,
        /// The limit.
        frame_bytes_max: u32,
    },
    /// The frame says that it is shorter than its own header.
    #[error("frame too short: its length field is {length} (minimum {LENGTH_OVERHEAD} bytes)")]
    TooShort {
        /// The length field.
        length: u32,
    },
    /// The content is not what was sent.
    #[error("frame checksum mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    Checksum {
        /// The checksum in the frame.
        stored: u32,
        /// The checksum of what came with it.
        computed: u32,
    },
}

/// A message that knows its kind number and its body.
pub trait Message: Sized {
    /// The kind byte of frames that carry this message.
    const KIND: Kind;

    /// Appends the body to `out`.
    fn encode_body(&self, out: &mut BytesMut);

    /// Reads the message back; byte strings in it share `body`.
    fn decode_body(body: &Bytes) -> Result<Self, DecodeError>;
}

/// Implements [`Message`] for a type whose body is that type in postcard.
macro_rules! postcard_message {
    ($message:ident, $kind:expr) => {
        impl Message for $message {
            const KIND: Kind = $kind;

            fn encode_body(&self, out: &mut BytesMut) {
                codec::append(out, self);
            }

            fn decode_body(body: &Bytes) -> Result<$message, DecodeError> {
                codec::exact(stringify!($message), body)
            }
        }
    };
}
pub(super) use postcard_message;

/// Appends one message as a frame. Fails, and leaves `out` as it was, only if the frame would be
/// longer than `frame_bytes_max`.
pub fn encode<M: Message>(
    out: &mut BytesMut,
    request_id: u64,
    message: &M,
    frame_bytes_max: u32,
) -> Result<(), FrameError> {
    encode_with(out, M::KIND, request_id, frame_bytes_max, |out| message.encode_body(out))
}

/// Appends one frame whose body `fill` appends. `fill` must only append.
pub fn encode_with(
    out: &mut BytesMut,
    kind: Kind,
    request_id: u64,
    frame_bytes_max: u32,
    fill: impl FnOnce(&mut BytesMut),
) -> Result<(), FrameError> {
    let start = out.len();
    out.put_bytes(0, 8);
    out.put_u8(kind.0);
    out.put_u64_le(request_id);
    fill(out);
    let frame_bytes = out.len() - start;
    let length = match u32::try_from(frame_bytes) {
        Ok(bytes) if bytes <= frame_bytes_max => bytes - 4,
        _ => {
            out.truncate(start);
            let frame_bytes = frame_bytes as u64;
            return Err(FrameError::TooLong { frame_bytes, frame_bytes_max });
        }
    };
    if let Some(frame) = out.get_mut(start..) {
        let checksum = checksum(length, frame);
        let (length_field, rest) = frame.split_at_mut(4);
        length_field.copy_from_slice(&length.to_le_bytes());
        rest.split_at_mut(4).0.copy_from_slice(&checksum.to_le_bytes());
    }
    Ok(())
}

/// Makes room for a read. If no message holds what was read before, the same memory is used again,
/// which the processor still has at hand. What is held, as the payload of an entry perhaps, holds
/// the piece of memory around it too; so a piece is used up before there is another.
#[cfg(feature = "client")]
pub(crate) fn make_room(input: &mut BytesMut) {
    let length = input.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
    if length >= READ_BYTES && length >= input.len() {
        make_room_for_long_frame(input, (length - input.len()).saturating_add(4));
    } else if !input.try_reclaim(READ_BYTES) && input.capacity() - input.len() < READ_BYTES / 4 {
        input.reserve(READ_BYTES);
    }
}

/// Moves the beginning of a long frame to memory that takes all of it, as early as the limit on
/// growth allows. A buffer that doubles would copy the frame several times.
#[cfg(feature = "client")]
fn make_room_for_long_frame(input: &mut BytesMut, missing: usize) {
    let (room, allowed) = (input.capacity() - input.len(), GROWTH_MAX * input.len());
    if room >= missing || missing > allowed && room >= LOOKAHEAD_BYTES {
        return;
    }
    // An intermediate buffer is copied again, so it holds only what allows the final one.
    let step = if missing <= allowed { missing } else { allowed.min(missing / GROWTH_MAX) };
    let wanted = missing.min(step.max(READ_BYTES)) + LOOKAHEAD_BYTES;
    if !input.try_reclaim(wanted) {
        let mut larger = BytesMut::with_capacity(input.len() + wanted);
        larger.extend_from_slice(input);
        *input = larger;
    }
}

/// The kind of the first frame, which need not be complete and has not been verified.
#[cfg(feature = "server")]
pub(crate) fn kind_of(input: &[u8]) -> Option<Kind> {
    input.get(8).copied().map(Kind)
}

/// Takes the first frame off `input`. `None` means that the rest of it has not arrived yet.
///
/// The length is checked against the limit as soon as its four bytes are there, and nothing is
/// allocated for a frame before its bytes have come: a peer can make us hold only what it sends.
pub fn decode(input: &mut BytesMut, frame_bytes_max: u32) -> Result<Option<Frame>, FrameError> {
    let Some(length) = input.first_chunk::<4>().map(|bytes| u32::from_le_bytes(*bytes)) else {
        return Ok(None);
    };
    let frame_bytes = u64::from(length) + 4;
    if frame_bytes > u64::from(frame_bytes_max) {
        return Err(FrameError::TooLong { frame_bytes, frame_bytes_max });
    }
    if length < LENGTH_OVERHEAD {
        return Err(FrameError::TooShort { length });
    }
    if (input.len() as u64) < frame_bytes {
        return Ok(None);
    }
    let mut frame = input.split_to(frame_bytes as usize);
    let stored = frame.split_at(4).1.get_u32_le();
    let computed = checksum(length, &mut frame);
    if stored != computed {
        return Err(FrameError::Checksum { stored, computed });
    }
    let mut header = frame.split_at(8).1;
    let (kind, request_id) = (Kind(header.get_u8()), header.get_u64_le());
    let mut frame = frame.freeze();
    frame.advance(HEADER_BYTES);
    Ok(Some(Frame { kind, request_id, body: frame }))
}

/// The checksum of a whole frame. It overwrites the checksum field with the length, so that the
/// covered bytes are contiguous and take one pass.
fn checksum(length: u32, frame: &mut [u8]) -> u32 {
    // Each new hasher would detect the processor's features again.
    static HASHER: LazyLock<crc32fast::Hasher> = LazyLock::new(crc32fast::Hasher::new);
    let covered = frame.split_at_mut(4).1;
    covered.split_at_mut(4).0.copy_from_slice(&length.to_le_bytes());
    let mut hasher = HASHER.clone();
    hasher.update(covered);
    hasher.finalize()
}
