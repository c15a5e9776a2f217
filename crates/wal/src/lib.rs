//! A segmented write-ahead log (WAL) that distinguishes corruption from a torn write.
//!
//! # Overview
//!
//! A program that must not lose a write appends it to a log, waits until it is on disk, and only
//! then acknowledges it. [`Wal`] is such a log. It stores numbered entries, each with a term, and
//! one small metadata record, of which only the latest version is in effect.
//!
//! The log uses group commit. Appends are [staged](Wal::stage) and merged into one batch. A
//! [commit](Wal::commit) makes the batch durable with one write and one `fdatasync`, regardless of
//! how many appends it contains.
//!
//! # Guarantees
//!
//! - **Committed writes are durable.** Once `commit` returns a ticket, everything staged up to that
//!   ticket survives a power failure. A batch is recovered completely or not at all.
//! - **Corruption is not mistaken for the end of the log.** If a power failure interrupted the last
//!   write, the log opens and accepts new writes. If later data proves that the missing part was
//!   durable, the log either fails to open or opens with a list of what is missing.
//! - **A failed write is fatal.** After a failed write or sync, the log is poisoned and accepts no
//!   more writes. Nothing is retried, because a retried `fsync` can succeed without writing
//!   anything.
//! - **Disk space is allocated in advance.** Segments are filled with zeros before use. An append
//!   that does not fit is rejected before any of it is written.
//!
//! # Limitations
//!
//! - The log does not interpret entries, and it uses no network, clock or async executor. Only
//!   [`Committer`] starts threads.
//! - It does not recycle segments, and it does not compress or encrypt data.
//! - Corruption of the *last* batch cannot be distinguished from a torn write. No local file format
//!   can do that. [`Wal::close`] writes a marker that removes this ambiguity after a clean
//!   shutdown.
//!
//! # Reading order
//!
//! 1. **Input.** [`entry`](Entry) and [`options`](Options) define what the caller passes in.
//! 2. **File format.** `segment`, `record` and `batch` implement the format, which
//!    `docs/WAL_FORMAT.md` specifies byte by byte. `segment_state` is the state that results from
//!    the records of a segment, and `terms` tracks their terms.
//! 3. **Write path.** `staged`, `append`, `active` and `commit` write records. `capacity`
//!    calculates how much fits, and `preallocate` creates new segments. [`Committer`] commits on
//!    behalf of multiple threads.
//! 4. **Read path.** `index` locates entries, `reader` reads them, and `file_cache` limits the
//!    number of open files.
//! 5. **Crash recovery.** `inventory` lists the files, `scan` finds the intact prefix of a segment,
//!    and `search` looks for valid data after that prefix. In `open`, `read_segments` determines
//!    which segments form the log, and `classify` distinguishes corruption from a torn tail. These
//!    modules read through `checked_reader`, which detects inconsistent reads from the disk.
//! 6. **Repair.** `repair` and `scrub` handle corruption while the log is open. [`Inspector`]
//!    inspects, repairs and backs up a log that is not in use. `salvage` makes a corrupt log usable
//!    again: it tests on an `overlay` what to `truncate`, and then replaces whole files in one
//!    `exchange`.
//! 7. **Disk access.** All I/O goes through [`disk`]. Tests use `sim_disk`. Tools that must not
//!    modify the log use [`ReadOnlyDisk`], which reads sealed segments through a `mapped_file`.

mod active;
mod append;
mod backup;
mod batch;
mod capacity;
mod checked_reader;
mod commit;
mod committer;
mod compat;
mod copy_on_write;
pub mod disk;
mod dump;
mod entry;
mod error;
mod file_cache;
mod index;
mod inspect;
mod inventory;
#[cfg(target_os = "linux")]
mod mapped_file;
mod open;
mod options;
mod platform;
mod preallocate;
mod read_only;
mod reader;
mod real_disk;
mod record;
mod repair;
mod salvage;
mod scan;
mod scrub;
mod search;
mod segment;
mod segment_state;
#[cfg(feature = "sim")]
pub mod sim_disk;
mod staged;
mod sync;
mod terms;
#[cfg(test)]
#[cfg(feature = "sim")]
mod tests;
mod wal;

pub use backup::{Backup, BackupError};
pub use commit::{Flush, FlushDone};
pub use committer::{CommitOutcome, Committer};
#[doc(hidden)]
pub use compat::{Check, Ending};
pub use disk::{Disk, File, Lock};
pub use dump::{Item, Payload, Record};
pub use entry::{Append, Entry, METADATA_MAX, Metadata, MetadataTooLong, Position, Ticket};
pub use error::{
    AppendError, CreateError, Damage, Failure, LostRange, OpenError, ReadError, RepairError,
    WalError,
};
pub use inspect::{Finding, Health, Inspector, Mended, Role, SegmentSummary, Summary};
pub use open::{LogEnd, OpenChecks, Recovery, TornTail};
pub use options::{Fsync, LogId, Options, OptionsError, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
pub use preallocate::{Job, JobDone};
pub use read_only::ReadOnlyDisk;
pub use real_disk::RealDisk;
pub use repair::LostPayload;
pub use salvage::{Plan, Salvage};
pub use scrub::{Scrub, Scrubbed};
pub use wal::Wal;
