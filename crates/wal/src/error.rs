//! One error type per operation; each variant says what happened and what the caller may do.

use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use thiserror::Error;

use crate::disk::{is_exhaustion, is_no_space};
use crate::entry::Position;
use crate::options::{LogId, OptionsError};

/// An I/O error, with the operation and the path that caused it.
///
/// It implements `Clone` because every waiter of a poisoned log receives the same cause.
#[derive(Clone, Debug, Error)]
#[error("{operation} {path}: {source}")]
pub struct Failure {
    /// The operation that failed.
    pub operation: &'static str,
    /// The path of the file or directory.
    pub path: String,
    /// The underlying I/O error.
    pub source: Arc<io::Error>,
    sequence: Option<u64>,
}

impl Failure {
    /// The failure of an operation on `path`.
    #[doc(hidden)]
    pub fn new(operation: &'static str, path: impl AsRef<str>, source: io::Error) -> Failure {
        let (path, source) = (path.as_ref().to_owned(), Arc::new(source));
        Failure { operation, path, source, sequence: None }
    }

    /// Adds the sequence number of the affected segment.
    pub(crate) fn of_segment(self, sequence: u64) -> Failure {
        Failure { sequence: Some(sequence), ..self }
    }

    /// The sequence number of the segment that could not be read or repaired, if any.
    pub fn segment(&self) -> Option<u64> {
        self.sequence
    }

    /// See [`is_exhaustion`].
    pub fn is_exhaustion(&self) -> bool {
        is_exhaustion(&self.source)
    }

    /// Whether the disk was full.
    pub fn is_no_space(&self) -> bool {
        is_no_space(&self.source)
    }
}

/// Why a log could not be created.
#[derive(Debug, Error)]
pub enum CreateError {
    /// The directory already contains a log. Nothing was modified.
    #[error("{path} already contains a log; open it, or choose an empty directory")]
    Exists {
        /// A segment of that log, or its directory.
        path: String,
    },
    /// The directory is locked by another process, or by another user of the log in this process.
    #[error("{path} is locked: the log is already in use")]
    Locked {
        /// The lock file.
        path: String,
    },
    /// The options are invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// An I/O operation failed. The next attempt removes any partly created files.
    #[error(transparent)]
    Io(#[from] Failure),
}

/// Why a log could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory contains no segment. A caller that expects a log must treat this as data loss.
    #[error("{path} contains no log")]
    NoLog {
        /// The directory.
        path: String,
    },
    /// The directory is locked by another process, or by another user of the log in this process.
    #[error("{path} is locked: the log is already in use")]
    Locked {
        /// The lock file.
        path: String,
    },
    /// The options are invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// An I/O operation failed, and there is no evidence of data loss. Retrying is safe.
    #[error(transparent)]
    Io(#[from] Failure),
    /// The end of the log is unreadable, so the last write is unknown. Nothing was modified.
    /// Retrying is safe, and may succeed if the disk recovers.
    #[error(
        "{failure}, at offset {offset}: the end of the log is unreadable and may contain \
         acknowledged writes, so the log cannot be opened. If the disk does not recover, rebuild \
         the log from another replica; without one, copy the readable data to another disk, \
         and salvage that copy"
    )]
    UnreadableEnd {
        /// The first offset that cannot be trusted.
        offset: u64,
        /// The underlying I/O error.
        failure: Failure,
    },
    /// The directory contains a different log than expected, or a segment of another log. Nothing
    /// was modified.
    #[error(
        "{path} belongs to log {found}, not log {expected}: the directory was swapped, or it \
         contains a segment of another log; restore the correct files"
    )]
    OtherLog {
        /// The directory, or a segment in it.
        path: String,
        /// The log ID that was found.
        found: LogId,
        /// The expected log ID.
        expected: LogId,
    },
    /// The segment has a format version or feature that this version does not support.
    #[error(
        "{segment} has unsupported format version {version}, features {features:#x}; use a newer \
         program"
    )]
    Unsupported {
        /// The segment's path.
        segment: String,
        /// Its format version.
        version: u32,
        /// Its feature bits.
        features: u32,
    },
    /// A salvage was interrupted while it was replacing files.
    /// [`Inspector::salvage`](crate::Inspector::salvage) completes it.
    #[error(
        "{path}: a salvage of this log was interrupted; run the salvage again before opening the \
         log"
    )]
    HalfSalvaged {
        /// The directory.
        path: String,
    },
    /// Lost history: durable data other than payloads is corrupt or missing. Nothing was modified.
    #[error(
        "{segment} is damaged at offset {offset}: {damage}; lost: {lost}; restore the file from a \
         backup or another replica; without one, keep a copy of the directory before a salvage"
    )]
    Corrupt {
        /// The segment's path.
        segment: String,
        /// The segment's sequence number.
        sequence: u64,
        /// The first offset that cannot be trusted.
        offset: u64,
        /// The kind of damage.
        damage: Damage,
        /// The entries that may be lost.
        lost: LostRange,
    },
}

