//! Writes encoded batches into their segment with as few device writes as possible.
//!
//! The first write to an allocated block also changes the file system's metadata, which can double
//! the time of a sync. While batches are small, the writer therefore fills some space after a
//! batch with zeros, so that only one batch in many pays for that. Large batches get no zeros.
//!
//! The page cache writes whole pages. While batches are small, the writer bypasses the cache where
//! the disk allows it, and writes whole sectors. For that it keeps a copy of the sector in which
//! the last batch ended. Large writes go through the cache: a direct write of unwritten blocks can
//! take three times as long if it does not start and end at a block boundary.
//!
//! The writer chooses the method for each batch. One wrong choice for a whole segment could slow
//! down a very large number of small syncs.

use std::io;
use std::sync::Arc;

use crate::disk::{DIRECT_ALIGNMENT, File, write_all_at};
use crate::options::Fsync;
use crate::segment::write_zeros;

/// How much space after a batch is filled with zeros. In small segments it is an eighth.
const FILL_AHEAD_BYTES: u64 = 256 * 1024;

/// Batches are small while their average is at most this size. Above it, zeros cost more time and
/// more bytes than the metadata that they save.
const SMALL_BYTES_MAX: u64 = 16 * 1024;

/// Zeros are written only if they are expected to serve at least this many batches.
const BATCHES_PER_FILL_MIN: u64 = 4;

/// The latest batch has a weight of `1 / AVERAGE_BATCHES` in the moving average of the size.
const AVERAGE_BATCHES: u64 = 8;

/// The pages of large batches are released in steps of this size, and at least as many stay for
/// readers of recent entries. Reused pages cost less CPU time than new ones.
const CACHED_BYTES: u64 = 8 * 1024 * 1024;

/// The block size of common file systems.
const BLOCK_BYTES: u64 = 4096;

const SECTOR_BYTES: u64 = DIRECT_ALIGNMENT as u64;

/// Where and how bytes are appended.
#[derive(Debug)]
pub(crate) struct BatchTarget {
    pub(crate) file: Arc<dyn File>,
    pub(crate) capacity: u64,
    /// The end of the log in this segment. Only zeros follow it.
    pub(crate) offset: u64,
    /// Without syncs, neither zeros nor direct writes save anything.
    pub(crate) fsync: Fsync,
    /// Set if a [`Reader`](crate::Reader) would otherwise read every new entry from the device.
    pub(crate) needs_cache: bool,
}

/// The writer of all batches of one log.
///
/// Invariant: `tail` is a suffix of the bytes that this writer has appended to `file`. It is never
/// read from the disk, so it cannot bring back corruption that a repair has removed.
#[derive(Debug, Default)]
pub(crate) struct BatchWriter {
    /// The segment that was written last.
    file: Option<Arc<dyn File>>,
    /// A handle of the same file that bypasses the page cache.
    direct: Option<Box<dyn File>>,
    /// The end of the zeros that were written to the file.
    filled: u64,
    /// The contents of the last, partly used sector. It is shorter if they are not all known.
    tail: Vec<u8>,
    /// A moving average of the size of a batch.
    average_bytes: u64,
    /// Reused by every direct write.
    buffer: Vec<u8>,
}

impl BatchWriter {
    /// Writes `bytes` at the end of the log. It does not sync them.
    pub(crate) fn append(&mut self, target: &BatchTarget, bytes: &[u8]) -> io::Result<()> {
        if target.fsync == Fsync::UnsafeNever {
            self.file = None;
            return write_all_at(&*target.file, bytes, target.offset);
        }
        if !self.file.as_ref().is_some_and(|file| Arc::ptr_eq(file, &target.file)) {
            self.file = Some(Arc::clone(&target.file));
            // If direct I/O is unavailable for any reason, the writer uses the page cache.
            self.direct = target.file.open_direct().ok();
            self.filled = if target.file.can_preallocate() { 0 } else { target.capacity };
            self.tail.clear();
        }
        let end = target.offset.saturating_add(bytes.len() as u64);
        let earlier = self.average_bytes.saturating_mul(AVERAGE_BATCHES - 1);
        self.average_bytes = earlier.saturating_add(bytes.len() as u64) / AVERAGE_BATCHES;
        let are_small = self.average_bytes <= SMALL_BYTES_MAX;
        let zeros_end = if are_small { self.plan_zeros(target, end) } else { end };
        if !are_small && !target.needs_cache && end / CACHED_BYTES > target.offset / CACHED_BYTES {
            target.file.release_cache_before(target.offset.saturating_sub(CACHED_BYTES));
        }
        if !(are_small && self.write_sectors(target, bytes, zeros_end)?) {
            write_all_at(&*target.file, bytes, target.offset)?;
            write_zeros(&*target.file, end, zeros_end)?;
        }
        let tail_bytes = (end % SECTOR_BYTES) as usize;
        match bytes.len().checked_sub(tail_bytes) {
            Some(begin) => bytes.get(begin..).unwrap_or_default().clone_into(&mut self.tail),
            None => self.tail.extend_from_slice(bytes),
        }
        Ok(())
    }

    /// Returns the end of the zeros that are written after a batch that ends at `end`.
    fn plan_zeros(&mut self, target: &BatchTarget, end: u64) -> u64 {
        let ahead = FILL_AHEAD_BYTES.min(target.capacity / 8);
        if self.average_bytes > ahead / BATCHES_PER_FILL_MIN || end <= self.filled {
            return end;
        }
        let unit = if ahead < BLOCK_BYTES { SECTOR_BYTES } else { BLOCK_BYTES };
        self.filled = end.saturating_add(ahead).next_multiple_of(unit).min(target.capacity);
        self.filled
    }

    /// Writes the tail, `bytes` and zeros as whole sectors. Returns false if that is not possible.
    fn write_sectors(
        &mut self,
        target: &BatchTarget,
        bytes: &[u8],
        zeros_end: u64,
    ) -> io::Result<bool> {
        let Some(direct) = &self.direct else { return Ok(false) };
        let begin = target.offset.saturating_sub(self.tail.len() as u64);
        let end = zeros_end.next_multiple_of(SECTOR_BYTES);
        let is_tail_known = begin.is_multiple_of(SECTOR_BYTES);
        if target.needs_cache || !is_tail_known || end > target.capacity {
            return Ok(false);
        }
        let length = usize::try_from(end.saturating_sub(begin)).map_err(io::Error::other)?;
        self.buffer.clear();
        self.buffer.reserve(length.saturating_add(DIRECT_ALIGNMENT));
        let skipped = self.buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
        self.buffer.resize(skipped, 0);
        self.buffer.extend_from_slice(&self.tail);
        self.buffer.extend_from_slice(bytes);
        self.buffer.resize(skipped.saturating_add(length), 0);
        let sectors = self.buffer.get(skipped..).unwrap_or_default();
        if zeros_end > target.offset.saturating_add(bytes.len() as u64) {
            // The zeros make this a large write, so it goes through the page cache.
            return write_all_at(&*target.file, sectors, begin).map(|()| true);
        }
        match write_all_at(&**direct, sectors, begin) {
            // The file system rejected the alignment, which says nothing about the device.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.direct = None;
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }
}
