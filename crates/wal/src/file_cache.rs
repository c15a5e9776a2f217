//! A least recently used (LRU) cache of open segment files. A log that is never compacted may have
//! thousands of sealed segments, and open files count against the same descriptor limit as sockets.
//!
//! [`FileCache`] wraps the log's disk. A file that is opened through it may be closed at any time,
//! and is reopened on demand. A file that is created through it bypasses the cache, so writes to a
//! new segment never wait for the cache or reopen the file.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};

use crate::disk::{Disk, File, Lock};
use crate::sync::locked;

/// The maximum number of open files in the cache. Files with unsynced writes stay open in addition.
pub(crate) const OPEN_FILES_MAX: usize = 32;

/// The error for a file that could not be reopened, for example for lack of descriptors or memory.
/// It does not imply that the file is corrupt.
#[derive(Debug, thiserror::Error)]
#[error("cannot reopen the file: {0}")]
struct NotOpened(io::Error);

/// Whether a read failed because its file could not be reopened.
pub(crate) fn is_not_opened(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<NotOpened>())
}

/// A disk that keeps only its most recently used files open.
#[derive(Debug)]
pub(crate) struct FileCache {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    disk: Arc<dyn Disk>,
    /// The open files, from least to most recently used.
    open: Mutex<VecDeque<(String, Arc<dyn File>)>>,
}

impl Shared {
    /// Returns the file `name`, and opens it if it is not cached.
    ///
    /// The file is opened under the mutex. If it is removed concurrently, either the open fails or
    /// the file is cached before [`Shared::forget`] runs, so a removed file never stays cached.
    fn get(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut open = locked(&self.open);
        let known = open.iter().rposition(|(other, _)| other == name);
        let (name, file) = match known.and_then(|at| open.remove(at)) {
            Some(known) => known,
            None => {
                // Eviction comes first, so that the limit is never exceeded.
                while open.len() >= OPEN_FILES_MAX {
                    open.pop_front();
                }
                (name.to_owned(), self.disk.open(name)?.into())
            }
        };
        open.push_back((name, Arc::clone(&file)));
        Ok(file)
    }

    fn forget(&self, name: &str) {
        locked(&self.open).retain(|(other, _)| other != name);
    }
}

impl FileCache {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> FileCache {
        FileCache { shared: Arc::new(Shared { disk, open: Mutex::new(VecDeque::new()) }) }
    }

    /// Returns a handle that keeps the file open even after it is evicted from the cache.
    pub(crate) fn hold(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.shared.get(name)
    }

    /// Opens the file that `name` currently refers to, bypassing the cache.
    pub(crate) fn open_anew(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.shared.disk.open(name)?.into())
    }

    /// Returns a handle that opens the file on demand. This call performs no I/O.
    pub(crate) fn file(&self, name: String) -> CachedFile {
        CachedFile { shared: Arc::clone(&self.shared), name, unsynced: Mutex::new(None) }
    }
}

impl Disk for FileCache {
    fn list(&self) -> io::Result<Vec<String>> {
        self.shared.disk.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.shared.get(name)?;
        Ok(Box::new(self.file(name.to_owned())))
    }

    /// Bypasses the cache. The file stays open until the caller drops it.
    fn open_sealed(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.shared.disk.open_sealed(name)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.shared.disk.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let result = self.shared.disk.rename(from, to);
        [from, to].iter().for_each(|name| self.shared.forget(name));
        result
    }

    fn rename_new(&self, from: &str, to: &str) -> io::Result<()> {
        let result = self.shared.disk.rename_new(from, to);
        [from, to].iter().for_each(|name| self.shared.forget(name));
        result
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let result = self.shared.disk.remove(name);
        // The space of a removed file is not freed while the file is open.
        self.shared.forget(name);
        result
    }

    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        let result = self.shared.disk.remove_gradually(name);
        self.shared.forget(name);
        result
    }

    fn sync(&self) -> io::Result<()> {
        self.shared.disk.sync()
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        self.shared.disk.lock(name)
    }

    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        self.shared.disk.subdirectory(name)
    }

    fn room(&self) -> io::Result<u64> {
        self.shared.disk.room()
    }

    fn path(&self, name: &str) -> String {
        self.shared.disk.path(name)
    }
}

