//! Writes pending values to files, and slows commands down if that falls behind.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard, Weak};

use raft::storage::AddOptions;

use super::file::{Content, ValueFile};
use super::value::{Place, StoredValue};
use super::{ValueFiles, locked};

/// Commands wait when the values of this many files are pending.
const PENDING_FILES_MAX: u64 = 3;

/// A checkpoint contains the pending values itself if they are less than this part of a file. A
/// small store therefore has no value files.
const SMALL_FILE_DIVISOR: u64 = 8;

/// Values with their pieces. A value without a piece gets the place of the one before it.
pub(super) type Batch = Vec<(Arc<StoredValue>, Option<Arc<[u8]>>)>;

impl ValueFiles {
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.counters.pending_bytes.load(Relaxed)
    }

    /// Whether the pending values fill a file.
    pub(crate) fn can_flush(&self) -> bool {
        self.pending_bytes() >= self.options.file_bytes
    }

    /// Whether no further value should be inserted before a [`flush`](Self::flush).
    pub(crate) fn must_flush(&self) -> bool {
        self.pending_bytes() > self.pending_bytes_max.load(Relaxed)
    }

    /// How many more bytes may become pending before commands wait.
    pub(crate) fn pending_room(&self) -> u64 {
        self.pending_bytes_max.load(Relaxed).saturating_sub(self.pending_bytes())
    }

    /// How much of the next file is still to be written.
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.options.file_bytes.saturating_sub(self.flush_progress_bytes.load(Relaxed))
    }

    /// If far more than the limit is pending, such as after an upgrade, commands do not wait for
    /// all of it. Each flush admits half of what it has written.
    pub(super) fn renew_pending_limit(&self) {
        let file_bytes = self.options.file_bytes;
        let limit = (PENDING_FILES_MAX * file_bytes).max(self.pending_bytes() + file_bytes / 2);
        self.pending_bytes_max.store(limit, Relaxed);
    }

    /// Like [`flush_before`](Self::flush_before), unless a checkpoint has written the values
    /// meanwhile.
    pub(crate) fn flush_in_background(&self, checkpoint_bytes: u64) -> io::Result<()> {
        let _turn = locked(&self.flushing);
        let flushed = if self.can_flush() { self.flush_before(checkpoint_bytes) } else { Ok(()) };
        flushed.map_err(|error| io::Error::other(format!("cannot write a value file: {error}")))
    }

    /// Bounds the memory of a store that is being built. The store is intact even if the disk is
    /// full, because its values then stay in memory.
    pub(crate) fn flush_if_due(&self) {
        if self.must_flush() {
            let _ = self.flush();
        }
    }

    /// Like [`flush_if_due`](Self::flush_if_due), for a tool that must fail rather than keep all
    /// further values in memory.
    pub(crate) fn flush_scratch(&self) -> io::Result<()> {
        if self.pending_bytes() <= PENDING_FILES_MAX * self.options.file_bytes {
            return Ok(());
        }
        self.flush().map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write a temporary file: {error}"))
        })
    }

    /// Writes the values that a checkpoint should not contain. If that fails, it contains them.
    pub(crate) fn flush_for_checkpoint(&self, checkpoint_bytes: u64) {
        let _turn = locked(&self.flushing);
        let file_bytes = self.options.file_bytes;
        // Commands add further values meanwhile.
        for _ in 0..=self.pending_bytes() / file_bytes {
            if self.pending_bytes() <= file_bytes / SMALL_FILE_DIVISOR
                || self.flush_before(checkpoint_bytes).is_err()
            {
                break;
            }
        }
    }

    /// Writes all values that are pending now, and waits for the flushes of other threads.
    pub(super) fn flush_all(&self, checkpoint_bytes: u64) -> io::Result<()> {
        let _turn = locked(&self.flushing);
        let _others = self.writing.write();
        // The queue is written from its oldest value on.
        (0..=self.pending_bytes() / self.options.file_bytes)
            .try_for_each(|_| self.write_oldest(Some(checkpoint_bytes)))
    }

    /// Drops the entries of dead values. Neither a flush nor an eviction may ever reach them.
    pub(crate) fn trim_queues(&self) {
        self.backlog().retain(|value| value.strong_count() > 0);
        locked(&self.cached).trim();
    }

    /// All pending values.
    fn backlog(&self) -> MutexGuard<'_, VecDeque<Weak<StoredValue>>> {
        let mut backlog = locked(&self.backlog);
        let incoming = std::mem::take(&mut *locked(&self.incoming));
        backlog.extend(incoming);
        backlog
    }

    /// Writes the oldest pending values to one file. Several threads may do so at the same time.
    ///
    /// # Errors
    /// The disk is full or has failed. The values are then still pending.
    pub fn flush(&self) -> io::Result<()> {
        let _shared = self.writing.read();
        self.write_oldest(None)
    }

    /// Like [`flush`](Self::flush). On a full disk it uses the reserve, apart from what the next
    /// checkpoint needs without these values. The reserve would otherwise have to hold them twice,
    /// in that checkpoint and in the one that replaces it.
    pub(crate) fn flush_before(&self, checkpoint_bytes: u64) -> io::Result<()> {
        let _shared = self.writing.read();
        self.write_oldest(Some(checkpoint_bytes))
    }

    fn write_oldest(&self, checkpoint_bytes: Option<u64>) -> io::Result<()> {
        let batch = self.take_batch();
        if batch.is_empty() {
            return Ok(());
        }
        let on_progress = |share: f64| {
            let bytes = share * self.options.file_bytes as f64;
            self.flush_progress_bytes.store(bytes as u64, Relaxed);
        };
        let written = self.write(&batch, checkpoint_bytes, &on_progress);
        let values = batch.into_iter().map(|(value, _)| value);
        match &written {
            Ok(bytes) => {
                self.counters.flushed_bytes.fetch_add(*bytes, Relaxed);
                self.cache_all(values);
            }
            Err(_) => {
                let mut backlog = locked(&self.backlog);
                values.rev().for_each(|value| backlog.push_front(Arc::downgrade(&value)));
            }
        }
        self.renew_pending_limit();
        written.map(drop)
    }

    /// Leaves out the values that have died, which are therefore never written.
    fn take_batch(&self) -> Batch {
        let (mut backlog, mut batch, mut bytes) = (self.backlog(), Batch::new(), 0);
        while bytes < self.options.file_bytes
            && let Some(next) = backlog.pop_front()
        {
            let Some(value) = next.upgrade() else { continue };
            match value.pending() {
                Some(piece) => {
                    bytes += piece.len() as u64;
                    batch.push((value, Some(piece)));
                }
                // The collection has moved it just after its repair.
                None => self.cache_all([value].into_iter()),
            }
        }
        batch
    }

    /// Writes the file of a batch, and moves the values there. Returns the size of the file.
    /// It may use the reserve only if it knows the size of the next checkpoint.
    pub(super) fn write(
        &self,
        batch: &Batch,
        checkpoint_bytes: Option<u64>,
        on_progress: &dyn Fn(f64),
    ) -> io::Result<u64> {
        let values =
            batch.iter().filter_map(|(value, piece)| Some(value.value_in(piece.as_ref()?)));
        let content = Content::of(&Vec::from_iter(values))?;
        let mut how = AddOptions::default();
        (how.state_bytes, how.on_progress) = (checkpoint_bytes, Some(on_progress));
        how.is_urgent = self.pending_bytes() > self.options.file_bytes * 3 / 2;
        let added = self.attachments.add_parts(&content.parts(), how);
        // The progress must not count in addition to the values that now cease to be pending.
        on_progress(0.0);
        let attachment = added?;
        let mut file = Arc::new(ValueFile::new(attachment, content.header_bytes));
        self.update_files(|files| {
            // Equal content is the same attachment, whose live bytes must be counted in one place.
            match files.iter().find(|it| it.id() == file.id()) {
                Some(existing) => file = Arc::clone(existing),
                None => files.push(Arc::clone(&file)),
            }
            file.is_new.store(true, Relaxed);
            // A concurrent checkpoint must not treat the file as dead before its values arrive.
            file.live_bytes.fetch_add(1, Relaxed);
        });
        let groups = batch.chunk_by(|_, (_, piece)| piece.is_none());
        for (values, &(offset, bytes)) in groups.zip(&content.places) {
            let place = Place { file: Arc::clone(&file), offset, bytes };
            values.iter().for_each(|(value, _)| value.move_to(place.clone()));
        }
        file.live_bytes.fetch_sub(1, Relaxed);
        Ok(file.attachment().bytes())
    }
}
