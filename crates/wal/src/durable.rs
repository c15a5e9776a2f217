//! The simple interface of a [`Committer`]: open a directory, append payloads, read them and drop
//! them. Every change is durable when its call returns, so the caller handles no tickets or terms.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::committer::Committer;
use crate::entries::Reader;
use crate::entry::Entry;
use crate::error::{Failure, OpenError, WalError, WriteError};
use crate::inbox::AppendFuture;
use crate::open::Recovery;
use crate::options::Options;
use crate::published::Published;
use crate::real_disk::RealDisk;
use crate::wal::Wal;

impl Committer {
    /// Opens the log in `directory` with [`Wal::open_or_create`], and starts a committer for it.
    /// The directory and its parents are created if they are missing. A log with corrupt payloads
    /// or a torn last batch opens: check [`recovery`](Committer::recovery).
    pub fn open(directory: impl AsRef<Path>, options: Options) -> Result<Committer, OpenError> {
        let path = directory.as_ref().display().to_string();
        options.validate()?;
        let disk = RealDisk::open(directory)
            .map_err(|error| Failure::new("open the log directory", &path, error))?;
        let (wal, recovery) = Wal::open_or_create(disk, options)?;
        let mut committer =
            Committer::new(wal).map_err(|error| Failure::new("start threads for", &path, error))?;
        committer.recovery = recovery;
        Ok(committer)
    }

    /// What [`open`](Committer::open) found in an existing log: corrupt payloads, and whether it
    /// removed a torn last batch. `None` for a new log, or if the caller opened the [`Wal`].
    pub fn recovery(&self) -> Option<&Recovery> {
        self.recovery.as_ref()
    }

    /// Appends one entry, blocks until it is durable, and returns its index.
    ///
    /// The entry gets tag 0 and the term of the entry before it. Concurrent appends share one sync.
    /// If another caller truncates or resets the log, it can remove this entry like any other,
    /// even before this call returns.
    pub fn append_durable(&self, payload: impl Into<Bytes>) -> Result<u64, WriteError> {
        let entry = Entry::new(0, 0, 0, payload);
        let (state, staged) = self.shared.stage(|last| entry.clone().into_append_after(last));
        let (ticket, last) = match staged {
            Ok(staged) => staged,
            Err(source) => {
                self.shared.release(state);
                return Err(WriteError::rejected(&self.shared.path, source));
            }
        };
        let committed = self.shared.commit(state, ticket);
        committed.map_err(|source| WriteError::unconfirmed(&self.shared.path, source))?;
        Ok(last.index)
    }

    /// Like [`append_durable`](Committer::append_durable), but returns a future and never blocks.
    ///
    /// This call queues the append, so entries get their indexes in the order of the calls, not in
    /// the order of polling. The queue keeps one payload for each pending future: limit the number
    /// of futures to limit memory. See [`AppendFuture`] for the effect of dropping one.
    pub fn append_durable_async(&self, payload: impl Into<Bytes>) -> AppendFuture {
        self.shared.inbox.submit(Entry::new(0, 0, 0, payload))
    }

    /// Removes the entries up to and including index `through`, and blocks until that is durable.
    ///
    /// The other entries keep their indexes, and no index is used again. A segment file is deleted
    /// in the background once it is full and a call has removed all its entries.
    pub fn drop_prefix_durable(&self, through: u64) -> Result<(), WriteError> {
        let path = &self.shared.path;
        let mut state = self.shared.lock();
        let staged = self.shared.act(&mut state, |wal| wal.drop_prefix(through));
        let ticket = match staged.unwrap_or(Err(WalError::Stopped)) {
            Ok(ticket) => ticket,
            Err(source) => {
                self.shared.release(state);
                return Err(WriteError::NotDropped { path: path.clone(), source });
            }
        };
        self.shared.commit(state, ticket).map_err(|source| WriteError::unconfirmed(path, source))
    }

    /// Returns a handle that reads durable entries without blocking writers.
    ///
    /// Only the first call takes the writers' lock.
    pub fn reader(&self) -> Reader {
        let closed = || Reader { published: Arc::new(Published::closed(self.shared.path.clone())) };
        let first = || self.shared.lock().wal.as_ref().map_or_else(closed, Wal::reader);
        self.reader.get_or_init(first).clone()
    }
}
