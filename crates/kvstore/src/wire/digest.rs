//! The frames in which members compare the digests of their states.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use super::peer::Recipient;
use crate::store::codec::{self, DecodeError};

/// A step of a comparison.
pub const DIGEST: Kind = Kind(0x46);

/// The order of the variants is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DigestMessage {
    /// A member that has just started requests a comparison from the leader.
    Wanted,
    /// The leader starts a comparison of the states after this entry.
    Compute {
        /// The leader's last entry.
        index: u64,
    },
    /// Each member sends its result to all others.
    Computed {
        /// The last entry that the state includes.
        index: u64,
        /// The digest of that state.
        digest: u64,
    },
}

/// Appends a message as a frame.
///
/// # Errors
/// The frame would exceed the frame size limit.
pub fn encode(out: &mut BytesMut, to: Recipient, message: DigestMessage) -> Result<(), FrameError> {
    frame::encode_with(out, DIGEST, 0, FRAME_BYTES_MAX, |out| codec::append(out, &(to, message)))
}

/// Decodes a frame of kind [`DIGEST`].
///
/// # Errors
/// The body is not a valid message.
pub fn decode(frame: &Frame) -> Result<(Recipient, DigestMessage), DecodeError> {
    codec::exact("a digest message", &frame.body)
}
