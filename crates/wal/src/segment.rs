//! Segment files: their names, their header and their allocation.
//!
//! A segment is fully allocated, and both its contents and its name are durable, before the log
//! uses it. Its unused part reads as zeros. An append therefore does not change the file size, and
//! does not need free space unless the file system is copy-on-write.
//!
//! Segment files are never reused, so only zeros follow the last batch. Recovery relies on this to
//! distinguish a torn batch from one that was corrupted later.

use std::io;

use crate::disk::{Disk, File, uninterrupted, write_all_at};
use crate::options::LogId;
use crate::record::{Fields, put_u32, put_u64};

/// The size of the segment header, and therefore the offset of the first batch.
pub(crate) const SEGMENT_HEADER_BYTES: u64 = 64;

/// The only format version that this crate reads and writes.
pub(crate) const FORMAT_VERSION: u32 = 1;

const MAGIC: [u8; 8] = *b"\x89WALSEG\n";
const SUFFIX: &str = ".wal";
const TEMPORARY_SUFFIX: &str = ".wal.tmp";

/// Zeros are written and synced in chunks of this size, so that a commit to the active segment
/// never waits for the device to flush a whole new segment.
const FILL_BYTES: u64 = 2 * 1024 * 1024;
/// Linux sizes the folios of the page cache by the write that creates them. A small append to a
/// large folio takes longer to sync.
static ZEROS: [u8; 8 * 1024] = [0; 8 * 1024];

/// The file name of a segment.
pub fn segment_name(sequence: u64) -> String {
    format!("{sequence:016x}{SUFFIX}")
}

/// Parses the sequence number from a file name. Only the exact form of [`segment_name`] is
/// accepted.
pub(crate) fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let sequence = u64::from_str_radix(digits, 16).ok()?;
    (segment_name(sequence) == name).then_some(sequence)
}

/// The name of a segment while it is being created. `attempt` distinguishes concurrent attempts to
/// create the same segment.
pub(crate) fn temporary_name(sequence: u64, attempt: u64) -> String {
    format!("{sequence:016x}-{attempt}{TEMPORARY_SUFFIX}")
}

/// Whether `name` is the temporary name of a segment.
pub(crate) fn is_temporary_name(name: &str) -> bool {
    name.ends_with(TEMPORARY_SUFFIX)
}

/// The header at the start of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) log_id: LogId,
    pub(crate) sequence: u64,
    pub(crate) capacity: u64,
}

/// The result of decoding a segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderReading {
    Whole(SegmentHeader),
    /// The header is intact, but its version or features are unknown to this implementation.
    Unsupported {
        version: u32,
        features: u32,
    },
    Rotten,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        bytes.extend_from_slice(&MAGIC);
        put_u32(&mut bytes, FORMAT_VERSION);
        // No feature bits are defined. A reader must reject a segment with an unknown bit.
        put_u32(&mut bytes, 0);
        bytes.extend_from_slice(&self.log_id.0.to_le_bytes());
        put_u64(&mut bytes, self.sequence);
        put_u64(&mut bytes, self.capacity);
        bytes.extend_from_slice(&[0; 12]);
        let crc = crc32fast::hash(&bytes);
        put_u32(&mut bytes, crc);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> HeaderReading {
        Self::decode_fields(bytes).unwrap_or(HeaderReading::Rotten)
    }

    fn decode_fields(bytes: &[u8]) -> Option<HeaderReading> {
        let covered = bytes.get(..60)?;
        let mut fields = Fields::new(bytes);
        let magic: [u8; 8] = fields.array()?;
        let version = fields.u32()?;
        let features = fields.u32()?;
        let log_id = LogId(u128::from_le_bytes(fields.array()?));
        let sequence = fields.u64()?;
        let capacity = fields.u64()?;
        let reserved: [u8; 12] = fields.array()?;
        let crc = fields.u32()?;
        if magic != MAGIC || crc != crc32fast::hash(covered) {
            return None;
        }
        if version != FORMAT_VERSION || features != 0 || reserved != [0; 12] {
            return Some(HeaderReading::Unsupported { version, features });
        }
        Some(HeaderReading::Whole(SegmentHeader { log_id, sequence, capacity }))
    }
}

