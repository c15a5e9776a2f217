//! Keeps the large values of a store in files, and only recent and frequently read ones in memory.
//!
//! ```text
//!             flush                     evict
//!   pending ---------> in a file, cached -----> in a file
//!      ^                               <-----       |
//!      |                            repeated reads  | cannot be read
//!      +------------ repair from a peer ------------+
//! ```
//!
//! A write waits only for the Raft log. Its value is *pending* until a helper thread writes many
//! such values to a new file, which never changes afterwards. A *checkpoint* is a snapshot that
//! refers to these files instead of containing the values. After a crash, the last checkpoint and
//! the log restore the state, so no other file counts.
//!
//! Where a value is kept is not replicated state. This module knows nothing about keys or
//! revisions, and starts threads only for an import.
//!
//! Reading order: `value` is one value, `file` the format, `flush` writes files, `cache` evicts,
//! `collect` reclaims the space of dead values, and `checkpoint` encodes references to files.
//! `purge` finds the files that have deleted data, and `scratch` serves the tools that have no data
//! directory yet. `import` takes the values of another store, and `catalog` finds them again.
//! `batch` loads many values in the order of their places.

mod batch;
mod cache;
mod catalog;
mod checkpoint;
mod collect;
mod dictionary;
mod file;
mod flush;
mod import;
mod purge;
mod scratch;
#[cfg(test)]
pub(crate) mod tests;
mod value;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::{fmt, io};

use raft::storage::{Attachment, AttachmentId, Attachments};

pub(crate) use self::batch::load_all;
pub(crate) use self::catalog::{Catalog, Name, Reference};
pub(crate) use self::checkpoint::{CheckpointFiles, REFERENCE_BYTES_MAX, RestoredFiles};
use self::file::ValueFile;
pub use self::import::ValueImport;
pub(crate) use self::value::StoredValue;

/// The settings of one server. Members may differ in all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueOptions {
    /// A value up to this size stays in its record, because a reference would save little.
    pub inline_bytes_max: u64,
    /// The uncompressed size of the values in one file.
    pub file_bytes: u64,
    /// The memory for values that are also in a file.
    pub cache_bytes: u64,
    /// How often a command tries to read a damaged value, once per heartbeat interval, before the
    /// server stops.
    pub load_attempts_max: u32,
    /// The rate at which the server reads its files again. With 0 it does not.
    pub scrub_bytes_per_second: u64,
}

/// The values of one store and of all its views.
pub struct ValueFiles {
    options: ValueOptions,
    attachments: Attachments,
    /// The newest pending values. This is the only queue that the event loop locks.
    incoming: Mutex<Vec<Weak<StoredValue>>>,
    /// The other pending values, oldest first.
    backlog: Mutex<VecDeque<Weak<StoredValue>>>,
    /// Held during a background flush, so that a checkpoint does not repeat its values.
    flushing: Mutex<()>,
    cached: Mutex<cache::Cache>,
    /// The files of the last checkpoint, and those that may have newer values.
    files: Mutex<Vec<Arc<ValueFile>>>,
    /// Held by every flush, so that a purge can wait for all of them.
    writing: RwLock<()>,
    /// The values whose last read has failed, by their heads.
    unreadable: Mutex<BTreeMap<Box<[u8]>, Weak<StoredValue>>>,
    /// Commands wait for a flush while more than this is pending.
    pending_bytes_max: AtomicU64,
    /// The part of `file_bytes` that the current flush has done.
    flush_progress_bytes: AtomicU64,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    pending_bytes: AtomicU64,
    cached_bytes: AtomicU64,
    /// The size of the files in `ValueFiles::files`.
    file_bytes: AtomicU64,
    cache_hits: AtomicU64,
    file_reads: AtomicU64,
    read_errors: AtomicU64,
    repairs: AtomicU64,
    flushed_bytes: AtomicU64,
    collected_bytes: AtomicU64,
}

/// Measurements of a server's value files. The totals restart when it installs a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValueUsage {
    /// The number of files.
    pub files: u64,
    /// Their size.
    pub file_bytes: u64,
    /// The part of that size that belongs to dead values.
    pub garbage_bytes: u64,
    /// The size of the values that are in no file yet.
    pub pending_bytes: u64,
    /// The memory of the cache.
    pub cached_bytes: u64,
    /// The reads of stored values that memory has served.
    pub cache_hits: u64,
    /// The reads that needed a file.
    pub file_reads: u64,
    /// Those of them that have failed.
    pub read_errors: u64,
    /// The values that cannot be read now.
    pub damaged_values: u64,
    /// The values that were replaced with the copy of another member.
    pub repairs: u64,
    /// The bytes written for new values.
    pub flushed_bytes: u64,
    /// The bytes written by the garbage collection.
    pub collected_bytes: u64,
}

