//! The frames in which a server forwards requests to the leader.

use bytes::{BufMut, Bytes, BytesMut};

use crate::service::{ForwardMessage, ForwardedOperation};
use crate::store::codec::{self, DecodeError};
use crate::wire::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use crate::wire::peer::Recipient;

/// A forwarded request, or the leader's response to one.
pub const FORWARD: Kind = Kind(0x43);

/// Appends a message as a frame. The command of a write comes last and fills the frame.
///
/// # Errors
/// The frame would exceed the frame size limit.
pub fn encode(
    out: &mut BytesMut,
    to: Recipient,
    message: &ForwardMessage,
) -> Result<(), FrameError> {
    frame::encode_with(out, FORWARD, 0, FRAME_BYTES_MAX, |out| {
        codec::append(out, &(to, message));
        if let ForwardMessage::Request {
            operation:
                ForwardedOperation::Write(command) | ForwardedOperation::WriteAndRead(command, _),
            ..
        } = message
        {
            out.put_slice(command);
        }
    })
}

/// Decodes a frame of kind [`FORWARD`]. `keep` takes ownership of the bytes of a command.
///
/// # Errors
/// The body is not a valid message.
pub fn decode(
    frame: &Frame,
    keep: impl FnOnce(&[u8]) -> Bytes,
) -> Result<(Recipient, ForwardMessage), DecodeError> {
    const WHAT: &str = "a forwarded message";
    let ((to, mut message), rest) = codec::take(WHAT, &frame.body)?;
    match &mut message {
        ForwardMessage::Request {
            operation:
                ForwardedOperation::Write(command) | ForwardedOperation::WriteAndRead(command, _),
            ..
        } => {
            *command = keep(rest);
        }
        _ => codec::exact::<()>(WHAT, rest)?,
    }
    Ok((to, message))
}
