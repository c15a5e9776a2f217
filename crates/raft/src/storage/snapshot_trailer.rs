//! The trailer of the backups that release 3e2dbf6c sent through etcd's API:
//!
//! ```text
//! snapshot file | zeros up to a multiple of 512 bytes | SHA-256 of everything before it
//! ```

use std::io;

use sha2::{Digest, Sha256};
use wal::File;
use wal::disk::read_exact_at;

use super::snapshot_export::CorruptRange;
use super::snapshot_file::{SECTOR, declared_bytes, to_size};

const CHECKSUM_BYTES: u64 = 32;

/// The checksum is verified in reads of this size.
const READ_BYTES: u64 = 1 << 20;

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
