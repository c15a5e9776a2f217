//! The frames with which members notice a silent peer, and compare their clocks.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use crate::store::codec::{self, DecodeError};

/// A [`Ping`].
pub const PING: Kind = Kind(0x48);

/// The first protocol version that has this message.
pub const PING_VERSION_MIN: u16 = 9;

/// All times are in milliseconds since 1970. The order of the variants is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ping {
    /// Requests the receiver's time.
    Request {
        /// The sender's time.
        sent_ms: u64,
    },
    /// The response.
    Response {
        /// The time in the request.
        sent_ms: u64,
        /// The time of the server that responds.
        received_ms: u64,
    },
}

/// Appends a message as a frame.
///
/// # Errors
/// The frame would exceed the frame size limit.
pub fn encode(out: &mut BytesMut, ping: Ping) -> Result<(), FrameError> {
    frame::encode_with(out, PING, 0, FRAME_BYTES_MAX, |out| codec::append(out, &ping))
}

/// Decodes a frame of kind [`PING`].
///
/// # Errors
/// The body is not a valid message.
pub fn decode(frame: &Frame) -> Result<Ping, DecodeError> {
    codec::exact("a ping", &frame.body)
}