impl Default for ValueOptions {
    fn default() -> ValueOptions {
        ValueOptions {
            inline_bytes_max: 256,
            file_bytes: 16 << 20,
            cache_bytes: crate::CACHE_BYTES,
            load_attempts_max: 200,
            scrub_bytes_per_second: 2 << 20,
        }
    }
}

impl ValueFiles {
    /// Starts without values. If `attachments` have no [`ValueOptions`], the store only reads the
    /// files of its checkpoint, and keeps all other values inline.
    #[must_use]
    pub fn new(attachments: &Attachments) -> Arc<ValueFiles> {
        let read_only = ValueOptions { inline_bytes_max: u64::MAX, ..ValueOptions::default() };
        let options = attachments.settings().copied().unwrap_or(read_only);
        let files = ValueFiles {
            options,
            attachments: attachments.clone(),
            incoming: Mutex::default(),
            backlog: Mutex::default(),
            flushing: Mutex::default(),
            cached: Mutex::default(),
            files: Mutex::default(),
            writing: RwLock::default(),
            unreadable: Mutex::default(),
            pending_bytes_max: AtomicU64::default(),
            flush_progress_bytes: AtomicU64::default(),
            counters: Counters::default(),
        };
        files.renew_pending_limit();
        Arc::new(files)
    }

    /// Its settings.
    #[must_use]
    #[inline]
    pub fn options(&self) -> &ValueOptions {
        &self.options
    }

    /// The size of its files.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.counters.file_bytes.load(Relaxed)
    }

    /// The memory of the pending and the cached values.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.pending_bytes() + self.counters.cached_bytes.load(Relaxed)
    }

    pub(crate) fn repair_count(&self) -> u64 {
        self.counters.repairs.load(Relaxed)
    }

    /// Takes time in proportion to the number of files.
    #[must_use]
    pub fn usage(&self) -> ValueUsage {
        let counters = &self.counters;
        let damaged_values = self.unreadable().len() as u64;
        let files = locked(&self.files);
        ValueUsage {
            files: files.len() as u64,
            file_bytes: self.file_bytes(),
            garbage_bytes: files.iter().map(|file| file.garbage_bytes()).sum(),
            pending_bytes: self.pending_bytes(),
            cached_bytes: counters.cached_bytes.load(Relaxed),
            cache_hits: counters.cache_hits.load(Relaxed),
            file_reads: counters.file_reads.load(Relaxed),
            read_errors: counters.read_errors.load(Relaxed),
            damaged_values,
            repairs: counters.repairs.load(Relaxed),
            flushed_bytes: counters.flushed_bytes.load(Relaxed),
            collected_bytes: counters.collected_bytes.load(Relaxed),
        }
    }

    /// The file to scrub after `previous`. It starts over after the last one.
    #[must_use]
    pub fn file_after(&self, previous: Option<AttachmentId>) -> Option<Attachment> {
        let files = locked(&self.files);
        let all = files.iter().map(|file| file.attachment());
        all.min_by_key(|it| (Some(it.id()) <= previous, it.id())).cloned()
    }

    /// Lets the next checkpoint replace the files that were removed, and returns their number.
    #[must_use]
    pub fn mark_missing(&self) -> usize {
        self.attachments.mark_missing()
    }

    /// The values that need a repair.
    pub(crate) fn unreadable(&self) -> Vec<Arc<StoredValue>> {
        let mut values = Vec::new();
        locked(&self.unreadable).retain(|_, value| {
            value.upgrade().filter(|it| it.is_unreadable()).map(|it| values.push(it)).is_some()
        });
        values
    }

    /// Gives up the damaged files whose values could not be repaired, before the server stops.
    pub(crate) fn set_aside_unreadable(&self) -> io::Result<()> {
        let places = self.unreadable().into_iter().filter_map(|value| value.place());
        let files = BTreeMap::from_iter(places.map(|place| (place.file.id(), place.file)));
        let mut damaged = files.values().map(|file| file.attachment()).filter(|it| it.is_damaged());
        damaged.try_for_each(Attachment::set_aside)
    }

    fn update_files(&self, update: impl FnOnce(&mut Vec<Arc<ValueFile>>)) {
        let mut files = locked(&self.files);
        update(&mut files);
        let bytes = files.iter().map(|file| file.attachment().bytes()).sum();
        self.counters.file_bytes.store(bytes, Relaxed);
    }
}

impl fmt::Debug for ValueFiles {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ValueFiles").field("options", &self.options).finish_non_exhaustive()
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
