//! Removes an invalid `:authority` before the HTTP/2 library reads it.
//!
//! gRPC servers accept any authority, and clients rely on that: etcd's Go client 3.5.0 sends
//! `#initially=[HOST;HOST]`, and others send an empty one. `h2` resets such a stream, and has no
//! option to accept it. It accepts a request without an authority.
//!
//! The client may have added the removed field to its HPACK table, so later indexes are renumbered.
//! The library's table has fewer insertions, and therefore keeps every other entry of the client's.
//! If the first request of a connection has a valid authority, the rest is not inspected.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use httlib_huffman::DecoderSpeed;
use http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

use super::frame::{CONTINUATION, END_HEADERS, FRAME_HEADER_BYTES, HEADERS, PADDED, PRIORITY};

const PREFACE_BYTES: usize = 24;

/// The library closes the connection after a larger frame.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The library accepts no header block that has more frames.
const BLOCK_FRAMES_MAX: usize = 8;

/// The index of the newest entry in the dynamic table.
const FIRST_DYNAMIC_INDEX: usize = 62;

/// The index of `:authority` in the static table, where its value is empty.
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
    /// Whether the first request had an invalid authority, once that is known.
    is_needed: Option<bool>,
    /// Bit N is set if the entry at position N of the client's table was removed. That table has
    /// 4096 bytes, and an entry has at least 32.
    removed: u128,
}

impl<T> AuthorityFilter<T> {
    pub(crate) fn new(socket: T) -> AuthorityFilter<T> {
        let input = BytesMut::new();
        AuthorityFilter { socket, input, passing: PREFACE_BYTES, is_needed: None, removed: 0 }
    }

