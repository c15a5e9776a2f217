//! Constants of HTTP/2 frames (RFC 9113), for the code that inspects the bytes of a connection.

pub(super) const FRAME_HEADER_BYTES: usize = 9;

/// Frame types.
pub(super) const HEADERS: u8 = 1;
pub(super) const CONTINUATION: u8 = 9;

/// Flags of a HEADERS frame.
pub(super) const END_HEADERS: u8 = 0x04;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;