/// The seed of the batch header checksums in one segment.
///
/// A checksum covers the log ID, the sequence number and the offset of the header. A header that is
/// stale, was written to the wrong place or is embedded in a payload therefore fails verification.
#[derive(Clone, Debug)]
pub(crate) struct Seed {
    hasher: crc32fast::Hasher,
}

impl Seed {
    pub(crate) fn new(log_id: LogId, sequence: u64) -> Seed {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&log_id.0.to_le_bytes());
        hasher.update(&sequence.to_le_bytes());
        Seed { hasher }
    }

    pub(crate) fn checksum(&self, offset: u64, bytes: &[u8]) -> u32 {
        let mut hasher = self.hasher.clone();
        hasher.update(&offset.to_le_bytes());
        hasher.update(bytes);
        hasher.finalize()
    }
}

/// Creates a fully allocated segment under a temporary name, syncs it, and returns the file.
///
/// `first` contains the encoded batches to write after the header, if any.
pub(crate) fn write_segment(
    disk: &dyn Disk,
    temporary: &str,
    header: &SegmentHeader,
    first: &[u8],
) -> io::Result<Box<dyn File>> {
    let file = disk.create(temporary)?;
    let can_preallocate = file.can_preallocate();
    let mut head = header.encode();
    head.extend_from_slice(first);
    write_all_at(&*file, &head, 0)?;
    let allocate = || uninterrupted(|| file.allocate(header.capacity));
    match can_preallocate.then(allocate) {
        Some(Ok(())) => {}
        Some(Err(error)) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
        _ => fill(&*file, head.len() as u64, header.capacity)?,
    }
    uninterrupted(|| file.sync_all())?;
    Ok(file)
}

/// Allocates `from..to` by writing zeros, for file systems without reliable preallocation.
fn fill(file: &dyn File, from: u64, to: u64) -> io::Result<()> {
    let mut offset = from;
    while offset < to {
        let end = offset.saturating_add(FILL_BYTES).min(to);
        write_zeros(file, offset, end)?;
        uninterrupted(|| file.sync_data())?;
        offset = end;
    }
    Ok(())
}

/// Writes zeros over `from..to`.
pub(crate) fn write_zeros(file: &dyn File, from: u64, to: u64) -> io::Result<()> {
    let mut offset = from;
    while offset < to {
        // The writes are aligned, because the kernel may have to read a page before a partial
        // write.
        let aligned = offset.saturating_add(1).next_multiple_of(ZEROS.len() as u64);
        let piece = usize::try_from(aligned.min(to) - offset).unwrap_or(ZEROS.len());
        write_all_at(file, ZEROS.get(..piece).unwrap_or(&ZEROS), offset)?;
        offset = offset.saturating_add(piece as u64);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_its_sequence_and_nothing_else_does() {
        assert_eq!(segment_name(0x1f), "000000000000001f.wal");
        assert_eq!(parse_segment_name("000000000000001f.wal"), Some(0x1f));
        for foreign in ["1f.wal", "000000000000001F.wal", "000000000000001f.wal.tmp", "LOCK", ""] {
            assert_eq!(parse_segment_name(foreign), None, "{foreign}");
        }
        assert!(is_temporary_name(&temporary_name(7, 1)));
    }

    #[test]
    fn a_header_with_any_bit_changed_is_rotten() {
        let header = SegmentHeader { log_id: LogId(7), sequence: 3, capacity: 4096 };
        let bytes = header.encode();
        assert_eq!(bytes.len() as u64, SEGMENT_HEADER_BYTES);
        assert_eq!(SegmentHeader::decode(&bytes), HeaderReading::Whole(header));
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&changed), HeaderReading::Rotten, "bit {bit}");
        }
    }

    #[test]
    fn a_header_of_a_later_version_is_told_from_rot() {
        let header = SegmentHeader { log_id: LogId(7), sequence: 3, capacity: 4096 };
        let mut bytes = header.encode();
        bytes[8] = 2;
        let crc = crc32fast::hash(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        let reading = SegmentHeader::decode(&bytes);
        assert_eq!(reading, HeaderReading::Unsupported { version: 2, features: 0 });
    }
}
