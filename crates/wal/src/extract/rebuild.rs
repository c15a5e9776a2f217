//! Reconstructs a corrupt batch header or link from the redundancy in the format.
//!
//! A reconstruction is used only if a stored CRC confirms it, and only if that CRC depends on the
//! log id and the location. A directory CRC alone is not enough: it also matches in a batch that
//! was copied from another place or another log.

use std::ops::Range;

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, Before, batch_bytes};
use crate::checked_reader::CheckedReader;
use crate::error::Damage;
use crate::extract::batches::{Batch, Predecessor, Shape};
use crate::inventory::encode_link;
use crate::record::{Fields, Row, Rows, put_u32, put_u64};
use crate::segment::SEGMENT_HEADER_BYTES;
use crate::source::Source;

/// More than the largest directory row, which is a seal.
const ROW_BYTES_MAX: u64 = 1024;

type HeaderBytes = [u8; BATCH_HEADER_BYTES as usize];

/// Reconstructs the damaged batches of one segment.
pub(super) struct Rebuilder<'a> {
    source: &'a Source,
    /// Bytes below this offset are not parsed as rows again, which keeps the time linear.
    parsed: u64,
}

impl<'a> Rebuilder<'a> {
    pub(super) fn new(source: &'a Source) -> Rebuilder<'a> {
        Rebuilder { source, parsed: 0 }
    }

    /// The batch that was written at `offset`, and the range of bytes that was reconstructed.
    pub(super) fn rebuild(
        &mut self,
        reader: &mut CheckedReader,
        offset: u64,
        damage: Damage,
        previous: Option<Predecessor>,
    ) -> Option<(Batch, Range<u64>)> {
        if let Some(batch) = previous.and_then(|previous| self.link(reader, previous)) {
            let bytes = offset..batch.end();
            return Some((batch, bytes));
        }
        if damage != Damage::BatchHeader || offset < self.parsed {
            return None;
        }
        let batch = self.header(reader, offset, previous)?;
        Some((batch, offset..offset.saturating_add(BATCH_HEADER_BYTES)))
    }

    /// Encodes the link that follows a seal. A reset in its place does not match the CRC.
    fn link(&self, reader: &mut CheckedReader, previous: Predecessor) -> Option<Batch> {
        let (link, offset) = (previous.link?, SEGMENT_HEADER_BYTES);
        let stored_crc =
            probe(self.source, reader, offset).and_then(|bytes| Fields::new(&bytes).u32());
        [Before::Synced, Before::Unsynced].into_iter().find_map(|before| {
            let mut bytes = Vec::new();
            let crc = encode_link(&self.source.seed, link, previous.crc, before, &mut bytes);
            let header = self.decode(&bytes, offset)?;
            let mut directory = Vec::new();
            Row::Link(link).encode(&mut directory);
            let batch = Batch { offset, header, directory };
            (stored_crc == Some(crc) || self.crc_before(reader, batch.end()) == Some(crc))
                .then_some(batch)
        })
    }

    /// Computes a header from the directory after it. The size of the directory is unknown, so
    /// each row is tried as the last one.
    fn header(
        &mut self,
        reader: &mut CheckedReader,
        offset: u64,
        previous: Option<Predecessor>,
    ) -> Option<Batch> {
        let source = self.source;
        let stored = source.view(reader, offset, BATCH_HEADER_BYTES).ok()?.try_into().ok()?;
        let mut shape = Shape::new(previous.and_then(|previous| previous.next_index));
        let (mut directory, mut hasher) = (Vec::new(), crc32fast::Hasher::new());
        loop {
            let parsed = directory.len();
            let at = offset.saturating_add(BATCH_HEADER_BYTES).saturating_add(parsed as u64);
            self.parsed = at;
            let window = ROW_BYTES_MAX.min(source.capacity.saturating_sub(at));
            let row = Rows::new(source.view(reader, at, window).ok()?).next()?.ok()?;
            row.encode(&mut directory);
            hasher.update(directory.get(parsed..)?);
            shape.add(&row);
            let total_bytes = batch_bytes(directory.len() as u64, shape.payload_bytes);
            if offset.saturating_add(total_bytes) > source.capacity {
                return None;
            }
            let Some(first_index) = shape.first_index else {
                // A metadata row can precede the truncate row that determines the index.
                if matches!(row, Row::Metadata(_)) { continue } else { return None }
            };
            let candidate = BatchHeader {
                crc: 0,
                directory_crc: hasher.clone().finalize(),
                previous_crc: 0,
                directory_bytes: u32::try_from(directory.len()).ok()?,
                total_bytes: u32::try_from(total_bytes).ok()?,
                before: Before::Unsynced,
                first_index,
            };
            let previous_crc = previous.map(|previous| previous.crc);
            if let Some(header) = self.confirm(reader, candidate, offset, &stored, previous_crc) {
                return Some(Batch { offset, header, directory });
            }
        }
    }

    /// Completes the CRC fields and the flag of a header, if the stored bytes confirm the result.
    fn confirm(
        &self,
        reader: &mut CheckedReader,
        candidate: BatchHeader,
        offset: u64,
        stored: &HeaderBytes,
        known_previous_crc: Option<u32>,
    ) -> Option<BatchHeader> {
        let mut fields = Fields::new(stored);
        let (stored_crc, stored_directory_crc) = (fields.u32()?, fields.u32()?);
        let previous_crc = known_previous_crc.or(fields.u32())?;
        let repeated_crc =
            self.crc_before(reader, offset.saturating_add(candidate.total_bytes.into()));
        for before in [Before::Synced, Before::Unsynced] {
            let header = BatchHeader { previous_crc, before, ..candidate };
            let covered = covered_bytes(&header);
            let crc = self.source.seed.checksum(offset, &covered);
            // Only the CRC field is corrupt, and the previous CRC ties the rest to this location.
            let is_chained = known_previous_crc.is_some_and(|crc| crc != 0)
                && stored.ends_with(&covered)
                && repeated_crc.is_none();
            if crc == stored_crc || Some(crc) == repeated_crc || is_chained {
                return Some(BatchHeader { crc, ..header });
            }
        }
        // The predecessor is gone, so a corrupt previous CRC cannot be computed.
        let is_vouched_for = known_previous_crc.is_none()
            && repeated_crc == Some(stored_crc)
            && stored_directory_crc == candidate.directory_crc;
        is_vouched_for.then_some(BatchHeader { crc: stored_crc, ..candidate })
    }

    /// The CRC that an intact header at `offset` stores for the batch before it.
    fn crc_before(&self, reader: &mut CheckedReader, offset: u64) -> Option<u32> {
        Some(self.decode(&probe(self.source, reader, offset)?, offset)?.previous_crc)
    }

    fn decode(&self, bytes: &[u8], offset: u64) -> Option<BatchHeader> {
        let room = self.source.capacity.saturating_sub(offset);
        BatchHeader::decode(bytes, &self.source.seed, offset, room)
    }
}

/// Reads a header without read-ahead, so that a wrong guess costs 32 bytes.
fn probe(source: &Source, reader: &mut CheckedReader, offset: u64) -> Option<HeaderBytes> {
    let mut bytes = HeaderBytes::default();
    reader.read_unbuffered(&*source.file, &mut bytes, offset).ok().map(|()| bytes)
}

/// The bytes of a header that its CRC covers.
fn covered_bytes(header: &BatchHeader) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(BATCH_HEADER_BYTES as usize);
    put_u32(&mut bytes, header.directory_crc);
    put_u32(&mut bytes, header.previous_crc);
    put_u32(&mut bytes, header.directory_bytes);
    put_u32(&mut bytes, header.total_bytes);
    put_u32(&mut bytes, u32::from(header.before == Before::Synced));
    put_u64(&mut bytes, header.first_index);
    bytes
}
