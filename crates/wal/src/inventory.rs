//! Lists the segments of a log and reads the header and link of each, as the first step of
//! examining the log.

use std::sync::Arc;

use crate::batch::{BatchContext, BatchHeader, Before, encode_control};
use crate::checked_reader::CheckedReader;
use crate::disk::{Disk, File, uninterrupted};
use crate::error::{Damage, Failure, OpenError};
use crate::options::LogId;
use crate::record::{Link, Row};
use crate::scan::read_control;
use crate::segment::{
    HeaderReading, SEGMENT_HEADER_BYTES, Seed, SegmentHeader, parse_segment_name, segment_name,
};
use crate::source::Source;

/// A segment file, with the result of reading its header and link.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) source: Source,
    /// The damage that makes the whole file unusable, if any.
    pub(crate) problem: Option<Damage>,
    /// The link, if it is intact.
    pub(crate) link: Option<WholeLink>,
}

/// An intact link, with the fields of its batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WholeLink {
    pub(crate) link: Link,
    pub(crate) is_reset: bool,
    pub(crate) crc: u32,
    pub(crate) previous_crc: u32,
    pub(crate) before: Before,
}

impl WholeLink {
    /// Whether this link allows skipping the batches of the previous segment. It must prove that
    /// segment durable, repeat its final state (a reset does not), and end below `verify_from`.
    pub(crate) fn is_enough_for(&self, verify_from: u64) -> bool {
        let ends_below = self.link.boundary.last.index < verify_from;
        self.before == Before::Synced && !self.is_reset && ends_below
    }
}

/// The heads of all segments, in ascending order. All intact headers have the same log ID.
#[derive(Debug)]
pub(crate) struct Inventory {
    pub(crate) log_id: LogId,
    pub(crate) heads: Vec<Head>,
}

/// The sequence numbers of all segments in a directory, in ascending order.
pub(crate) fn sequences(disk: &dyn Disk) -> Result<Vec<u64>, Failure> {
    let names = disk.list().map_err(|error| Failure::new("list", disk.path(""), error))?;
    let mut sequences: Vec<u64> =
        names.iter().filter_map(|name| parse_segment_name(name)).collect();
    sequences.sort_unstable();
    Ok(sequences)
}

struct Opened {
    sequence: u64,
    file: Arc<dyn File>,
    path: String,
    length: u64,
    reading: HeaderReading,
    is_unreadable: bool,
}

fn open_one(disk: &dyn Disk, sequence: u64, reader: &mut CheckedReader) -> Result<Opened, Failure> {
    let name = segment_name(sequence);
    let path = disk.path(&name);
    let failed = |operation, error| Failure::new(operation, &path, error);
    let file: Arc<dyn File> = disk.open(&name).map_err(|error| failed("open", error))?.into();
    let length = file.len().map_err(|error| failed("stat", error))?;
    let mut is_unreadable = false;
    let reading = if length < SEGMENT_HEADER_BYTES {
        HeaderReading::Rotten
    } else {
        match reader.view(&file, length, 0, SEGMENT_HEADER_BYTES) {
            Ok(bytes) => SegmentHeader::decode(bytes),
            Err(_) => {
                is_unreadable = true;
                HeaderReading::Rotten
            }
        }
    };
    Ok(Opened { sequence, file, path, length, reading, is_unreadable })
}

/// Reads the header and link of every segment. Returns `None` if there is no segment.
pub(crate) fn take_inventory(
    disk: &dyn Disk,
    reader: &mut CheckedReader,
) -> Result<Option<Inventory>, OpenError> {
    let mut opened = Vec::new();
    for sequence in sequences(disk)? {
        opened.push(open_one(disk, sequence, reader)?);
    }
    for segment in &opened {
        if let HeaderReading::Unsupported { version, features } = segment.reading {
            let segment = segment.path.clone();
            return Err(OpenError::Unsupported { segment, version, features });
        }
    }
    if opened.is_empty() {
        return Ok(None);
    }
    // Without an intact header the log ID is unknown, and every segment is reported as unusable.
    let log_id = only_log(&opened)?.unwrap_or(LogId::NONE);
    let heads = opened.into_iter().map(|segment| inspect_head(segment, log_id, reader)).collect();
    Ok(Some(Inventory { log_id, heads }))
}

