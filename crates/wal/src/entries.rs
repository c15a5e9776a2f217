//! Reading durable entries on any thread while the log is written: [`Reader`] and its iterator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use thiserror::Error;

use crate::entry::Entry;
use crate::error::{Failure, ReadError};
use crate::index::{Location, Walked};
use crate::published::{Published, RESET, Replaced};
use crate::reader::{SegmentReader, scan_extents};
use crate::staged::Staged;
use crate::wal::Wal;

/// The most payload bytes that an iterator reads ahead, unless one entry is larger.
const BUFFER_BYTES_MAX: u64 = 256 * 1024;

/// The most entries that an iterator reads ahead. Empty payloads take memory too.
const BUFFER_ENTRIES_MAX: u64 = 4096;

/// A handle that reads the durable entries of a log without taking the writers' lock.
///
/// A reader sees the log as of its last completed commit. Appends, truncations, resets and prefix
/// removals that are staged or in flight are not visible yet. With
/// [`Fsync::UnsafeNever`](crate::Fsync::UnsafeNever), a completed commit is written but not synced.
///
/// The handle is cheap to clone, and it does not keep the log open or its directory locked.
#[derive(Clone, Debug)]
pub struct Reader {
    pub(crate) published: Arc<Published>,
}

impl Wal {
    /// Returns a handle that reads durable entries on any thread, until this log is dropped.
    pub fn reader(&self) -> Reader {
        Reader { published: self.share() }
    }

    /// The state that is shared with readers. The first reader creates it.
    fn share(&self) -> Arc<Published> {
        Arc::clone(self.published.get_or_init(|| {
            let published = Published::empty(self.path());
            published.update(&self.segments, self.committed_start, None);
            if let Some(failure) = &self.poison {
                published.set_poison(failure);
            }
            Arc::new(published)
        }))
    }

    /// Publishes a completed commit to the readers, if there are any.
    #[inline]
    pub(crate) fn publish(&mut self, batch: &Staged) {
        let Some(published) = self.published.get() else { return };
        if Arc::strong_count(published) == 1 {
            self.published.take();
            return;
        }
        let truncated = batch.truncate.map(|keep| keep.index.saturating_add(1));
        published.update(
            &self.segments,
            self.committed_start,
            batch.reset.map(|_| RESET).or(truncated),
        );
    }
}

impl Reader {
    /// The index of the first entry. In an empty log, it is the index that the next entry will get.
    pub fn first_index(&self) -> u64 {
        self.published.start().saturating_add(1)
    }

    /// The index of the last durable entry. In an empty log, it is `first_index() - 1`.
    pub fn last_index(&self) -> u64 {
        self.published.last()
    }

    /// Iterates over all durable entries.
    pub fn entries(&self) -> Entries {
        let replaced = self.published.register();
        Entries::new(self, replaced, self.first_index())
    }

    /// Iterates over the durable entries from `index` on. That entry need not exist yet.
    pub fn entries_from(&self, index: u64) -> Entries {
        Entries::new(self, self.published.register(), index)
    }
}

/// An iterator over durable entries in index order, which can follow the log as it grows.
///
/// `next` returns `None` at the end of the log, and returns entries again after more were
/// committed. [`wait_next`](Entries::wait_next) sleeps until then. The iterator verifies every
/// checksum. It buffers at most 4,096 entries and 256 KiB of payloads, or one larger entry.
/// Payloads share that buffer, so copy a small payload if you keep it for long.
///
/// | Event | Result |
/// |---|---|
/// | Entries from [`next_index`](Entries::next_index) on are replaced | The new entries |
/// | Entries before `next_index` are replaced or truncated | [`EntriesError::Truncated`] |
/// | The next entry is removed with a prefix | [`EntriesError::Dropped`] |
/// | The log is reset | [`EntriesError::Reset`] |
/// | A payload is corrupt | The entries before it, then [`EntriesError::CorruptPayload`] |
/// | A batch is corrupt or unreadable | The entries before it, then [`EntriesError::Read`] |
/// | A write fails | The remaining durable entries, then [`EntriesError::Poisoned`] |
/// | [`Committer::stop`](crate::Committer::stop) returns the log | No change |
/// | The log is closed or dropped | [`EntriesError::Closed`] |
///
/// An error ends the iteration: `next` returns it once and `None` afterwards, and the waiting
/// methods return it every time. To continue, call [`Reader::entries_from`].
#[derive(Debug)]
#[must_use = "iterators are lazy and read nothing unless consumed"]
pub struct Entries {
    published: Arc<Published>,
    replaced: Arc<Replaced>,
    next: u64,
    /// The entries from `next` on that were read ahead.
    buffer: std::vec::IntoIter<Entry>,
    /// The segment that was read last, and the batch at which reading continues. An idle iterator
    /// keeps no file open.
    walked: Option<(u64, Walked)>,
    error: Option<EntriesError>,
}