impl OpenError {
    /// Whether the error is caused by the stored data, and not by the environment or the arguments.
    pub fn is_damage(&self) -> bool {
        match self {
            OpenError::NoLog { .. }
            | OpenError::UnreadableEnd { .. }
            | OpenError::OtherLog { .. }
            | OpenError::HalfSalvaged { .. }
            | OpenError::Corrupt { .. } => true,
            OpenError::Locked { .. }
            | OpenError::Options(_)
            | OpenError::Io(_)
            | OpenError::Unsupported { .. } => false,
        }
    }

    /// The error for an unreadable location that is not proven durable.
    pub(crate) fn unreadable_end(offset: u64, failure: &Failure) -> OpenError {
        OpenError::UnreadableEnd { offset, failure: failure.clone() }
    }
}

/// The kind of damage at a location in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The file is missing.
    Missing,
    /// The file's length differs from the capacity in its header.
    Length,
    /// The segment header does not match its checksum, or has the wrong sequence number.
    SegmentHeader,
    /// The link to the previous segment is corrupt.
    Link,
    /// The link is intact, but does not match the end of the previous segment.
    Chain,
    /// A batch header is corrupt.
    BatchHeader,
    /// A batch header is intact, but does not have the CRC of the preceding batch.
    Splice,
    /// A batch directory is corrupt.
    Directory,
    /// A batch directory has a valid checksum, but its rows violate the format.
    Malformed,
    /// A read failed with an I/O error.
    Unreadable,
    /// The log ends below an index that is known to have been durable.
    BelowFloor,
}

impl fmt::Display for Damage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Damage::Missing => "the file is missing",
            Damage::Length => "the file size has changed since the segment was created",
            Damage::SegmentHeader => "the segment header is corrupt",
            Damage::Link => "the link to the previous segment is corrupt",
            Damage::Chain => "the link does not match the previous segment",
            Damage::BatchHeader => "a batch header is corrupt",
            Damage::Splice => "a batch does not follow the previous batch",
            Damage::Directory => "a batch directory is corrupt",
            Damage::Malformed => "a batch directory has a valid checksum but invalid content",
            Damage::Unreadable => "the disk cannot be read",
            Damage::BelowFloor => "the log ends before an index that was durable",
        })
    }
}

/// The entries that may be lost, as far as the remaining data shows.
///
/// The lost data may have included a truncation. In that case, entries up to `after` may have been
/// replaced too, which cannot be detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The last entry before the damage.
    pub after: Position,
    /// The highest index that may be lost, or `None` if no data after the damage bounds it.
    pub through: Option<u64>,
    /// The highest term that a lost entry can have, or `None` if no data after the damage bounds
    /// it.
    pub term_max: Option<u64>,
}

impl fmt::Display for LostRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = self.after;
        let first = after.index.saturating_add(1);
        match self.through {
            Some(0) => {
                return write!(
                    formatter,
                    "metadata or truncations written after {after}, but no entries"
                );
            }
            Some(through) if through < first => {
                return write!(
                    formatter,
                    "metadata or truncations written after {after}, and any entries that replaced \
                     those up to {through}"
                );
            }
            Some(through) => write!(formatter, "entries {first}..={through}")?,
            None => write!(formatter, "entries from {first} onward")?,
        }
        match self.term_max {
            // Programs that do not use terms leave them at 0.
            Some(0) | None if after.term == 0 => Ok(()),
            Some(term_max) => write!(formatter, " of terms {}..={term_max}", after.term),
            None => write!(formatter, " of term {} or later", after.term),
        }
    }
}

