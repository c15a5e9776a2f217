//! A snapshot file for a client that cannot seek, followed by the trailer that etcd's clients
//! expect of a backup:
//!
//! ```text
//! snapshot file | zeros up to a multiple of 512 bytes | SHA-256 of everything before it
//! ```
//!
//! The header comes first and contains the size and the hash of the state, so the state is encoded
//! twice: once to measure it, and once to send it.

use std::io::{self, Write};

use sha2::{Digest, Sha256};
use wal::File;
use wal::disk::read_exact_at;

use super::snapshot_export::CorruptRange;
use super::snapshot_file::{
    SECTOR, SnapshotHeader, StateHasher, block_checksum, declared_bytes, to_size,
};
use super::snapshot_store::SnapshotOptions;
use crate::node::{SnapshotId, SnapshotPoint};

const CHECKSUM_BYTES: u64 = 32;

/// The checksum is verified in reads of this size.
const READ_BYTES: u64 = 1 << 20;

/// A snapshot whose state has been measured.
#[derive(Debug)]
pub struct SnapshotStream {
    header: SnapshotHeader,
}

impl SnapshotStream {
    /// Measures the state that `write_state` writes, for as long as `is_wanted` returns true.
    ///
    /// # Errors
    /// Those of `write_state`, or the result is no longer wanted.
    pub fn measure(
        SnapshotPoint { position, configuration }: SnapshotPoint,
        state_version: u16,
        write_state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
        is_wanted: impl Fn() -> bool,
    ) -> io::Result<SnapshotStream> {
        let (mut hasher, mut state_bytes) = (StateHasher::new(position, &configuration), 0);
        write_state(&mut Sink(|bytes: &[u8]| {
            hasher.update(bytes);
            state_bytes += bytes.len() as u64;
            if is_wanted() { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        }))?;
        let id = SnapshotId { position, bytes: 0, hash: hasher.finish() };
        let block_bytes = SnapshotOptions::default().block_bytes;
        let mut header =
            SnapshotHeader { id, configuration, state_bytes, block_bytes, state_version };
        header.id.bytes = header.file_bytes().ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(SnapshotStream { header })
    }

    /// The length of the stream, with its trailer.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        with_trailer(self.header.id.bytes).unwrap_or(u64::MAX)
    }

    /// Writes the stream. `write_state` must write the state that was measured.
    ///
    /// # Errors
    /// Those of `write_state` and `out`.
    pub fn write(
        &self,
        write_state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut checksum = Sha256::new();
        let mut emit = |parts: &[&[u8]]| {
            parts.iter().try_for_each(|part| {
                checksum.update(part);
                out.write_all(part)
            })
        };
        let (header, configuration) = self.header.encode();
        emit(&[&header, &configuration])?;

        let content_bytes = to_size(self.header.content_bytes());
        let (mut content, mut blocks) = (Vec::with_capacity(content_bytes), 0);
        let mut end_block = |content: &mut Vec<u8>| {
            emit(&[&block_checksum(blocks, content).to_le_bytes(), content])?;
            blocks += 1;
            content.clear();
            io::Result::Ok(())
        };
        write_state(&mut Sink(|mut bytes: &[u8]| {
            while let Some((head, rest)) = bytes.split_at_checked(content_bytes - content.len()) {
                content.extend_from_slice(head);
                end_block(&mut content)?;
                bytes = rest;
            }
            content.extend_from_slice(bytes);
            Ok(())
        }))?;
        if !content.is_empty() {
            end_block(&mut content)?;
        }

        let padding = vec![0; to_size(self.bytes() - CHECKSUM_BYTES - self.header.id.bytes)];
        emit(&[&configuration, &header, &padding])?;
        out.write_all(&checksum.finalize())
    }
}

/// Passes everything that is written to a function.
struct Sink<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.0)(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn with_trailer(snapshot_bytes: u64) -> Option<u64> {
    snapshot_bytes.checked_next_multiple_of(SECTOR)?.checked_add(CHECKSUM_BYTES)
}

/// The size of the snapshot at the start of a file of `file_bytes`, if a trailer follows it.
pub(super) fn bytes_before_trailer(file: &dyn File, file_bytes: u64) -> Option<u64> {
    let padded = file_bytes.checked_sub(CHECKSUM_BYTES).filter(|bytes| bytes % SECTOR == 0)?;
    let declared_at = |offset| {
        let mut header = [0; 512];
        read_exact_at(file, &mut header, offset).ok().and_then(|()| declared_bytes(&header))
    };
    if let Some(bytes) = declared_at(0) {
        return (with_trailer(bytes) == Some(file_bytes)).then_some(bytes);
    }
    // The first header is corrupt. The second one ends where the padding starts.
    let mut ends = padded.checked_sub(SECTOR - 1)?..=padded;
    ends.find(|end| end.checked_sub(SECTOR).and_then(declared_at) == Some(*end))
}

/// Verifies the checksum at the end of a file that has a trailer. The error covers the trailer.
pub(super) fn check_trailer(file: &dyn File, snapshot_bytes: u64) -> Result<(), CorruptRange> {
    let padded = snapshot_bytes.next_multiple_of(SECTOR);
    let what = match has_valid_checksum(file, padded) {
        Ok(true) => return Ok(()),
        Ok(false) => "the SHA-256 checksum at the end of the file does not match".to_string(),
        Err(error) => error.to_string(),
    };
    let bytes = padded + CHECKSUM_BYTES - snapshot_bytes;
    Err(CorruptRange { offset: snapshot_bytes, bytes, what })
}

fn has_valid_checksum(file: &dyn File, covered_bytes: u64) -> io::Result<bool> {
    let (mut checksum, mut buffer) = (Sha256::new(), Vec::new());
    for offset in (0..covered_bytes).step_by(to_size(READ_BYTES)) {
        buffer.resize(to_size(READ_BYTES.min(covered_bytes - offset)), 0);
        read_exact_at(file, &mut buffer, offset)?;
        checksum.update(&buffer);
    }
    buffer.resize(to_size(CHECKSUM_BYTES), 0);
    read_exact_at(file, &mut buffer, covered_bytes)?;
    Ok(checksum.finalize().as_slice() == buffer)
}
