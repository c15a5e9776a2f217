//! Records the log segments that a running server could not read, so that the next start verifies
//! them.
//!
//! A start skips the full segments that a snapshot covers. An unreadable sector in one of them
//! stops the server as soon as it needs an entry there, and would do so after every restart. The
//! segment is therefore recorded before the process exits. The next start reads it in full and
//! finds the corrupt entries, which the server then requests from its peers.
//!
//! ```text
//! suspect, little endian:
//!   0  magic "KVCTLSUS"   8  version u16   10  count u16   12  zero u32
//!  16  count times the number of a segment, u64            crc32 of all bytes before it
//! ```
//!
//! If the file is invalid or unreadable, the next start verifies every segment. The file never
//! prevents a start.

use std::io;

use wal::Disk;

use super::atomic_file::replace_file;

const NAME: &str = "suspect";
const MAGIC: &[u8; 8] = b"KVCTLSUS";
const VERSION: u16 = 1;
const HEADER_BYTES: usize = 16;

/// The maximum number of listed segments. With more, all segments are verified.
const SEGMENTS_MAX: usize = 64;

/// The segments that the next start reads in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UnreadableSegments {
    /// These segments, in ascending order; usually none.
    Segments(Vec<u64>),
    /// All segments, because the affected ones are unknown or too many.
    All,
}

impl UnreadableSegments {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, UnreadableSegments::Segments(segments) if segments.is_empty())
    }

    fn with(self, segment: u64) -> Self {
        let UnreadableSegments::Segments(mut segments) = self else {
            return UnreadableSegments::All;
        };
        if let Err(place) = segments.binary_search(&segment) {
            segments.insert(place, segment);
        }
        if segments.len() > SEGMENTS_MAX {
            UnreadableSegments::All
        } else {
            UnreadableSegments::Segments(segments)
        }
    }

    fn encode(&self) -> Vec<u8> {
        let (count, segments) = match self {
            UnreadableSegments::Segments(segments) => {
                (u16::try_from(segments.len()).unwrap_or(u16::MAX), segments.as_slice())
            }
            UnreadableSegments::All => (u16::MAX, [].as_slice()),
        };
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&count.to_le_bytes());
        bytes.extend_from_slice(&0_u32.to_le_bytes());
        segments.iter().for_each(|segment| bytes.extend_from_slice(&segment.to_le_bytes()));
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes a list of segments. Returns `None` for invalid bytes and for the encoding of `All`.
    fn decode(bytes: &[u8]) -> Option<Vec<u64>> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        let (header, segments) = body.split_at_checked(HEADER_BYTES)?;
        let version = u16::from_le_bytes(header.get(8..10)?.try_into().ok()?);
        let count = u16::from_le_bytes(header.get(10..12)?.try_into().ok()?);
        let is_whole = crc32fast::hash(body) == u32::from_le_bytes(*checksum)
            && header.starts_with(MAGIC)
            && version == VERSION
            && segments.len() == usize::from(count) * 8;
        let numbers = segments.as_chunks().0.iter().copied();
        is_whole.then(|| numbers.map(u64::from_le_bytes).collect())
    }
}

/// Reads the unreadable segments that are recorded in a data directory.
///
/// # Errors
/// The directory cannot be listed.
pub(super) fn unreadable_segments(disk: &dyn Disk) -> io::Result<UnreadableSegments> {
    if !disk.list()?.iter().any(|name| name == NAME) {
        return Ok(UnreadableSegments::Segments(Vec::new()));
    }
    let read = || -> io::Result<Vec<u8>> {
        let file = disk.open(NAME)?;
        let length = file.len()?.min((HEADER_BYTES + SEGMENTS_MAX * 8 + 5) as u64);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        wal::disk::read_exact_at(file.as_ref(), &mut bytes, 0)?;
        Ok(bytes)
    };
    let segments = read().ok().and_then(|bytes| UnreadableSegments::decode(&bytes));
    Ok(segments.map_or(UnreadableSegments::All, UnreadableSegments::Segments))
}