/// The log ID in the intact segment headers. Fails if they disagree: only an operator can decide
/// which segments are foreign, so recovery must not classify or remove any of them.
fn only_log(opened: &[Opened]) -> Result<Option<LogId>, OpenError> {
    let mut log_id = None;
    for segment in opened {
        let HeaderReading::Whole(header) = segment.reading else { continue };
        match log_id {
            None => log_id = Some(header.log_id),
            Some(expected) if expected == header.log_id => {}
            Some(expected) => {
                let (path, found) = (segment.path.clone(), header.log_id);
                return Err(OpenError::OtherLog { path, found, expected });
            }
        }
    }
    Ok(log_id)
}

fn inspect_head(segment: Opened, log_id: LogId, reader: &mut CheckedReader) -> Head {
    let problem = match segment.reading {
        _ if segment.length < SEGMENT_HEADER_BYTES => Some(Damage::Length),
        HeaderReading::Whole(header) if header.sequence != segment.sequence => {
            Some(Damage::SegmentHeader)
        }
        HeaderReading::Whole(header) if header.capacity != segment.length => Some(Damage::Length),
        HeaderReading::Whole(_) => None,
        _ if segment.is_unreadable => Some(Damage::Unreadable),
        _ => Some(Damage::SegmentHeader),
    };
    let source = Source {
        sequence: segment.sequence,
        file: segment.file,
        path: segment.path.into(),
        capacity: segment.length,
        seed: Seed::new(log_id, segment.sequence),
    };
    let link = if problem.is_none() { read_link(&source, reader) } else { None };
    Head { source, problem, link }
}

/// Reads the link of a segment. Returns `None` unless it is intact.
fn read_link(source: &Source, reader: &mut CheckedReader) -> Option<WholeLink> {
    let (header, row) = read_control(source, reader, SEGMENT_HEADER_BYTES).ok()?;
    let (link, is_reset) = match row {
        Row::Link(link) => (link, false),
        Row::Reset(link) => (link, true),
        _ => return None,
    };
    let BatchHeader { crc, previous_crc, before, .. } = header;
    Some(WholeLink { link, is_reset, crc, previous_crc, before })
}

/// Encodes the link that follows a sealed segment into `buffer`, and returns its header CRC.
pub(crate) fn encode_link(
    seed: &Seed,
    link: Link,
    previous_crc: u32,
    before: Before,
    buffer: &mut Vec<u8>,
) -> u32 {
    let context = BatchContext { seed, offset: SEGMENT_HEADER_BYTES, previous_crc, before };
    let next_index = link.boundary.last.index.saturating_add(1);
    encode_control(buffer, context, &Row::Link(link), next_index)
}

/// Syncs the directory and every segment, and drops their cached pages, so that later reads return
/// what would survive a power failure.
///
/// This includes the sealed segments that opening skips, because a previous process may have
/// repaired one and crashed before syncing it.
pub(crate) fn sync_and_drop_cache(disk: &dyn Disk) -> Result<(), Failure> {
    uninterrupted(|| disk.sync())
        .map_err(|error| Failure::new("sync directory", disk.path(""), error))?;
    for sequence in sequences(disk)? {
        let name = segment_name(sequence);
        let failed = |operation, error| Failure::new(operation, disk.path(&name), error);
        let file = disk.open(&name).map_err(|error| failed("open", error))?;
        uninterrupted(|| file.sync_all()).map_err(|error| failed("sync", error))?;
        file.drop_cache().map_err(|error| failed("drop the cache of", error))?;
    }
    Ok(())
}
