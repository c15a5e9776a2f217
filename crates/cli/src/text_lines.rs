//! Text input, line by line: UTF-8, or UTF-16 with a byte order mark, with LF, CRLF or CR. Memory
//! holds one line and one read.

use std::io::{self, Read};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use encoding_rs::{Decoder, DecoderResult, UTF_8};
use kvstore::config::ENCODING_REMEDY;

const READ_BYTES: usize = 64 << 10;
const HEAD_BYTES_MAX: usize = 512;
/// Replaces input that cannot be decoded. It is invalid in UTF-8, so its line is refused.
const UNDECODABLE: u8 = 0xff;

/// Whether the byte belongs to a byte-order mark or is Ctrl-Z. Concatenated files have a mark each,
/// and `copy` on Windows ends them with Ctrl-Z.
pub(crate) fn is_file_mark(byte: u8) -> bool {
    "\u{feff}\x1a".as_bytes().contains(&byte)
}

/// Why a line cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TextError {
    /// The input failed.
    #[error("cannot read the input: {0}")]
    Io(#[from] io::Error),
    /// The line is not in the encoding of this name. The next line can be read.
    #[error("the input is not valid {0} text\nhint: {ENCODING_REMEDY}")]
    Encoding(&'static str),
    /// The line has more bytes than these.
    #[error("the line is longer than {0} bytes (line_bytes_max)")]
    TooLong(usize),
}

/// The lines of an input, without their ends and without byte-order marks.
pub(crate) struct TextLines<R> {
    input: R,
    line_bytes_max: usize,
    head: Vec<u8>,
    decoder: Decoder,
    /// Decoded and not returned.
    text: BytesMut,
    /// So many bytes of `text` are known to hold no line end.
    searched: usize,
    /// The last line ended with CR, so an LF that follows belongs to it.
    is_after_cr: bool,
    has_ended: bool,
    /// Whether a CR without LF ends a line.
    splits_at_cr: bool,
}

impl<R: Read> TextLines<R> {
    /// Reads nothing yet.
    pub(crate) fn new(input: R, line_bytes_max: usize) -> Self {
        Self {
            input,
            line_bytes_max,
            head: Vec::new(),
            decoder: UTF_8.new_decoder(),
            text: BytesMut::new(),
            searched: 0,
            is_after_cr: false,
            has_ended: false,
            splits_at_cr: true,
        }
    }

    /// Ends lines only at LF, and leaves every CR in its line.
    pub(crate) fn keeping_cr(self) -> Self {
        Self { splits_at_cr: false, ..self }
    }

    /// The first bytes as they were read, to recognize another format by.
    pub(crate) fn head(&self) -> &[u8] {
        &self.head
    }

    /// Whether a whole line is in memory, so that `next_line` does not wait for the input.
    fn has_buffered_line(&mut self) -> bool {
        if self.is_after_cr && !self.text.is_empty() {
            self.is_after_cr = false;
            self.text.advance(usize::from(self.text.starts_with(b"\n")));
        }
        let rest = self.text.get(self.searched..).unwrap_or_default();
        let end =
            rest.iter().position(|byte| *byte == b'\n' || (*byte == b'\r' && self.splits_at_cr));
        self.searched += end.unwrap_or(rest.len());
        end.is_some()
    }

    /// The next line; `None` behind the last one, which needs no line end.
    pub(crate) fn next_line(&mut self) -> Result<Option<String>, TextError> {
        while !self.has_buffered_line() && !self.has_ended && self.searched <= self.line_bytes_max {
            self.fill()?;
        }
        if self.searched > self.line_bytes_max {
            return Err(TextError::TooLong(self.line_bytes_max));
        }
        if self.text.is_empty() {
            return Ok(None);
        }
        let line = self.text.split_to(std::mem::take(&mut self.searched));
        self.is_after_cr = self.text.try_get_u8() == Ok(b'\r');
        // Text has no NUL. UTF-16 without a byte order mark would otherwise pass for UTF-8.
        let line = str::from_utf8(&line).ok().filter(|line| !line.contains('\0'));
        let line = line.ok_or(TextError::Encoding(self.decoder.encoding().name()))?;
        // Concatenated files have a mark each, and `copy` on Windows ends them with Ctrl-Z.
        Ok(Some(line.trim_start_matches('\u{feff}').trim_end_matches('\x1a').to_owned()))
    }

    /// Reads until `recognize` returns a result for the start of the text, and consumes nothing.
    /// `None` if the input ends first, or if a whole read was not enough.
    pub(crate) fn peek<T>(&mut self, recognize: fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        loop {
            let found = recognize(&self.text);
            if found.is_some() || self.has_ended || self.text.len() > READ_BYTES {
                return Ok(found);
            }
            self.fill()?;
        }
    }

    /// The next piece of the text, regardless of lines. It is empty at the end. The caller
    /// validates the UTF-8, because a piece may end inside a character.
    pub(crate) fn next_chunk(&mut self) -> io::Result<Bytes> {
        while self.text.is_empty() && !self.has_ended {
            self.fill()?;
        }
        self.searched = 0;
        Ok(self.text.split().freeze())
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut buffer = [0; READ_BYTES];
        let count = wal::disk::uninterrupted(|| self.input.read(&mut buffer))?;
        let mut rest = buffer.get(..count).unwrap_or_default();
        self.has_ended = rest.is_empty();
        self.head.extend(rest.iter().take(HEAD_BYTES_MAX - self.head.len()));
        let mut decoded = [0; READ_BYTES];
        loop {
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(rest, &mut decoded, self.has_ended);
            self.text.extend_from_slice(decoded.get(..written).unwrap_or_default());
            rest.advance(read);
            match result {
                DecoderResult::InputEmpty => return Ok(()),
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => self.text.put_u8(UNDECODABLE),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(input: impl Read) -> Result<Vec<String>, TextError> {
        let mut lines = TextLines::new(input, 20);
        std::iter::from_fn(|| lines.next_line().transpose()).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_lines_wherever_a_read_ends() {
        let text = "für\r\n\r\n🗝\r日本\n\n\u{fffd}";
        let marked = format!("\u{feff}{text}");
        let utf_16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
        let forms: [Vec<u8>; 4] = [
            text.into(),
            marked.clone().into(),
            utf_16(u16::to_le_bytes),
            utf_16(u16::to_be_bytes),
        ];
        for bytes in forms {
            for at in 0..bytes.len() {
                let read = lines(Read::chain(&bytes[..at], &bytes[at..])).unwrap();
                assert_eq!(read, ["für", "", "🗝", "日本", "", "\u{fffd}"], "{at} of {bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_broken_characters_and_endless_lines_are_refused() {
        for bytes in [&b"f\xfcr"[..], b"f\xc3", b"\xef\xbb", b"a\0b\0", b"\0a\0b"] {
            assert!(matches!(lines(bytes), Err(TextError::Encoding("UTF-8"))), "{bytes:?}");
        }
        for bytes in [&b"a\0b\0c"[..], b"a\0\0\xd8", b"a\0\0\xd8b\0", b"\0\0a\0\0\0"] {
            let read = lines(Read::chain(&b"\xff\xfe"[..], bytes));
            assert!(matches!(read, Err(TextError::Encoding("UTF-16LE"))), "{bytes:?}");
        }
        assert!(matches!(lines(io::repeat(b'x')), Err(TextError::TooLong(20))));
    }

    #[test]
    fn the_line_after_an_invalid_one_can_be_read() {
        let mut lines = TextLines::new(&b"f\xc3\nnext"[..], 20);
        assert!(matches!(lines.next_line(), Err(TextError::Encoding(_))));
        assert_eq!(lines.next_line().unwrap().as_deref(), Some("next"));
    }
}