/// Why an append was rejected. No part of it was staged.
#[derive(Clone, Debug, Error)]
pub enum AppendError {
    /// An earlier write failed, and the log accepts no more writes. Previously staged data may or
    /// may not be durable.
    #[error("the log is poisoned: {0}")]
    Poisoned(#[source] Failure),
    /// An entry does not continue the log.
    #[error("entry {found} does not follow {expected_after}")]
    NotContiguous {
        /// The entry before it.
        expected_after: Position,
        /// The entry that was given.
        found: Position,
    },
    /// The truncation point is outside the log.
    #[error("cannot keep entries through {truncate_after}: the log contains {start}..={last}")]
    TruncateOutOfRange {
        /// The requested last index to keep.
        truncate_after: u64,
        /// The index before the first entry.
        start: u64,
        /// The last index.
        last: u64,
    },
    /// The reset position has the maximum index, so no entry could follow it.
    #[error("cannot continue after {position}: the maximum index is reached")]
    ResetOutOfRange {
        /// The requested position.
        position: Position,
    },
    /// One payload is larger than `record_bytes_max`.
    #[error(
        "the payload of entry {index} is too large: {bytes} bytes (limit {max}, \
         Options::record_bytes_max)"
    )]
    RecordTooLarge {
        /// The entry.
        index: u64,
        /// Its size.
        bytes: u64,
        /// The limit.
        max: u64,
    },
    /// The append as a whole exceeds `batch_bytes_max`. The caller must split it.
    #[error(
        "the append is too large for one batch: {bytes} bytes (limit {max}, \
         Options::batch_bytes_max)"
    )]
    BatchTooLarge {
        /// Its size.
        bytes: u64,
        /// The limit.
        max: u64,
    },
    /// The disk is full, and nothing was written. The caller can drop a prefix or free disk space.
    #[error(
        "no space: the append needs {bytes} bytes, but only {room} are available; drop a prefix, \
         or free disk space for one more segment (Options::segment_bytes)"
    )]
    NoSpace {
        /// The required space in bytes.
        bytes: u64,
        /// The available space in bytes.
        room: u64,
    },
    /// The [`Committer`](crate::Committer) was stopped.
    #[error("the log was stopped")]
    Stopped,
    /// The next batch is full while a flush is in flight. The append can be retried after that
    /// flush has finished.
    #[error("a commit is in progress, and the next batch has no room for {bytes} more bytes")]
    InFlight {
        /// The required space in bytes.
        bytes: u64,
    },
    /// The next segment could not be created. The log is unaffected, and the call can be retried.
    #[error("cannot create the next segment: {0}")]
    Successor(#[source] Failure),
}

/// Why a commit, a prefix removal, a job or a close failed.
#[derive(Clone, Debug, Error)]
pub enum WalError {
    /// This or an earlier write or sync failed. It is not retried. The outcome of all staged,
    /// unacknowledged writes is unknown until the log is reopened.
    #[error("the log is poisoned: {0}")]
    Poisoned(#[source] Failure),
    /// The [`Committer`](crate::Committer) was stopped.
    #[error("the log was stopped")]
    Stopped,
    /// A flush is in flight and must be finished first.
    #[error("another commit is in progress")]
    InFlight,
    /// The completed flush is not the one in flight. Nothing was changed.
    #[error("the completed flush is not the one that this log is waiting for")]
    ForeignFlush,
    /// The prefix to drop extends beyond the last entry.
    #[error("cannot drop entries through {through}: the last entry is {last}")]
    PrefixOutOfRange {
        /// The requested last index to drop.
        through: u64,
        /// The last index.
        last: u64,
    },
    /// The disk has no space even for a record without a payload.
    #[error("no space for {bytes} bytes")]
    NoSpace {
        /// The required space in bytes.
        bytes: u64,
    },
    /// A job failed for a reason other than a full disk. The log is unaffected.
    #[error("a background job failed: {0}")]
    Job(#[source] Failure),
}

/// Why a durable append or prefix removal of a [`Committer`](crate::Committer) failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The entry was not appended.
    #[error("cannot append to {path}: {source}")]
    #[non_exhaustive]
    Rejected {
        /// The directory of the log.
        path: String,
        /// The reason.
        source: AppendError,
    },
    /// No entry was removed.
    #[error("cannot drop entries from {path}: {source}")]
    #[non_exhaustive]
    NotDropped {
        /// The directory of the log.
        path: String,
        /// The reason.
        source: WalError,
    },
    /// The commit failed, and the change may or may not be durable. The log accepts no more writes.
    #[error("cannot commit to {path}: {source}; open the log again to see if the write is durable")]
    #[non_exhaustive]
    Unconfirmed {
        /// The directory of the log.
        path: String,
        /// The reason.
        source: WalError,
    },
}

impl WriteError {
    pub(crate) fn rejected(path: &str, source: AppendError) -> WriteError {
        WriteError::Rejected { path: path.to_owned(), source }
    }

