//! The frames in which a member fetches another member's copy of a damaged value.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use super::peer::Recipient;
use crate::store::ValueName;
use crate::store::codec::{self, DecodeError};

/// A request for a part of a value, or the response.
pub const REPAIR: Kind = Kind(0x45);

/// The largest part. Heartbeats share the connection, and must not wait long behind it.
pub const PART_BYTES_MAX: usize = 256 << 10;

/// The order of the variants is part of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairMessage {
    /// Requests the part of a value that starts at `offset`.
    Request {
        /// The response repeats it.
        id: u64,
        /// The value.
        name: ValueName,
        /// Where the part starts.
        offset: u32,
    },
    /// The response to a request.
    Part {
        /// The ID of the request.
        id: u64,
        /// They are empty if the sender lacks the value, or cannot read it either.
        bytes: Bytes,
    },
}

/// Appends a message as a frame.
///
/// # Errors
/// The frame would exceed the frame size limit.
pub fn encode(
    out: &mut BytesMut,
    to: Recipient,
    message: &RepairMessage,
) -> Result<(), FrameError> {
    frame::encode_with(out, REPAIR, 0, FRAME_BYTES_MAX, |out| codec::append(out, &(to, message)))
}

/// Decodes a frame of kind [`REPAIR`].
///
/// # Errors
/// The body is not a valid message.
pub fn decode(frame: &Frame) -> Result<(Recipient, RepairMessage), DecodeError> {
    codec::exact("a repair message", &frame.body)
}
