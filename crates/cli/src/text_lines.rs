//! Text input, line by line, as editors and shells of any system save it: UTF-8, UTF-16 or UTF-32,
//! with or without a byte-order mark, with LF, CRLF or CR. Memory holds one line and one read.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytes::{Buf, Bytes, BytesMut};

const READ_BYTES: usize = 64 << 10;
const HEAD_BYTES_MAX: usize = 512;
/// Stands for a unit that cannot be decoded. No UTF-8 has this byte, so its line is refused.
const UNDECODABLE: u8 = 0xff;

/// Whether the byte belongs to a byte-order mark or is Ctrl-Z. Concatenated files have a mark each,
/// and `copy` on Windows ends them with Ctrl-Z.
pub(crate) fn is_file_mark(byte: u8) -> bool {
    "\u{feff}\x1a".as_bytes().contains(&byte)
}

/// Reads a file of keys or certificates as text with LF. The error names the file.
pub(crate) fn read_small_file(path: &Path) -> Result<String, String> {
    const BYTES_MAX: usize = 4 << 20;
    let failed = |why: &dyn Display| format!("cannot read {}: {why}", path.display());
    let mut content = Vec::new();
    let read = File::open(path).and_then(|it| it.take(BYTES_MAX as u64).read_to_end(&mut content));
    if read.map_err(|error| failed(&error))? == BYTES_MAX {
        return Err(failed(&"it is too large to be a file of keys or certificates"));
    }
    let (mut lines, mut text) = (TextLines::new(content.as_slice(), 2 * BYTES_MAX), String::new());
    loop {
        match lines.next_line() {
            Ok(Some(line)) => text.extend([line.as_str(), "\n"]),
            Ok(None) => return Ok(text),
            // Keys are ASCII, so this can only be a comment, or a file of another kind.
            Err(TextError::Encoding(_)) => {}
            Err(error) => return Err(failed(&error)),
        }
    }
}

/// Why a line cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TextError {
    /// The input failed.
    #[error("cannot read the input: {0}")]
    Io(#[from] io::Error),
    /// The line is not in the encoding of this name. The next line can be read.
    #[error("the input is not valid {0}\nhint: save the file as UTF-8")]
    Encoding(&'static str),
    /// The line has more bytes than these.
    #[error("the line is longer than {0} bytes (line_bytes_max)")]
    TooLong(usize),
}

#[derive(Clone, Copy)]
struct Encoding {
    name: &'static str,
    unit_bytes: usize,
    is_little_endian: bool,
}

const UTF_8: Encoding = Encoding { name: "UTF-8", unit_bytes: 1, is_little_endian: true };
const WIDE: [Encoding; 4] = [
    Encoding { name: "UTF-32", unit_bytes: 4, is_little_endian: true },
    Encoding { name: "UTF-32", unit_bytes: 4, is_little_endian: false },
    Encoding { name: "UTF-16", unit_bytes: 2, is_little_endian: true },
    Encoding { name: "UTF-16", unit_bytes: 2, is_little_endian: false },
];

impl Encoding {
    /// By a byte-order mark, or by the zeros beside a first character that is ASCII.
    fn detect(head: &[u8]) -> Encoding {
        let fits = |wide: &Encoding| matches!(wide.unit(head, 0), Some(0xfeff | 1..0x80));
        WIDE.into_iter().find(fits).unwrap_or(UTF_8)
    }

    fn unit(self, bytes: &[u8], number: usize) -> Option<u32> {
        let mut unit = bytes.chunks_exact(self.unit_bytes).nth(number)?;
        let unit = match self.is_little_endian {
            true => unit.get_uint_le(self.unit_bytes),
            false => unit.get_uint(self.unit_bytes),
        };
        u32::try_from(unit).ok()
    }

    /// Moves `raw` to `text` as UTF-8, but for a last character that is not whole yet.
    fn decode(self, raw: &mut BytesMut, text: &mut BytesMut) {
        if self.unit_bytes == 1 {
            text.extend_from_slice(raw);
            return raw.clear();
        }
        while let Some(first) = self.unit(raw, 0) {
            let (code, units) = match (first, self.unit(raw, 1)) {
                (0xd800..0xdc00, None) => return,
                (0xd800..0xdc00, Some(low @ 0xdc00..0xe000)) => {
                    (0x1_0000 + ((first - 0xd800) << 10) + (low - 0xdc00), 2)
                }
                _ => (first, 1),
            };
            raw.advance(units * self.unit_bytes);
            match char::from_u32(code) {
                Some(it) => text.extend_from_slice(it.encode_utf8(&mut [0; 4]).as_bytes()),
                None => text.extend_from_slice(&[UNDECODABLE]),
            }
        }
    }
}

/// The lines of an input, without their ends and without byte-order marks.
pub(crate) struct TextLines<R> {
    input: R,
    line_bytes_max: usize,
    head: Vec<u8>,
    /// `None` until enough is read to know it.
    encoding: Option<Encoding>,
    /// Read and not decoded.
    raw: BytesMut,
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
            encoding: None,
            raw: BytesMut::new(),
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
        let invalid = |_| TextError::Encoding(self.encoding.unwrap_or(UTF_8).name);
        let line = std::str::from_utf8(&line).map_err(invalid)?;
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
        let read = buffer.get(..count).unwrap_or_default();
        self.has_ended = read.is_empty();
        self.head.extend(read.iter().take(HEAD_BYTES_MAX - self.head.len()));
        self.raw.extend_from_slice(read);
        // A short first line must not wait for the second one.
        let is_narrow = matches!(self.head[..], [1..0x80, 1..0x80, ..]);
        if is_narrow || self.head.len() >= size_of::<u32>() || self.has_ended {
            let encoding = self.encoding.get_or_insert_with(|| Encoding::detect(&self.head));
            encoding.decode(&mut self.raw, &mut self.text);
        }
        if self.has_ended && !self.raw.is_empty() {
            self.text.extend_from_slice(&[UNDECODABLE]);
        }
        Ok(())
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
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}für\r\n\r\n🗝\r日本\n\nend");
            let forms: [Vec<u8>; 5] = [
                text.clone().into_bytes(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            ];
            for bytes in forms {
                for at in 0..bytes.len() {
                    let read = lines(Read::chain(&bytes[..at], &bytes[at..])).unwrap();
                    assert_eq!(read, ["für", "", "🗝", "日本", "", "end"], "{at} of {bytes:?}");
                }
            }
        }
    }

    #[test]
    fn broken_characters_and_endless_lines_are_refused() {
        assert!(matches!(lines(&b"f\xfcr"[..]), Err(TextError::Encoding("UTF-8"))));
        for cut in [&b"a\0b\0c"[..], b"a\0\0\xd8", b"a\0\0\xd8b\0"] {
            assert!(matches!(lines(cut), Err(TextError::Encoding("UTF-16"))), "{cut:?}");
        }
        assert!(matches!(lines(io::repeat(b'x')), Err(TextError::TooLong(20))));
    }
}