/// Durably adds a segment to the record.
///
/// # Errors
/// The disk failed.
pub(super) fn record_unreadable_segment(disk: &dyn Disk, segment: u64) -> io::Result<()> {
    let known = unreadable_segments(disk)?;
    let noted = known.clone().with(segment);
    if noted == known {
        return Ok(());
    }
    replace_file(disk, NAME, |file| wal::disk::write_all_at(file, &noted.encode(), 0)).map(drop)
}

/// Durably removes the record.
///
/// # Errors
/// The disk failed.
pub(super) fn clear_unreadable_segments(disk: &dyn Disk) -> io::Result<()> {
    if disk.list()?.iter().any(|name| name == NAME) {
        disk.remove(NAME)?;
        disk.sync()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::sim_disk::SimDisk;

    #[test]
    fn a_note_has_these_very_bytes_and_survives_a_power_cut() {
        let medium = SimDisk::new();
        for segment in [5, 3, 5] {
            record_unreadable_segment(medium.disk().as_ref(), segment).unwrap();
        }
        medium.crash(1);
        let mut expected: Vec<u8> = [
            b"KVCTLSUS".as_slice(),
            &[1, 0, 2, 0, 0, 0, 0, 0],
            &[3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0],
        ]
        .concat();
        expected.extend_from_slice(&0xe8ea_713c_u32.to_le_bytes());
        assert_eq!(medium.contents(NAME).unwrap(), expected);
        let noted = unreadable_segments(medium.disk().as_ref()).unwrap();
        assert_eq!(noted, UnreadableSegments::Segments(vec![3, 5]));
        clear_unreadable_segments(medium.disk().as_ref()).unwrap();
        medium.crash(2);
        assert!(unreadable_segments(medium.disk().as_ref()).unwrap().is_empty());
    }

    #[test]
    fn whatever_else_the_file_holds_makes_every_segment_suspect() {
        let whole = UnreadableSegments::Segments(vec![1, 2]).encode();
        let mut others: Vec<Vec<u8>> = (0..whole.len()).map(|end| whole[..end].to_vec()).collect();
        others.extend((0..whole.len() * 8).map(|bit| {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            flipped
        }));
        others.push([whole.as_slice(), &[0]].concat());
        others.push(vec![b'x'; 100_000]);
        for other in others {
            let medium = SimDisk::new();
            let file = medium.disk().create(NAME).unwrap();
            wal::disk::write_all_at(file.as_ref(), &other, 0).unwrap();
            assert_eq!(
                unreadable_segments(medium.disk().as_ref()).unwrap(),
                UnreadableSegments::All,
                "{other:?}"
            );
            record_unreadable_segment(medium.disk().as_ref(), 9).unwrap();
            assert_eq!(
                unreadable_segments(medium.disk().as_ref()).unwrap(),
                UnreadableSegments::All
            );
        }
        let medium = SimDisk::new();
        record_unreadable_segment(medium.disk().as_ref(), 1).unwrap();
        medium.spoil_sector(NAME, 0);
        assert_eq!(unreadable_segments(medium.disk().as_ref()).unwrap(), UnreadableSegments::All);
    }

    #[test]
    fn where_many_are_suspect_all_are() {
        let medium = SimDisk::new();
        for segment in 1..=SEGMENTS_MAX as u64 {
            record_unreadable_segment(medium.disk().as_ref(), segment).unwrap();
        }
        let noted = unreadable_segments(medium.disk().as_ref()).unwrap();
        assert_eq!(noted, UnreadableSegments::Segments((1..=SEGMENTS_MAX as u64).collect()));
        record_unreadable_segment(medium.disk().as_ref(), 1000).unwrap();
        assert_eq!(unreadable_segments(medium.disk().as_ref()).unwrap(), UnreadableSegments::All);
    }
}
