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
//! # Example
//!
//! A [`Committer`] shares a log between threads and commits for them.
//!
//! ```
//! use wal::{Committer, Options};
//!
//! # let directory = tempfile::tempdir()?;
//! let log = Committer::open(&directory, Options::with_segment_bytes(1 << 20))?;
//! let index = log.append_durable("resize a.png")?;
//! assert_eq!(index, 1);
//!
//! for entry in log.reader().entries() {
//!     assert_eq!(entry?.payload(), "resize a.png");
//! }
//! log.drop_prefix_durable(index)?;
//! log.stop()?.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`Committer::append_durable_async`] returns a future instead of blocking, and [`Entries`] can
//! wait for new entries. `examples/jobs.rs` is a complete job queue.
//!
//! # Disk use and size limits
//!
//! - The first entry of a new log has index 1.
//! - A new log takes one segment of [`Options::segment_bytes`], and a second one as soon as a
//!   [`Committer`] or a [`Job`] prepares the spare. That is 128 MiB with the default options, and
//!   2 MiB in the example above.
//! - A payload is limited to [`Options::record_bytes_max`] (8 MiB by default), and one [`Append`]
//!   to [`Options::batch_bytes_max`] (16 MiB by default). [`Options::with_segment_bytes`] lowers
//!   both for small segments. [`Metadata`] is limited to [`METADATA_MAX`] bytes.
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
//! - **Disk space is allocated in advance.** Segments get their full size before use. An append
//!   that does not fit is rejected before any of it is written.
//!
//! # Limitations
//!
//! - The log does not interpret entries, and it uses no network or async executor. Only
//!   [`Committer`] starts threads, and only [`Entries`] reads the clock, while it waits.
//! - It does not recycle segments, and it does not compress or encrypt data.
//! - Corruption of the *last* batch cannot be distinguished from a torn write. No local file format
//!   can do that. [`Wal::close`] writes a marker that removes this ambiguity after a clean
//!   shutdown.
//!
//! # Reading order
//!
//! 1. **Input.** [`entry`](Entry) and [`options`](Options) define what the caller passes in.
//! 2. **File format.** `segment`, `record` and `batch` implement the format, which
//!    `crates/wal/FORMAT.md` specifies byte by byte. `segment_state` is the state that
//!    results from the records of a segment, and `terms` tracks their terms.
//! 3. **Write path.** `staged`, `append`, `active`, `commit`, `flush` and `batch_writer` write
//!    records. `capacity` calculates how much fits, and `preallocate` creates new segments.
//!    [`Committer`] commits on behalf of multiple threads. `durable` is its simple interface, and
//!    `inbox` queues its futures.
//! 4. **Read path.** `index` locates entries, `reader` reads them, and `file_cache` limits the
//!    number of open files. Other threads read `entries` through the index that is `published`.
//! 5. **Crash recovery.** `inventory` lists the files, `scan` finds the intact prefix of a segment,
//!    and `search` looks for valid data after that prefix. In `open`, `read_segments` determines
//!    which segments form the log, and `classify` distinguishes corruption from a torn tail. These
//!    modules read through `checked_reader`, which detects inconsistent reads from the disk.
//! 6. **Repair.** `repair` and `scrub` handle corruption while the log is open. [`Inspector`]
//!    inspects, repairs and backs up a log that is not in use. `salvage` makes a corrupt log usable
//!    again: it tests on an `overlay` what to `truncate`, and then replaces whole files in one
//!    `exchange`. [`extract`] reads the entries that remain in a corrupt log.
//! 7. **Disk access.** All I/O goes through [`disk`]. Tests use `sim_disk`. Tools that must not
//!    modify the log use [`ReadOnlyDisk`], which reads sealed segments through a `mapped_file`.

mod active;
#[cfg(target_os = "linux")]
mod allocation;
mod append;
mod backup;
mod batch;
mod batch_writer;
mod capacity;
mod checked_reader;
mod commit;
mod committer;
mod copy_on_write;
pub mod disk;
mod dump;
mod durable;
mod entries;
mod entry;
mod error;
mod exchange;
#[cfg(feature = "extract")]
pub mod extract;
mod file_cache;
mod flush;
mod inbox;
mod index;
mod inspect;
mod inventory;
#[cfg(target_os = "linux")]
mod mapped_file;
mod open;
mod options;
mod platform;
mod preallocate;
mod published;
#[cfg(target_os = "linux")]
mod read_ahead;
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
mod source;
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
pub use disk::{Disk, File, Lock};
pub use dump::{Item, Payload, Record};
pub use entries::{Entries, EntriesError, Reader};
pub use entry::{Append, Entry, METADATA_MAX, Metadata, MetadataTooLong, Position, Ticket};
pub use error::{
    AppendError, CreateError, Damage, Failure, LostRange, OpenError, ReadError, RepairError,
    WalError, WriteError,
};
pub use inbox::AppendFuture;
pub use inspect::{Finding, Health, Inspector, Mended, Role, SegmentSummary, Summary};
pub use open::{LogEnd, OpenChecks, Recovery, TornTail};
pub use options::{Fsync, LogId, Options, OptionsError, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
pub use preallocate::{Job, JobDone};
pub use read_only::ReadOnlyDisk;
#[doc(hidden)]
pub use real_disk::free_gradually;
pub use real_disk::{RealDisk, rename_new};
pub use repair::LostPayload;
pub use salvage::{Plan, Salvage};
pub use scrub::{Scrub, Scrubbed};
pub use segment::segment_name;
pub use wal::Wal;

/// Runs the code in the README as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
