//! The bytes that the JSON parser reads: UTF-8 in any case, and a limited number for each entry.

use std::cell::Cell;
use std::io::{self, Read};

use bytes::{Buf, Bytes};

use crate::commands::import::record::RECORD_BYTES_MAX;
use crate::text_lines::{TextLines, is_file_mark};

/// The parser owns the [`Input`], so its visitors report their progress through this.
#[derive(Default)]
pub(super) struct Progress {
    /// The bytes read since the end of the last entry or document.
    pending_bytes: Cell<usize>,
    is_between_documents: Cell<bool>,
}

impl Progress {
    pub(super) fn expect_document(&self) {
        self.pending_bytes.set(0);
        self.is_between_documents.set(true);
    }

    pub(super) fn end_entry(&self) {
        self.pending_bytes.set(0);
    }

    pub(super) fn is_too_long(&self) -> bool {
        self.pending_bytes.get() > RECORD_BYTES_MAX
    }
}

/// Returns one byte for each read, which is how `serde_json` consumes a stream.
pub(super) struct Input<'a, R> {
    text: TextLines<R>,
    chunk: Bytes,
    progress: &'a Progress,
}

impl<'a, R: Read> Input<'a, R> {
    pub(super) fn new(text: TextLines<R>, progress: &'a Progress) -> Self {
        Input { text, chunk: Bytes::new(), progress }
    }

    fn next_byte(&mut self) -> io::Result<Option<u8>> {
        self.progress.pending_bytes.update(|bytes| bytes + 1);
        if self.progress.is_too_long() {
            let what = format!("the entry is longer than {RECORD_BYTES_MAX} bytes");
            return Err(io::Error::other(what));
        }
        if self.chunk.is_empty() {
            self.chunk = self.text.next_chunk()?;
        }
        Ok(self.chunk.try_get_u8().ok())
    }
}

impl<R: Read> Read for Input<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(out) = buffer.first_mut() else { return Ok(0) };
        while let Some(byte) = self.next_byte()? {
            if self.progress.is_between_documents.get() {
                if is_file_mark(byte) {
                    continue;
                }
                self.progress.is_between_documents.set(byte.is_ascii_whitespace());
            }
            *out = byte;
            return Ok(1);
        }
        Ok(0)
    }
}