    /// Prepares the frame or the header block at the start of the input. Returns the number of
    /// bytes to pass on, which is 0 if more input is needed.
    fn next_frame(&mut self) -> io::Result<usize> {
        let Some((header, length)) = frame_header(&self.input) else { return Ok(0) };
        if header[3] != HEADERS {
            return Ok(FRAME_HEADER_BYTES + length);
        }
        let Some(frames) = block_frames(&self.input) else { return Ok(0) };
        let end = frames.iter().map(|(_, payload)| FRAME_HEADER_BYTES + payload.len()).sum();
        let filtered = filter_block(&frames, &mut self.removed);
        let has_changed = filtered.as_ref().is_some_and(|(_, has_removed)| *has_removed);
        if !*self.is_needed.get_or_insert(has_changed) {
            return Ok(self.input.len());
        }
        // With the client's indexes, the library could read the token of another request.
        let (frames, _) = filtered.ok_or(io::ErrorKind::InvalidData)?;
        // The new frames are never longer, so they fit in front of the following ones.
        drop(self.input.split_to(usize::saturating_sub(end, frames.len())));
        self.input.iter_mut().zip(&frames).for_each(|(old, new)| *old = *new);
        Ok(frames.len())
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
                filter.passing = filter.next_frame()?;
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

type FrameHeader = [u8; FRAME_HEADER_BYTES];

/// The header at the start of `input`, and the length of its payload.
fn frame_header(input: &[u8]) -> Option<(FrameHeader, usize)> {
    let header @ [a, b, c, ..] = *input.first_chunk::<FRAME_HEADER_BYTES>()?;
    Some((header, u32::from_be_bytes([0, a, b, c]) as usize))
}

/// Returns the frames of the header block at the start of `input`, or `None` if more input is
/// needed. It returns no frames if they are invalid.
fn block_frames(mut input: &[u8]) -> Option<Vec<(FrameHeader, &[u8])>> {
    let mut frames: Vec<(FrameHeader, &[u8])> = Vec::new();
    while frames.last().is_none_or(|(header, _)| header[4] & END_HEADERS == 0) {
        let (header, length) = frame_header(input)?;
        let continues =
            |first: &FrameHeader| header[3] == CONTINUATION && header[5..] == first[5..];
        if length > PAYLOAD_BYTES_MAX
            || frames.len() == BLOCK_FRAMES_MAX
            || !frames.first().is_none_or(|(first, _)| continues(first))
        {
            return Some(Vec::new());
        }
        let payload;
        (payload, input) = input.get(FRAME_HEADER_BYTES..)?.split_at_checked(length)?;
        frames.push((header, payload));
    }
    Some(frames)
}

/// Returns the frames without an invalid authority, and whether they had one. Returns `None` if the
/// block is malformed.
fn filter_block(frames: &[(FrameHeader, &[u8])], removed: &mut u128) -> Option<(Vec<u8>, bool)> {
    let (&(mut header, mut first), continuations) = frames.split_first()?;
    if header[4] & PADDED != 0 {
        let padding = usize::from(*first.split_off_first()?);
        first = first.get(..first.len().checked_sub(padding)?)?;
    }
    let (priority, first) = first.split_at_checked(5 * usize::from(header[4] & PRIORITY != 0))?;
    let mut bytes = first.to_vec();
    continuations.iter().for_each(|(_, payload)| bytes.extend_from_slice(payload));
    let mut block = HeaderBlock { bytes: &bytes, at: 0 };
    let (mut kept, mut has_removed) = (priority.to_vec(), false);
    while block.at < bytes.len() {
        has_removed |= !block.copy_field(removed, &mut kept)?;
    }
    let (mut output, mut rest) = (Vec::new(), kept.as_slice());
    header[4] &= !(PADDED | END_HEADERS);
    while header[4] & END_HEADERS == 0 {
        if !output.is_empty() {
            (header[3], header[4]) = (CONTINUATION, 0);
        }
        let payload = rest.split_off(..rest.len().min(PAYLOAD_BYTES_MAX))?;
        [.., header[0], header[1], header[2]] = payload.len().to_be_bytes();
        header[4] |= if rest.is_empty() { END_HEADERS } else { 0 };
        output.extend(header.iter().chain(payload));
    }
    Some((output, has_removed))
}

/// A position in a header block (RFC 7541). The methods return `None` if the block ends too early.
struct HeaderBlock<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> HeaderBlock<'a> {
    /// Appends the next field to `output`, and returns true, unless it is an invalid authority.
    fn copy_field(&mut self, removed: &mut u128, output: &mut Vec<u8>) -> Option<bool> {
        let first = *self.bytes.get(self.at)?;
        // The cases are those of sections 6.1, 6.2.1, 6.3, and 6.2.2 with 6.2.3.
        let (mask, is_literal) = match first {
            0x80.. => (0x7f, false),
            0x40..0x80 => (0x3f, true),
            0x20..0x40 => (0x1f, false),
            ..0x20 => (0x0f, true),
        };
        let (mut number, is_size_update) = (self.integer(mask)?, mask == 0x1f);
        if !is_size_update && let Some(position) = number.checked_sub(FIRST_DYNAMIC_INDEX) {
            let bit = 1_u128.checked_shl(position.try_into().ok()?)?;
            let newer = (*removed & (bit - 1)).count_ones() as usize;
            number = if *removed & bit == 0 { number - newer } else { AUTHORITY_INDEX };
        }
        let mut is_kept = is_size_update || number != AUTHORITY_INDEX;
        let start = self.at;
        if is_literal {
            let is_authority = match number {
                0 => decode_string(self.string()?)? == b":authority",
                index => index == AUTHORITY_INDEX,
            };
            let value = self.string()?;
            is_kept = !is_authority || Authority::try_from(decode_string(value)?).is_ok();
            if mask == 0x3f {
                *removed = *removed << 1 | u128::from(!is_kept);
            }
        }
        if is_kept {
            write_integer(output, first & !mask, mask, number);
            output.extend_from_slice(self.bytes.get(start..self.at)?);
        }
        Some(is_kept)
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

    /// Reads a string, with its length prefix.
    fn string(&mut self) -> Option<&'a [u8]> {
        let (start, length) = (self.at, self.integer(!HUFFMAN)?);
        self.at += length;
        self.bytes.get(start..self.at)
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

/// Writes an integer that begins in the bits `mask` of a byte with the other bits of `flags`.
fn write_integer(output: &mut Vec<u8>, flags: u8, mask: u8, value: usize) {
    let low_byte = |value: usize| value.to_le_bytes()[0];
    output.push(flags | low_byte(value.min(mask.into())));
    if let Some(mut rest) = value.checked_sub(mask.into()) {
        while rest >= 0x80 {
            output.push(0x80 | low_byte(rest));
            rest >>= 7;
        }
        output.push(low_byte(rest));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, join, sink};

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

    /// The requests that the library accepts.
    fn requests(input: &[u8]) -> Vec<http::request::Parts> {
        let (open, _other_end) = tokio::io::duplex(1);
        let handshake = h2::server::handshake(join(input.chain(open), sink()));
        let mut server = handshake.now_or_never().unwrap().unwrap();
        let requests = std::iter::from_fn(|| server.accept().now_or_never().flatten());
        requests.map(|it| it.unwrap().0.into_parts().0).collect()
    }

    /// Their authorities.
    fn accepted(input: &[u8]) -> Vec<String> {
        requests(input).iter().map(|it| it.uri.host().unwrap_or("none").to_owned()).collect()
    }

    /// A client's HPACK table, with the newest entry first.
    #[derive(Default)]
    struct Table(Vec<(&'static str, String)>);

    impl Table {
        /// Encodes a field with as much of the table as possible, and inserts it.
        fn encode(&mut self, name: &'static str, value: &str, block: &mut Vec<u8>) {
            if let Some(at) = self.0.iter().position(|it| (it.0, &*it.1) == (name, value)) {
                return write_integer(block, 0x80, 0x7f, FIRST_DYNAMIC_INDEX + at);
            }
            match self.0.iter().position(|it| it.0 == name && it.1 != "h") {
                Some(at) => write_integer(block, 0x40, 0x3f, FIRST_DYNAMIC_INDEX + at),
                None => block.extend([&[0x40], &*string(name, true)].concat()),
            }
            block.extend(string(value, false));
            self.0.insert(0, (name, value.to_owned()));
            while self.0.iter().map(|it| it.0.len() + it.1.len() + 32).sum::<usize>() > 4096 {
                self.0.pop();
            }
        }
    }

    #[test]
    fn the_empty_authority_of_the_static_table_is_accepted() {
        let input = [START, &request(1, b"\x81"), &request(3, b"\x81")].concat();
        assert_eq!(accepted(&filtered(&input, 64)), ["none", "none"]);
    }

    proptest! {
        #[test]
        fn the_library_accepts_any_authority(
            authority in "|#[ -~]{0,600}",
            name in prop::sample::select(vec![&b"\x41"[..], b"\x40\x0a:authority"]),
            is_huffman: bool,
            read_bytes in 1..2000_usize,
        ) {
            let literal = [name, &string(&authority, is_huffman)].concat();
            let (indexed, valid) = (request(3, b"\xbe"), request(5, b"\x01\x01h"));
            let input =
                [START, &request(1, &literal), &indexed, &valid, &request(7, &literal)].concat();
            prop_assert_eq!(accepted(&input), ["h"]);
            let expected = ["none", "none", "h", "none"];
            prop_assert_eq!(accepted(&filtered(&input, read_bytes)), expected);
        }

        #[test]
        fn other_fields_keep_their_values_while_the_table_evicts(
            calls in vec((0..3_usize, 0..60_usize), 1..100),
            frame_bytes in 50..400_usize,
        ) {
            let (mut table, mut input, mut tokens) = (Table::default(), START.to_vec(), Vec::new());
            let calls = [(0, 0)].iter().chain(&calls);
            for (stream, (authority, token)) in (1..=255).step_by(2).zip(calls) {
                let mut block = b"\x83\x86".to_vec();
                tokens.push("t".repeat(token * 4));
                table.encode(":authority", ["", "#", "h"][*authority], &mut block);
                table.encode(":path", "/call", &mut block);
                table.encode("token", tokens.last().unwrap(), &mut block);
                for (at, payload) in block.chunks(frame_bytes).enumerate() {
                    let [.., a, b, c] = payload.len().to_be_bytes();
                    let kind = if at == 0 { HEADERS } else { CONTINUATION };
                    let flags = END_HEADERS * u8::from((at + 1) * frame_bytes >= block.len());
                    input.extend([a, b, c, kind, flags, 0, 0, 0, stream].iter().chain(payload));
                }
            }
            let requests = requests(&filtered(&input, 100));
            prop_assert!(requests.iter().all(|it| it.uri.path() == "/call"));
            let received = Vec::from_iter(requests.iter().map(|it| &it.headers["token"]));
            prop_assert_eq!(received, Vec::from_iter(&tokens));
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
            let next = *b"\0\0\x06\x01\x04\0\0\0\x03\x83\x86\x84\x01\x01h";
            for field in [[b"\x41", &*field].concat(), field] {
                let input = [START, &request(1, &field), &next].concat();
                prop_assert!(filtered(&input, 64).ends_with(&next));
            }
        }
    }
}
