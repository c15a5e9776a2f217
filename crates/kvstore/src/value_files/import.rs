//! Puts the values of another store into files, as fast as the disk allows.
//!
//! A value that the catalog of an earlier import has stays in its file. Threads write the other
//! values, and verify the earlier files, while the caller continues to read.
//!
//! The names of the values decide where a file ends. Members with nearly the same data therefore
//! write mostly the same files, and need not send them to each other.

use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::thread::{self, JoinHandle};

use super::catalog::{Catalog, Entry, Name};
use super::checkpoint::RestoredFiles;
use super::flush::Batch;
use super::value::StoredValue;
use super::{ValueFiles, locked};

/// An import that is in progress.
#[derive(Debug)]
pub struct ValueImport {
    earlier: RestoredFiles,
    verdicts: Arc<Verdicts>,
    /// Each value with its name and its CRC-32C.
    added: Vec<(Name, u32, Arc<StoredValue>)>,
    reused_bytes: u64,
    batch: Batch,
    batch_bytes: u64,
    is_batch_complete: bool,
    /// It is dropped before the writers, which wait for its end.
    batches: Option<SyncSender<Batch>>,
    writers: Writers,
}

/// Whether each file of a catalog is intact.
#[derive(Debug)]
struct Verdicts {
    catalog: Arc<Catalog>,
    /// The first thread that needs a verdict reads the file.
    files: Vec<(AtomicBool, OnceLock<bool>)>,
}

/// The threads must end with the import, so that none writes to a directory that was cleared.
#[derive(Debug)]
struct Writers(Vec<JoinHandle<io::Result<()>>>);

impl Verdicts {
    fn is_intact(&self, position: usize) -> bool {
        self.files.get(position).zip(self.catalog.listed.get(position)).is_some_and(
            |((is_claimed, verdict), file)| {
                is_claimed.store(true, Relaxed);
                *verdict.get_or_init(|| file.verify().is_ok())
            },
        )
    }

    /// Verifies the files that no other thread has begun, until the import ends.
    fn verify_ahead(verdicts: &Weak<Verdicts>) {
        for position in 0.. {
            let Some(verdicts) = verdicts.upgrade() else { return };
            let Some((is_claimed, _)) = verdicts.files.get(position) else { return };
            if !is_claimed.swap(true, Relaxed) {
                verdicts.is_intact(position);
            }
        }
    }
}

impl Writers {
    /// Waits for all of them, and returns the first error.
    fn join(&mut self) -> io::Result<()> {
        let join = |writer: JoinHandle<_>| writer.join().unwrap_or_else(|it| resume_unwind(it));
        self.0.drain(..).map(join).fold(Ok(()), Result::and)
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        let _ = self.join();
    }
}

impl ValueImport {
    /// Starts this many threads that write, and as many that verify.
    pub(crate) fn start(
        values: &Arc<ValueFiles>,
        catalog: Arc<Catalog>,
        threads: usize,
    ) -> io::Result<ValueImport> {
        let earlier = RestoredFiles::of_catalog(Arc::clone(values), Arc::clone(&catalog));
        let files = catalog.listed.iter().map(|_| Default::default()).collect();
        let (batches, queue) = mpsc::sync_channel(0);
        let mut import = ValueImport {
            earlier,
            verdicts: Arc::new(Verdicts { catalog, files }),
            added: Vec::new(),
            reused_bytes: 0,
            batch: Batch::new(),
            batch_bytes: 0,
            is_batch_complete: false,
            batches: Some(batches),
            writers: Writers(Vec::new()),
        };
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..threads {
            let (values, queue) = (Arc::clone(values), Arc::clone(&queue));
            let next = move || locked(&queue).recv().ok();
            let write = move || std::iter::from_fn(next).try_for_each(|it| write(&values, &it));
            import.writers.0.push(thread::Builder::new().name("import-write".into()).spawn(write)?);
            let verdicts = Arc::downgrade(&import.verdicts);
            let verify = move || Verdicts::verify_ahead(&verdicts);
            thread::Builder::new().name("import-verify".into()).spawn(verify)?;
        }
        Ok(import)
    }

    pub(crate) fn files(&self) -> &Arc<ValueFiles> {
        self.earlier.values()
    }

    /// Takes a value that follows `head`. `name` gets its length and its CRC-32.
    pub(crate) fn add(
        &mut self,
        head: Box<[u8]>,
        value: &[u8],
        name: impl FnOnce((u32, u32)) -> Name,
    ) -> Arc<StoredValue> {
        let content = (value.len() as u32, crc32fast::hash(value));
        let (name, check) = (name(content), crc32c::crc32c(value));
        let found = self.verdicts.catalog.find(&name).filter(|entry| {
            entry.check == check && self.verdicts.is_intact(entry.reference.position())
        });
        let stored = StoredValue::new(self.files(), head, content);
        if let Some(place) = found.and_then(|entry| self.earlier.place(entry.reference)) {
            stored.move_to(place);
            self.reused_bytes += value.len() as u64;
        } else {
            self.batch.push((Arc::clone(&stored), Some(Arc::from(value))));
            self.batch_bytes += value.len() as u64;
            // Files have 0.5 to 2 times the usual size, and that size on average.
            let half = self.files().options.file_bytes / 2;
            let is_end = u128::from_le_bytes(name) % u128::from(half.max(1)) < value.len() as u128;
            self.is_batch_complete = self.batch_bytes >= if is_end { half } else { 4 * half };
        }
        self.added.push((name, check, Arc::clone(&stored)));
        stored
    }

    /// Passes the values to a thread if they fill a file. It waits while all threads are busy.
    pub(crate) fn flush_if_due(&mut self) -> io::Result<()> {
        if !self.is_batch_complete {
            return Ok(());
        }
        // A writer ends early only after an error.
        let has_failed = self.writers.0.iter().any(JoinHandle::is_finished);
        (self.batch_bytes, self.is_batch_complete) = (0, false);
        let batch = std::mem::take(&mut self.batch);
        if has_failed || self.batches.as_ref().is_none_or(|it| it.send(batch).is_err()) {
            self.batches = None;
            self.writers.join()?;
            return Err(io::Error::other("an earlier write has failed"));
        }
        Ok(())
    }

    /// The size of the values that were found in earlier files.
    pub(crate) fn reused_bytes(&self) -> u64 {
        self.reused_bytes
    }

    /// Writes the remaining values. No value can be read before this has succeeded.
    pub(crate) fn finish(mut self) -> io::Result<Catalog> {
        self.batches.take().ok_or_else(|| io::Error::other("an earlier write has failed"))?;
        if !self.batch.is_empty() {
            write(self.files(), &self.batch)?;
        }
        self.writers.join()?;
        let listed = ValueFiles::files_of(self.added.iter().map(|(.., value)| value));
        let files = self.files().checkpoint_files(&listed).ok_or(io::ErrorKind::NotFound)?;
        let entry = |(name, check, value): &(Name, u32, Arc<StoredValue>)| {
            Some(Entry { name: *name, check: *check, reference: files.reference(value)? })
        };
        let mut entries = Vec::from_iter(self.added.iter().filter_map(entry));
        entries.sort_unstable_by_key(|entry| entry.name);
        Ok(Catalog { listed, header_sizes: files.header_sizes().to_vec(), entries })
    }
}

fn write(values: &ValueFiles, batch: &Batch) -> io::Result<()> {
    values.write(batch, None, &|_| {}).map(drop)
}
