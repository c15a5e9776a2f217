//! The configuration of a log, which is validated when the log is created or opened.

use thiserror::Error;

/// The minimum segment size. A segment must have space for a header, a link, a seal and a record.
pub const SEGMENT_BYTES_MIN: u64 = 4 * 1024;

/// The maximum segment size. Lengths within a segment are 32-bit integers.
pub const SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The space in every segment that is not available to entries: the header, a link, a seal and a
/// close record.
pub(crate) const SEGMENT_OVERHEAD_BYTES: u64 = 1536;

/// The size limits and durability settings of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The size of new segment files; existing ones keep theirs. Segments are allocated in full
    /// and one spare is kept, so an empty log takes twice this space. The default is 64 MiB.
    pub segment_bytes: u64,
    /// The largest payload of one entry. The default is 8 MiB.
    pub record_bytes_max: u64,
    /// The maximum size of a batch, including headers. The default is 16 MiB.
    pub batch_bytes_max: u64,
    /// The memory limit of the cache of recent entries, which serves reads without disk I/O. A
    /// large cache slows down appends, because the entries that it evicts are no longer in the CPU
    /// caches.
    pub cache_bytes: u64,
    /// Whether a commit syncs its data to disk.
    pub fsync: Fsync,
    /// The identity of the log. A new log gets this ID, and an existing log with a different ID
    /// fails to open. If it is `None`, a new log gets a random ID and any existing log is accepted.
    pub log_id: Option<LogId>,
}

/// Whether a commit syncs its data to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// Every commit ends with `fdatasync`.
    Always,
    /// A commit returns once its data is in the page cache, so a power failure can lose
    /// acknowledged entries. Recovery does not mistake that loss for corruption.
    UnsafeNever,
}

/// The unique ID of a log. It seeds the checksums, so that data of another log, including an
/// earlier log in the same directory, is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(pub u128);

impl LogId {
    /// The placeholder for an unknown ID.
    pub(crate) const NONE: LogId = LogId(0);
}

impl std::fmt::Display for LogId {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

impl Default for Options {
    fn default() -> Options {
        Options::with_segment_bytes(64 * 1024 * 1024)
    }
}

impl Options {
    /// Returns options with limits in proportion to the segment size. A record can take a quarter
    /// of a segment, up to 8 MiB, and a batch can take half, up to 16 MiB.
    pub fn with_segment_bytes(segment_bytes: u64) -> Options {
        let batch_bytes_max = (segment_bytes / 2).min(16 * 1024 * 1024);
        Options {
            segment_bytes,
            record_bytes_max: batch_bytes_max / 2,
            batch_bytes_max,
            cache_bytes: segment_bytes.min(2 * 1024 * 1024),
            fsync: Fsync::Always,
            log_id: None,
        }
    }

    /// Checks that the largest record fits in a batch, and that the largest batch fits in a
    /// segment.
    pub fn validate(&self) -> Result<(), OptionsError> {
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes) {
            return Err(OptionsError::Segment { bytes: self.segment_bytes });
        }
        if self.record_bytes_max.saturating_mul(2) > self.segment_bytes {
            return Err(OptionsError::Record {
                bytes: self.record_bytes_max,
                segment: self.segment_bytes,
            });
        }
        let batch_floor = self.record_bytes_max.saturating_add(BATCH_OVERHEAD_BYTES);
        let batch_ceiling = self.segment_bytes.saturating_sub(SEGMENT_OVERHEAD_BYTES);
        if !(batch_floor..=batch_ceiling).contains(&self.batch_bytes_max) {
            return Err(OptionsError::Batch {
                bytes: self.batch_bytes_max,
                floor: batch_floor,
                ceiling: batch_ceiling,
            });
        }
        Ok(())
    }
}

/// The maximum overhead of a batch with one payload: the header, one row of each kind and padding.
pub(crate) const BATCH_OVERHEAD_BYTES: u64 = 512;

/// The reason why [`Options`] are invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OptionsError {
    /// The segment size is outside the supported range.
    #[error("segment_bytes {bytes} is outside {SEGMENT_BYTES_MIN}..={SEGMENT_BYTES_MAX}")]
    Segment {
        /// The configured value.
        bytes: u64,
    },
    /// A segment must hold at least two of the largest records.
    #[error("record_bytes_max {bytes} is more than half of segment_bytes {segment}")]
    Record {
        /// The configured value.
        bytes: u64,
        /// The configured segment size.
        segment: u64,
    },
    /// A batch must hold the largest record and must fit into a segment.
    #[error("batch_bytes_max {bytes} is outside {floor}..={ceiling}")]
    Batch {
        /// The configured value.
        bytes: u64,
        /// The smallest batch size that holds the largest record.
        floor: u64,
        /// The largest batch size that fits in a segment.
        ceiling: u64,
    },
}