/// A file that is opened on demand.
///
/// Invariant: a file with unsynced writes stays open. The kernel reliably reports a writeback error
/// only to descriptors that were open when it occurred, so an `fsync` on a new descriptor could
/// succeed although data was lost.
#[derive(Debug)]
pub(crate) struct CachedFile {
    shared: Arc<Shared>,
    name: String,
    unsynced: Mutex<Option<Arc<dyn File>>>,
}

impl CachedFile {
    fn get(&self) -> io::Result<Arc<dyn File>> {
        match &*locked(&self.unsynced) {
            Some(file) => Ok(Arc::clone(file)),
            None => self
                .shared
                .get(&self.name)
                .map_err(|error| io::Error::new(error.kind(), NotOpened(error))),
        }
    }

    /// Returns the file for a modification, and keeps it open until the next successful sync.
    fn get_for_write(&self) -> io::Result<Arc<dyn File>> {
        let file = self.get()?;
        *locked(&self.unsynced) = Some(Arc::clone(&file));
        Ok(file)
    }

    fn synced(&self, result: io::Result<()>) -> io::Result<()> {
        if result.is_ok() {
            *locked(&self.unsynced) = None;
        }
        result
    }
}

impl File for CachedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.get()?.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.get_for_write()?.write_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        let result = self.get()?.sync_data();
        self.synced(result)
    }

    fn sync_all(&self) -> io::Result<()> {
        let result = self.get()?.sync_all();
        self.synced(result)
    }

    fn len(&self) -> io::Result<u64> {
        self.get()?.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.get_for_write()?.set_len(len)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.get_for_write()?.allocate(bytes)
    }

    fn unshare(&self) -> io::Result<()> {
        self.get_for_write()?.unshare()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.get()?.drop_cache()
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests {
    use super::*;
    use crate::disk::write_all_at;
    use crate::sim_disk::{OperationKind, SimDisk};

    fn many(medium: &SimDisk, count: usize) -> (FileCache, Vec<Box<dyn File>>) {
        let cache = FileCache::new(medium.disk());
        let names = (0..count).map(|number| format!("{number}"));
        let files = names.map(|name| {
            let made = cache.create(&name).unwrap();
            write_all_at(&*made, name.as_bytes(), 0).unwrap();
            cache.open(&name).unwrap()
        });
        let files = files.collect();
        (cache, files)
    }

    #[test]
    fn few_files_are_open_and_all_of_them_can_be_read() {
        let medium = SimDisk::new();
        let (cache, files) = many(&medium, 3 * OPEN_FILES_MAX);
        for _ in 0..2 {
            for (number, file) in files.iter().enumerate() {
                let mut byte = [0];
                file.read_at(&mut byte, 0).unwrap();
                assert_eq!(byte[0], number.to_string().as_bytes()[0]);
                assert!(locked(&cache.shared.open).len() <= OPEN_FILES_MAX);
            }
        }
        let opened = medium.count(Some(OperationKind::Open));
        for _ in 0..10 {
            for file in &files[..OPEN_FILES_MAX] {
                file.len().unwrap();
            }
        }
        let again = medium.count(Some(OperationKind::Open)) - opened;
        assert!(again <= OPEN_FILES_MAX as u64, "what is used stays open: {again}");
    }

    #[test]
    fn what_was_written_stays_open_until_it_is_synced() {
        let medium = SimDisk::new();
        let (cache, files) = many(&medium, 2 * OPEN_FILES_MAX);
        files[0].write_at(b"x", 0).unwrap();
        let held = Arc::downgrade(locked(&cache.shared.open).back().map(|(_, it)| it).unwrap());
        files[1..].iter().for_each(|file| assert!(file.len().unwrap() > 0));
        assert!(held.upgrade().is_some(), "a sync has to be told what became of the write");
        files[0].sync_data().unwrap();
        files[1..].iter().for_each(|file| assert!(file.len().unwrap() > 0));
        assert!(held.upgrade().is_none());
    }

    #[test]
    fn a_removed_file_is_let_go_of_and_whoever_holds_it_reads_on() {
        let medium = SimDisk::new();
        let (cache, files) = many(&medium, 2);
        let held = cache.hold("0").unwrap();
        cache.remove("0").unwrap();
        assert_eq!(held.len().unwrap(), 1);
        assert_eq!(files[0].len().unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
