//! One error type per operation; each variant says what happened and what the caller may do.

use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use thiserror::Error;

use crate::disk::{is_exhaustion, is_no_space};
use crate::entry::Position;
use crate::options::{LogId, OptionsError};

/// An operating system error with what was being done to which file.
///
/// It can be cloned, because every waiter of a poisoned log is told the same cause.
#[derive(Clone, Debug, Error)]
#[error("{operation} {path}: {source}")]
pub struct Failure {
    /// What was being done.
    pub operation: &'static str,
    /// To which file or directory.
    pub path: String,
    /// What the operating system said.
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

    /// The same, of a segment that the log holds.
    pub(crate) fn of_segment(self, sequence: u64) -> Failure {
        Failure { sequence: Some(sequence), ..self }
    }

    /// The sequence of the segment that could not be read or repaired, if it was one.
    pub fn segment(&self) -> Option<u64> {
        self.sequence
    }

    /// See [`is_exhaustion`].
    pub fn is_exhaustion(&self) -> bool {
        is_exhaustion(&self.source)
    }

    /// Whether the medium had no space left.
    pub fn is_no_space(&self) -> bool {
        is_no_space(&self.source)
    }
}

/// Why a log could not be created.
#[derive(Debug, Error)]
pub enum CreateError {
    /// There is a log here already; nothing was touched.
    #[error("{path} already contains a log; open it, or choose an empty directory")]
    Exists {
        /// A segment of that log, or its directory.
        path: String,
    },
    /// Another process, or another owner in this one, has the directory.
    #[error("{path} is locked: the log is already in use")]
    Locked {
        /// The lock file.
        path: String,
    },
    /// The options cannot work.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The operating system failed; what was made so far is removed by the next attempt.
    #[error(transparent)]
    Io(#[from] Failure),
}

/// Why a log could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// There is no segment at all. Whoever knows that there was a log must treat this as loss.
    #[error("{path} contains no log")]
    NoLog {
        /// The directory.
        path: String,
    },
    /// Another process, or another owner in this one, has the directory.
    #[error("{path} is locked: the log is already in use")]
    Locked {
        /// The lock file.
        path: String,
    },
    /// The options cannot work.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The operating system failed where nothing proves loss; trying again is safe.
    #[error(transparent)]
    Io(#[from] Failure),
    /// The end of the log cannot be read, and nothing says what was written there last. Nothing
    /// was touched; trying again is safe, and may succeed if the medium recovers.
    #[error(
        "{failure}, at offset {offset}: the end of the log is unreadable and may contain \
         acknowledged writes, so the log cannot be opened. If the disk does not recover, rebuild \
         the log from another replica; without one, copy the readable data to another disk, \
         and salvage that copy"
    )]
    UnreadableEnd {
        /// The first offset that cannot be trusted.
        offset: u64,
        /// What the operating system said.
        failure: Failure,
    },
    /// The log is whole, and is not the one that was asked for. Nothing was touched.
    #[error(
        "{path} belongs to log {found}, not log {expected}: the directory was swapped, or it \
         contains a segment of another log; restore the correct files"
    )]
    OtherLog {
        /// The directory, or a segment in it.
        path: String,
        /// What it holds.
        found: LogId,
        /// What was asked for.
        expected: LogId,
    },
    /// The segment was written by a version of this crate that this one does not know.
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
    /// A salvage was interrupted between the log as it was and the log that it was to leave.
    /// [`Inspector::salvage`](crate::Inspector::salvage) finishes it.
    #[error(
        "{path}: a salvage of this log was interrupted; run the salvage again before opening the \
         log"
    )]
    HalfSalvaged {
        /// The directory.
        path: String,
    },
    /// Bytes that were durable are gone, and with them history: nothing was touched.
    #[error(
        "{segment} is damaged at offset {offset}: {damage}; lost: {lost}; restore the file from a \
         backup or another replica; without one, keep a copy of the directory before a salvage"
    )]
    Corrupt {
        /// The segment's path.
        segment: String,
        /// The segment's number.
        sequence: u64,
        /// The first offset that cannot be trusted.
        offset: u64,
        /// What is wrong there.
        damage: Damage,
        /// Which entries can no longer be accounted for.
        lost: LostRange,
    },
}

impl OpenError {
    /// Whether something is wrong with the data, rather than with the machine or the call.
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

    /// For a place that nothing proves durable and that the medium refuses to read.
    pub(crate) fn unreadable_end(offset: u64, failure: &Failure) -> OpenError {
        OpenError::UnreadableEnd { offset, failure: failure.clone() }
    }
}

/// What is wrong at a damaged place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The file is not there.
    Missing,
    /// The file is not as long as its header says.
    Length,
    /// The segment's own header does not match its checksum, or names another log or place.
    SegmentHeader,
    /// The record that ties a segment to its predecessor is not whole.
    Link,
    /// The link is whole but does not continue what its predecessor ends with.
    Chain,
    /// A batch header is not whole.
    BatchHeader,
    /// A whole batch header does not continue the batch before it.
    Splice,
    /// A batch's directory is not whole.
    Directory,
    /// A whole directory says something that no writer of this format says.
    Malformed,
    /// The medium refused to read.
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

