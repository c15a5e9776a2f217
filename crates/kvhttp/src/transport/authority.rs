//! Replaces an invalid `:authority` before the HTTP/2 library reads it.
//!
//! gRPC servers accept any authority, and clients rely on that: etcd's Go client 3.5.0 sends
//! `#initially=[HOST;HOST]`. `h2` resets such a stream, and has no option to accept it.
//!
//! The replacement consists of zeros. It has the same decoded length as the original, so the HPACK
//! tables of both sides evict the same entries. If the first request of a connection needs no
//! replacement, the rest of the connection is not inspected.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use httlib_huffman::DecoderSpeed;
use http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

use super::frame::{FRAME_HEADER_BYTES, HEADERS, PADDED, PRIORITY};

const PREFACE_BYTES: usize = 24;

/// The library closes the connection after a larger frame.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The pseudo-headers come first in a block, after at most two updates of the table size.
const LEADING_FIELDS_MAX: usize = 7;

/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;

/// The flag of a Huffman-coded string.
const HUFFMAN: u8 = 0x80;

/// The reading half of an HTTP/2 connection, from its first byte.
pub(crate) struct AuthorityFilter<T> {
    socket: T,
    /// Bytes that were read from the socket and not yet passed on.
    input: BytesMut,
    /// The bytes to pass on before the next frame begins. Some may not have arrived yet.
    passing: usize,
    /// Whether the first request needed a replacement, once that is known.
    is_needed: Option<bool>,
}

impl<T> AuthorityFilter<T> {
    pub(crate) fn new(socket: T) -> AuthorityFilter<T> {
        AuthorityFilter { socket, input: BytesMut::new(), passing: PREFACE_BYTES, is_needed: None }
    }

    /// Prepares the frame at the start of the input. Returns the number of bytes to pass on, or
    /// `None` if more input is needed.
    fn next_frame(&mut self) -> Option<usize> {
        let mut header = *self.input.first_chunk::<FRAME_HEADER_BYTES>()?;
        let [a, b, c, kind, flags, ..] = header;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        let end = FRAME_HEADER_BYTES + length;
        if kind != HEADERS || length > PAYLOAD_BYTES_MAX {
            return Some(end);
        }
        let replaced = replace_authority(self.input.get(FRAME_HEADER_BYTES..end)?, flags);
        if !*self.is_needed.get_or_insert(replaced.is_some()) {
            return Some(self.input.len());
        }
        let Some(payload) = replaced else { return Some(end) };
        [.., header[0], header[1], header[2]] = payload.len().to_be_bytes();
        // The new frame is never longer, so it fits in front of the following ones.
        drop(self.input.split_to(length - payload.len()));
        let frame = header.iter().chain(&payload);
        self.input.iter_mut().zip(frame).for_each(|(old, new)| *old = *new);
        Some(FRAME_HEADER_BYTES + payload.len())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AuthorityFilter<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filter = &mut *self;
        if filter.is_needed == Some(false) && filter.input.is_empty() {
            return Pin::new(&mut filter.socket).poll_read(context, buffer);
        }
        loop {
            if filter.passing == 0 {
                filter.passing = filter.next_frame().unwrap_or(0);
            }
            let count = filter.passing.min(filter.input.len()).min(buffer.remaining());
            if count > 0 {
                buffer.put_slice(&filter.input.split_to(count));
                filter.passing -= count;
                if filter.input.is_empty() {
                    filter.input = BytesMut::new();
                }
                return Poll::Ready(Ok(()));
            }
            let mut arrived = buffer.take(buffer.remaining());
            ready!(Pin::new(&mut filter.socket).poll_read(context, &mut arrived))?;
            if arrived.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            filter.input.extend_from_slice(arrived.filled());
        }
    }
}

/// Returns the payload of a HEADERS frame with zeros in place of its authority, if that is invalid.
fn replace_authority(payload: &[u8], flags: u8) -> Option<Vec<u8>> {
    let at = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
    let Range { start, end } = HeaderBlock { bytes: payload, at }.find_authority()?;
    let authority = decode_string(payload.get(start..end)?)?;
    if authority.is_empty() || Authority::try_from(authority.as_slice()).is_ok() {
        return None;
    }
    let replaced = [payload.get(..start)?, &zeros(authority.len()), payload.get(end..)?].concat();
    Some(replaced).filter(|replaced| replaced.len() <= payload.len())
}