/// Why an [`Entries`] iterator ended.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum EntriesError {
    /// The next entry is before the start of the log.
    #[error("{path}: entry {index} is not in the log; continue at the first entry, {first}")]
    #[non_exhaustive]
    Dropped {
        /// The directory of the log.
        path: String,
        /// The index of the missing entry.
        index: u64,
        /// The index of the first entry.
        first: u64,
    },
    /// Entries before the position of the iterator are no longer part of the log.
    #[error("{path}: the entries from {index} on were truncated; discard them and read them again")]
    #[non_exhaustive]
    Truncated {
        /// The directory of the log.
        path: String,
        /// The lowest index that was truncated.
        index: u64,
    },
    /// All entries were discarded by [`Append::reset`](crate::Append::reset).
    #[error("{path}: the log was reset; discard its entries and read it from the start")]
    #[non_exhaustive]
    Reset {
        /// The directory of the log.
        path: String,
    },
    /// A write failed, so no more entries become durable.
    #[error("the log is poisoned: {0}; open it again")]
    Poisoned(#[source] Failure),
    /// The log was closed or dropped.
    #[error("{path}: the log was closed; open it again and create a new reader")]
    #[non_exhaustive]
    Closed {
        /// The directory of the log.
        path: String,
    },
    /// The payload of the next entry is corrupt. The entries after it are not affected.
    #[error(
        "{segment}: the payload of entry {index} is corrupt; skip it with \
         Reader::entries_from({})",
        index.saturating_add(1)
    )]
    #[non_exhaustive]
    CorruptPayload {
        /// The path of the segment file.
        segment: String,
        /// The index of the entry.
        index: u64,
    },
    /// The batch of the next entry is corrupt, or the operating system failed to read it.
    #[error(transparent)]
    Read(ReadError),
}

impl From<ReadError> for EntriesError {
    fn from(error: ReadError) -> EntriesError {
        match error {
            ReadError::Lost { position, segment, .. } => {
                EntriesError::CorruptPayload { segment, index: position.index }
            }
            error => EntriesError::Read(error),
        }
    }
}

impl Entries {
    fn new(reader: &Reader, replaced: Arc<Replaced>, next: u64) -> Entries {
        let (published, buffer) = (Arc::clone(&reader.published), Default::default());
        Entries { published, replaced, next, buffer, walked: None, error: None }
    }

    /// The index of the entry that is returned next.
    pub fn next_index(&self) -> u64 {
        self.next
    }

    /// Returns the next entry, and blocks until it is durable.
    pub fn wait_next(&mut self) -> Result<Entry, EntriesError> {
        loop {
            if let Some(entry) = self.wait_next_timeout(Duration::MAX)? {
                return Ok(entry);
            }
        }
    }

    /// Like [`wait_next`](Entries::wait_next), but returns `None` after `timeout`.
    pub fn wait_next_timeout(&mut self, timeout: Duration) -> Result<Option<Entry>, EntriesError> {
        let mut began = None;
        loop {
            if let Some(entry) = self.try_next()? {
                return Ok(Some(entry));
            }
            let left = timeout.saturating_sub(began.get_or_insert_with(Instant::now).elapsed());
            if left.is_zero() {
                return Ok(None);
            }
            self.published.wait(self.next, &self.replaced, left);
        }
    }

    fn try_next(&mut self) -> Result<Option<Entry>, EntriesError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        self.advance().inspect_err(|error| {
            self.error = Some(error.clone());
            self.buffer = Default::default();
        })
    }

    /// Returns the next entry, if there is one. A read is valid only if the log did not change
    /// concurrently, so the checks are repeated after every read. A failed read of a removed
    /// segment, for example, is therefore not reported as an I/O error.
    fn advance(&mut self) -> Result<Option<Entry>, EntriesError> {
        let mut read = Ok(());
        loop {
            if let Some(replaced) = self.replaced.take() {
                self.check_position(replaced)?;
                (self.buffer, read) = (Default::default(), Ok(()));
            }
            let published = &*self.published;
            if published.is_closed() {
                return Err(EntriesError::Closed { path: published.path.clone() });
            }
            let start = published.start();
            if self.next <= start {
                // A reset also moves the start, and sets the mark before it does.
                self.replaced.take().map_or(Ok(()), |replaced| self.check_position(replaced))?;
                let (path, first) = (published.path.clone(), start.saturating_add(1));
                return Err(EntriesError::Dropped { path, index: self.next, first });
            }
            read?;
            if let Some(entry) = self.buffer.next() {
                self.next = entry.index.saturating_add(1);
                return Ok(Some(entry));
            }
            // The last index is final once the log is poisoned, so it is loaded second.
            let poison = published.poison();
            if self.next > published.last() {
                return poison.map_or(Ok(None), |cause| Err(EntriesError::Poisoned(cause.clone())));
            }
            read = self.fill();
        }
    }

    /// Fails if the iterator is past an entry that was replaced.
    fn check_position(&self, replaced: u64) -> Result<(), EntriesError> {
        let path = || self.published.path.clone();
        match replaced {
            RESET => Err(EntriesError::Reset { path: path() }),
            index if index < self.next => Err(EntriesError::Truncated { path: path(), index }),
            _ => Ok(()),
        }
    }

    /// Reads ahead from `next`. The buffer stays empty if that entry was just removed, or if the
    /// index of its segment had to be built first.
    fn fill(&mut self) -> Result<(), ReadError> {
        let Some(Location { mut segment, stretch }) = self.published.locate(self.next) else {
            return Ok(());
        };
        let Some(stretch) = stretch else {
            let extents = scan_extents(&segment)?;
            self.published.with_segment(segment.sequence, |published| {
                published.extents.get_or_init(|| extents);
            });
            return Ok(());
        };
        let (begin, last) = stretch?;
        if let Some((_, walked)) = self.walked.take_if(|(last, _)| *last == segment.sequence) {
            segment.walked = walked;
        }
        let through = last.min(self.next.saturating_add(BUFFER_ENTRIES_MAX - 1));
        let reader = SegmentReader { segment: &segment, lost: &BTreeMap::new() };
        self.buffer = reader.read(begin, self.next, through, BUFFER_BYTES_MAX)?.into_iter();
        self.walked = Some((segment.sequence, segment.walked));
        Ok(())
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, EntriesError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.error.is_some() { None } else { self.try_next().transpose() }
    }
}