    pub(crate) fn unconfirmed(path: &str, source: WalError) -> WriteError {
        WriteError::Unconfirmed { path: path.to_owned(), source }
    }
}

/// Why entries could not be read.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// The entry was removed by a prefix drop or a reset.
    #[error("entry {index} is no longer in the log, which starts after {start}")]
    Dropped {
        /// The requested index.
        index: u64,
        /// The index before the first entry.
        start: u64,
    },
    /// The entry does not exist yet.
    #[error("entry {index} is beyond the last entry, {last}")]
    BeyondEnd {
        /// The requested index.
        index: u64,
        /// The last index.
        last: u64,
    },
    /// The payload is damaged; the entry can be written again with `Wal::repair`.
    #[error("the payload of entry {position} is damaged ({segment})")]
    Lost {
        /// The entry's index and term.
        position: Position,
        /// The segment's path.
        segment: String,
        /// The segment's sequence number.
        sequence: u64,
    },
    /// The segment's structure is corrupt. The damage occurred after opening, or in a part that
    /// opening skipped.
    #[error("{segment} is damaged at offset {offset}: {damage}")]
    Corrupt {
        /// The segment's path.
        segment: String,
        /// The segment's sequence number.
        sequence: u64,
        /// The offset of the damage.
        offset: u64,
        /// The kind of damage.
        damage: Damage,
    },
    /// An I/O operation failed. The caller must not treat this as the end of the log.
    #[error(transparent)]
    Io(#[from] Failure),
}

impl ReadError {
    /// The sequence number of the corrupt or unreadable segment. To diagnose it, reopen the log
    /// with this segment among the [suspects](crate::OpenChecks::suspects).
    pub fn segment(&self) -> Option<u64> {
        match self {
            ReadError::Dropped { .. } | ReadError::BeyondEnd { .. } => None,
            ReadError::Lost { sequence, .. } | ReadError::Corrupt { sequence, .. } => {
                Some(*sequence)
            }
            ReadError::Io(failure) => failure.segment(),
        }
    }
}

/// Why a damaged entry was not repaired.
#[derive(Clone, Debug, Error)]
pub enum RepairError {
    /// A write failed, and the log accepts no more writes.
    #[error("the log is poisoned: {0}")]
    Poisoned(#[source] Failure),
    /// The entry is not marked as lost, or is not in the log.
    #[error("entry {0} is not damaged, or is not in the log")]
    NotLost(Position),
    /// The length or checksum of the payload differs from the original.
    #[error("the replacement payload for entry {0} does not match the original")]
    WrongPayload(Position),
    /// The segment could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Formats indexes as `entry 7` or `entries 7..=9`.
pub(crate) struct IndexRange<'a>(pub(crate) &'a RangeInclusive<u64>);

impl fmt::Display for IndexRange<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0.start(), self.0.end()) {
            (first, last) if first == last => write!(formatter, "entry {first}"),
            (first, last) => write!(formatter, "entries {first}..={last}"),
        }
    }
}
