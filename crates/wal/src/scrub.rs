//! Scrubbing: verifies sealed segments while the log is open, to find corruption while another
//! replica still has a copy of the data.
//!
//! The log does not do the slow work itself. [`Wal::scrub`] returns a task that the caller runs on
//! any thread, and [`Wal::finish_scrub`] records the result. The task drops the segment's cached
//! pages first, so that it verifies the data on disk.

use std::sync::Arc;

use crate::entry::Position;
use crate::error::{Failure, ReadError};
use crate::file_cache::FileCache;
use crate::reader::scan_to_end;
use crate::scan::Depth;
use crate::segment::segment_name;
use crate::source::Source;
use crate::wal::Wal;

/// A task that verifies one sealed segment.
#[derive(Debug)]
pub struct Scrub {
    disk: Arc<FileCache>,
    source: Source,
    end: u64,
}

/// The result of a [`Scrub`], to be passed to [`Wal::finish_scrub`].
#[derive(Debug)]
pub struct Scrubbed {
    sequence: u64,
    found: Result<Vec<Position>, ReadError>,
}

impl Scrub {
    /// The sequence number of the segment. Pass it to [`Wal::scrub`] to get the next task.
    pub fn sequence(&self) -> u64 {
        self.source.sequence
    }

    /// Reads and verifies the segment.
    pub fn run(self) -> Scrubbed {
        Scrubbed { sequence: self.source.sequence, found: self.read() }
    }

    /// Opens the file by name, because the log's own handle would not reveal that the file was
    /// deleted. The new handle stays open for the whole scan, so that no reopening can fail in it.
    fn read(&self) -> Result<Vec<Position>, ReadError> {
        let Source { sequence, path, .. } = &self.source;
        let failed = |operation, error| Failure::new(operation, path, error).of_segment(*sequence);
        let file = self.disk.open_anew(&segment_name(*sequence));
        let file = file.map_err(|error| failed("open", error))?;
        file.drop_cache().map_err(|error| failed("drop the cache of", error))?;
        let source = Source { file, ..self.source.clone() };
        let scanned = scan_to_end(&source, self.end, Depth::Payloads)?;
        Ok(scanned.damaged.into_iter().flat_map(|damaged| damaged.lost).collect())
    }
}

impl Wal {
    /// Returns a task for the oldest sealed segment with a sequence number above `after`. Pass 0 to
    /// start. Returns `None` if there is no such segment, or if the log is poisoned.
    ///
    /// A segment whose seal is still in flight is excluded, because the unwritten data would look
    /// like corruption. A segment whose entries were all dropped before it was sealed is skipped:
    /// its entries are never read again, and the next drop removes it.
    pub fn scrub(&self, after: u64) -> Option<Scrub> {
        if self.poison.is_some() {
            return None;
        }
        let written_to = self.in_flight.as_ref().map(|in_flight| in_flight.first_sequence);
        let before = written_to.unwrap_or(self.active.sequence);
        let first_needed = self.segments.first_needed(self.committed_start)?;
        let after = after.max(first_needed.saturating_sub(1));
        let segment = self.segments.next_between(after, before)?;
        Some(Scrub { disk: Arc::clone(&self.disk), source: segment.source(), end: segment.end })
    }

    /// Records the result of a scrub, and returns the corrupt entries that were not known before.
    /// Entries that were truncated or dropped during the scrub are not reported.
    ///
    /// [`ReadError::Corrupt`] means that the segment's structure is corrupt: the log keeps running,
    /// but may fail to open again. [`ReadError::Io`] means that the structure could not be read,
    /// because of a missing file, a disk error, or a lack of resources to open the file.
    pub fn finish_scrub(&mut self, scrubbed: Scrubbed) -> Result<Vec<Position>, ReadError> {
        let Scrubbed { sequence, found } = scrubbed;
        let is_held = |lost: &Position| {
            let holder = self.segments.find(lost.index).map(|segment| segment.sequence);
            holder == Some(sequence) && self.term(lost.index) == Some(lost.term)
        };
        let is_new = |lost: &Position| lost.index > self.start.index && is_held(lost);
        let found = match found {
            Ok(found) => found,
            // The log removed the segment during the scrub, so the error does not matter.
            Err(_) if self.segments.get(sequence).is_none() => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut lost: Vec<Position> = found.into_iter().filter(is_new).collect();
        lost.retain(|lost| !self.lost.contains_key(&lost.index));
        self.lost.extend(lost.iter().map(|lost| (lost.index, *lost)));
        Ok(lost)
    }
}