/// The entries that damage may have taken, as far as what is left tells.
///
/// A truncation may have been among what is lost. Then entries up to `after` may have been cut, and
/// others written in their places, and nothing tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The last entry before the damage.
    pub after: Position,
    /// The last index that can have been lost; unknown if nothing behind the damage names it.
    pub through: Option<u64>,
    /// No lost entry has a term above this; unknown if nothing behind the damage names one.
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

/// Why an append was not taken. Nothing of it was staged.
#[derive(Clone, Debug, Error)]
pub enum AppendError {
    /// An earlier write failed; the log takes nothing more. What was staged may be durable or not.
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
    /// A truncation outside of what the log holds.
    #[error("cannot keep entries through {truncate_after}: the log contains {start}..={last}")]
    TruncateOutOfRange {
        /// What was asked for.
        truncate_after: u64,
        /// The index before the first entry.
        start: u64,
        /// The last index.
        last: u64,
    },
    /// A reset to a position whose next index does not exist.
    #[error("cannot continue after {position}: the maximum index is reached")]
    ResetOutOfRange {
        /// What was asked for.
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
    /// All of it together is larger than `batch_bytes_max`; split it.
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
    /// The medium is full. Not a byte was written; drop a prefix, or free space elsewhere.
    #[error(
        "no space: the append needs {bytes} bytes, but only {room} are available; drop a prefix, \
         or free disk space for one more segment (Options::segment_bytes)"
    )]
    NoSpace {
        /// What was asked for.
        bytes: u64,
        /// What can be taken.
        room: u64,
    },
    /// The [`Committer`](crate::Committer) was stopped.
    #[error("the log was stopped")]
    Stopped,
    /// What is queued fills a batch while another one is being written; the append may be
    /// repeated when the flush that is out has been finished.
    #[error("a commit is in progress, and the next batch has no room for {bytes} more bytes")]
    InFlight {
        /// What was asked for.
        bytes: u64,
    },
    /// The next segment could not be made; the log itself is unharmed and the call may be repeated.
    #[error("cannot create the next segment: {0}")]
    Successor(#[source] Failure),
}

/// Why a commit, a prefix removal, a job or a close failed.
#[derive(Clone, Debug, Error)]
pub enum WalError {
    /// A write or a sync failed, now or before. Nothing is retried; the outcome of everything
    /// staged and not yet acknowledged is unknown until the log is opened again.
    #[error("the log is poisoned: {0}")]
    Poisoned(#[source] Failure),
    /// The [`Committer`](crate::Committer) was stopped.
    #[error("the log was stopped")]
    Stopped,
    /// A flush is out; it must be finished first.
    #[error("another commit is in progress")]
    InFlight,
    /// The flush that was brought back is not the one that is out. Nothing was changed.
    #[error("the completed flush is not the one that this log is waiting for")]
    ForeignFlush,
    /// A prefix removal that reaches beyond the last entry.
    #[error("cannot drop entries through {through}: the last entry is {last}")]
    PrefixOutOfRange {
        /// What was asked for.
        through: u64,
        /// The last index.
        last: u64,
    },
    /// The medium is full even for a record without payload.
    #[error("no space for {bytes} bytes")]
    NoSpace {
        /// What was asked for.
        bytes: u64,
    },
    /// A job failed for another reason than space; the log itself is unharmed.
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
    /// The entry was dropped with a prefix, or lies before a reset.
    #[error("entry {index} is no longer in the log, which starts after {start}")]
    Dropped {
        /// What was asked for.
        index: u64,
        /// The index before the first entry.
        start: u64,
    },
    /// The entry does not exist yet.
    #[error("entry {index} is beyond the last entry, {last}")]
    BeyondEnd {
        /// What was asked for.
        index: u64,
        /// The last index.
        last: u64,
    },
    /// The payload is damaged; the entry can be written again with `Wal::repair`.
    #[error("the payload of entry {position} is damaged ({segment})")]
    Lost {
        /// Which entry.
        position: Position,
        /// The segment's path.
        segment: String,
        /// The segment's number.
        sequence: u64,
    },
    /// The structure around the entry is damaged: what was proven at open has rotted since.
    #[error("{segment} is damaged at offset {offset}: {damage}")]
    Corrupt {
        /// The segment's path.
        segment: String,
        /// The segment's number.
        sequence: u64,
        /// Where.
        offset: u64,
        /// What is wrong there.
        damage: Damage,
    },
    /// The operating system failed. It is never the end of the log.
    #[error(transparent)]
    Io(#[from] Failure),
}

impl ReadError {
    /// The sequence of the segment that could not be read as it was written. Opening the log with
    /// it among the [suspects](crate::OpenChecks::suspects) finds out what is wrong with it.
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
    /// An earlier write failed; the log takes nothing more.
    #[error("the log is poisoned: {0}")]
    Poisoned(#[source] Failure),
    /// That entry is not among the damaged ones.
    #[error("entry {0} is not damaged, or is not in the log")]
    NotLost(Position),
    /// The payload is not the one that was written: its length or checksum differs.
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
