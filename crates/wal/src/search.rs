//! Searches the rest of a segment after its last valid batch.
//!
//! The search looks for intact batch headers, which can prove that earlier data was durable, and
//! for nonzero bytes, which show that something was written. Batch lengths cannot be trusted here,
//! so every aligned offset is tried. The time is linear in the segment size for any contents.

use crate::batch::{ALIGNMENT, BATCH_HEADER_BYTES, BatchHeader, Before};
use crate::checked_reader::CheckedReader;
use crate::error::Failure;
use crate::source::Source;

/// The result of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// The offset of an intact header with the synced flag, which proves all earlier data durable.
    pub(crate) proof: Option<u64>,
    /// The first intact header, with or without the synced flag, and its offset.
    pub(crate) beyond: Option<(u64, BatchHeader)>,
    /// The offset after the last nonzero word. If the search stopped early, more data may follow.
    pub(crate) dirty_end: u64,
    pub(crate) unreadable: Option<Failure>,
    /// The end of the last sector that could not be read.
    pub(crate) unreadable_end: Option<u64>,
}

const SEARCH_BLOCK_BYTES: u64 = 4096;
/// An unwritten block. Most searched blocks are unwritten, and one comparison skips them.
const BLANK: [u8; SEARCH_BLOCK_BYTES as usize] = [0; SEARCH_BLOCK_BYTES as usize];
const SECTOR_BYTES: u64 = 512;

/// Searches a segment from `from` on for intact batch headers and nonzero bytes, and stops at the
/// first proof. A header at `from` is skipped, because it cannot prove its own batch durable.
pub(crate) fn search(source: &Source, reader: &mut CheckedReader, from: u64) -> Found {
    search_until(source, reader, from, |found| found.proof.is_some())
}

/// Like [`search`], but stops at the first intact header, whether or not it is a proof.
#[cfg(feature = "extract")]
pub(crate) fn next_header(source: &Source, reader: &mut CheckedReader, from: u64) -> Found {
    search_until(source, reader, from, |found| found.beyond.is_some())
}

fn search_until(
    source: &Source,
    reader: &mut CheckedReader,
    from: u64,
    is_done: impl Fn(&Found) -> bool,
) -> Found {
    let mut found = Found::default();
    let mut block = from;
    while block < source.capacity && !is_done(&found) {
        let left = source.capacity.saturating_sub(block);
        let own = SEARCH_BLOCK_BYTES.min(left);
        // The overlap covers a header that begins in this block and ends in the next.
        let length = own.saturating_add(BATCH_HEADER_BYTES).min(left);
        match source.view(reader, block, length) {
            Ok(bytes) => search_block(source, bytes, block, own, from, &mut found),
            Err(_) => search_sectors(source, reader, block, own, from, &mut found),
        }
        block = block.saturating_add(own);
    }
    found
}

/// Searches a block that cannot be read as a whole, sector by sector.
fn search_sectors(
    source: &Source,
    reader: &mut CheckedReader,
    block: u64,
    own: u64,
    from: u64,
    found: &mut Found,
) {
    let end = block.saturating_add(own);
    let mut at = block;
    while at < end {
        let next = at.saturating_add(1).next_multiple_of(SECTOR_BYTES).min(end);
        let sector = next.saturating_sub(at);
        let left = source.capacity.saturating_sub(at);
        let overlapping = sector.saturating_add(BATCH_HEADER_BYTES).min(left);
        for length in [overlapping, sector] {
            match source.view(reader, at, length) {
                Ok(bytes) => {
                    search_block(source, bytes, at, sector, from, found);
                    break;
                }
                Err(failure) => {
                    found.unreadable = Some(failure);
                    if length == sector {
                        found.unreadable_end = Some(next);
                    }
                }
            }
        }
        at = next;
    }
}

fn search_block(source: &Source, bytes: &[u8], block: u64, own: u64, from: u64, found: &mut Found) {
    let step = ALIGNMENT as usize;
    let own = usize::try_from(own).unwrap_or(usize::MAX);
    let own = bytes.get(..own).unwrap_or(bytes);
    if BLANK.starts_with(own) {
        return;
    }
    let words = own.chunks(step).enumerate();
    for (number, word) in words.filter(|(_, word)| word.iter().any(|byte| *byte != 0)) {
        let at = number.saturating_mul(step);
        let offset = block.saturating_add(at as u64);
        found.dirty_end = offset.saturating_add(word.len() as u64);
        if offset == from || found.proof.is_some() {
            continue;
        }
        let candidate = bytes.get(at..).unwrap_or_default();
        let room = source.capacity.saturating_sub(offset);
        if let Some(header) = BatchHeader::decode(candidate, &source.seed, offset, room) {
            found.beyond.get_or_insert((offset, header));
            if header.before == Before::Synced {
                found.proof = Some(offset);
            }
        }
    }
}