/// A position in a header block (RFC 7541). The methods return `None` if the block ends too early.
struct HeaderBlock<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl HeaderBlock<'_> {
    /// Returns the range of the authority's string, if the block has it as a literal.
    fn find_authority(&mut self) -> Option<Range<usize>> {
        for _ in 0..LEADING_FIELDS_MAX {
            // The cases are those of sections 6.1, 6.2.1, 6.3, and 6.2.2 with 6.2.3.
            let (mask, is_literal) = match self.bytes.get(self.at)? {
                0x80.. => (0x7f, false),
                0x40..0x80 => (0x3f, true),
                0x20..0x40 => (0x1f, false),
                ..0x20 => (0x0f, true),
            };
            let is_authority = match self.integer(mask)? {
                _ if !is_literal => continue,
                0 => decode_string(self.bytes.get(self.string()?)?)? == b":authority",
                index => index == AUTHORITY_INDEX,
            };
            let value = self.string()?;
            if is_authority {
                return Some(value);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<u8> {
        self.bytes.get(self.at).copied().inspect(|_| self.at += 1)
    }

    /// Reads an integer that begins in the bits `mask` of the next byte.
    fn integer(&mut self, mask: u8) -> Option<usize> {
        let mut value = usize::from(self.byte()? & mask);
        if value < mask.into() {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Skips a string. Returns its range, which includes its length prefix.
    fn string(&mut self) -> Option<Range<usize>> {
        let (start, length) = (self.at, self.integer(!HUFFMAN)?);
        self.at += length;
        Some(start..self.at)
    }
}

fn decode_string(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut block = HeaderBlock { bytes, at: 0 };
    block.integer(!HUFFMAN)?;
    let content = bytes.get(block.at..)?;
    if bytes.first()? & HUFFMAN == 0 {
        return Some(content.to_vec());
    }
    let mut decoded = Vec::new();
    httlib_huffman::decode(content, &mut decoded, DecoderSpeed::FourBits).ok()?;
    Some(decoded)
}

/// Encodes a string of zeros. Their Huffman code is five zero bits, and no code is shorter.
fn zeros(count: usize) -> Vec<u8> {
    let (bits, low_byte) = (5 * count, |value: usize| value.to_le_bytes()[0]);
    let length = bits.div_ceil(8);
    let mut string = vec![HUFFMAN | low_byte(length.min(0x7f))];
    if let Some(mut rest) = length.checked_sub(0x7f) {
        while rest >= 0x80 {
            string.push(0x80 | low_byte(rest));
            rest >>= 7;
        }
        string.push(low_byte(rest));
    }
    string.resize(string.len() + bits / 8, 0);
    // The last byte is padded with ones.
    string.extend((bits % 8 > 0).then_some(0xff >> (bits % 8)));
    string
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, join, sink};

    use super::super::frame::END_HEADERS;
    use super::*;

    const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

    /// A padded frame for `POST http://AUTHORITY/`. `field` encodes the authority.
    fn request(stream: u8, field: &[u8]) -> Vec<u8> {
        let payload = [b"\x02\0\0\0\0\x10\x83\x86\x04\x01/", field, b"\0\0"].concat();
        let [.., a, b, c] = payload.len().to_be_bytes();
        [&[a, b, c, HEADERS, END_HEADERS | PADDED | PRIORITY, 0, 0, 0, stream], &*payload].concat()
    }

    fn string(text: &str, is_huffman: bool) -> Vec<u8> {
        let mut content = Vec::new();
        match is_huffman {
            true => httlib_huffman::encode(text.as_bytes(), &mut content).unwrap(),
            false => content.extend(text.bytes()),
        }
        let mut prefix = match content.len().checked_sub(0x7f) {
            Some(rest) => vec![0x7f, 0x80 | rest & 0x7f, rest >> 7],
            None => vec![content.len()],
        };
        prefix[0] |= usize::from(is_huffman) << 7;
        prefix.into_iter().map(|byte| u8::try_from(byte).unwrap()).chain(content).collect()
    }

    fn filtered(input: &[u8], read_bytes: usize) -> Vec<u8> {
        let (mut filter, mut output) = (AuthorityFilter::new(input), Vec::new());
        let mut buffer = vec![0; read_bytes];
        while let count @ 1.. = filter.read(&mut buffer).now_or_never().unwrap().unwrap() {
            output.extend(&buffer[..count]);
        }
        output
    }

    /// The authorities of the requests that the library accepts.
    fn accepted(input: &[u8]) -> Vec<String> {
        let (open, _other_end) = tokio::io::duplex(1);
        let handshake = h2::server::handshake(join(input.chain(open), sink()));
        let mut server = handshake.now_or_never().unwrap().unwrap();
        let requests = std::iter::from_fn(|| server.accept().now_or_never().flatten());
        requests.map(|it| it.unwrap().0.uri().authority().unwrap().to_string()).collect()
    }

    proptest! {
        #[test]
        fn the_library_accepts_any_authority(
            authority in "#[ -~]{0,600}",
            name in prop::sample::select(vec![&b"\x41"[..], b"\x40\x0a:authority"]),
            is_huffman: bool,
            read_bytes in 1..2000_usize,
        ) {
            let literal = [name, &string(&authority, is_huffman)].concat();
            let (indexed, valid) = (request(3, b"\xbe"), request(5, b"\x01\x01h"));
            let input =
                [START, &request(1, &literal), &indexed, &valid, &request(7, &literal)].concat();
            prop_assert_eq!(accepted(&input), ["h"]);
            let zeros = &*"0".repeat(authority.len());
            prop_assert_eq!(accepted(&filtered(&input, read_bytes)), [zeros, zeros, "h", zeros]);
        }

        #[test]
        fn a_connection_with_a_valid_authority_is_unchanged(
            rest in vec(any::<u8>(), 0..200),
            read_bytes in 1..300_usize,
        ) {
            let input = [START, &request(1, b"\x41\x03h:1"), &rest].concat();
            prop_assert_eq!(filtered(&input, read_bytes), input);
        }

        #[test]
        fn an_arbitrary_field_does_not_affect_the_next_frame(field in vec(any::<u8>(), 0..200)) {
            let next = request(3, b"\x01\x01h");
            for field in [[b"\x41", &*field].concat(), field] {
                let input = [START, &request(1, &field), &next].concat();
                prop_assert!(filtered(&input, 64).ends_with(&next));
            }
        }
    }
}
