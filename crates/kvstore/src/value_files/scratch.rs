//! Value files for a tool that builds a store only to write its snapshot, such as a restore. They
//! are consecutive parts of one temporary file, which needs no name, so a crash leaves nothing.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use raft::storage::Attachments;
use wal::disk::{Disk, File, Lock};

use super::{ValueFiles, ValueOptions, locked};

#[derive(Debug)]
struct ScratchDisk {
    file: Arc<fs::File>,
    parts: Mutex<BTreeMap<String, Part>>,
}

/// A part must be complete before the next one is created.
#[derive(Clone, Debug)]
struct Part {
    file: Arc<fs::File>,
    start: u64,
    bytes: Arc<AtomicU64>,
}

impl ValueFiles {
    /// Keeps values in `file`, which must be empty. Only one thread may flush them.
    #[must_use]
    pub fn scratch(file: fs::File) -> Arc<ValueFiles> {
        ValueFiles::scratch_with(file, ValueOptions { cache_bytes: 0, ..ValueOptions::default() })
    }

    /// Where these values are written.
    #[cfg(feature = "server")]
    pub(crate) fn attachments(&self) -> &Attachments {
        &self.attachments
    }

    pub(crate) fn scratch_with(file: fs::File, options: ValueOptions) -> Arc<ValueFiles> {
        let disk = ScratchDisk { file: Arc::new(file), parts: Mutex::default() };
        ValueFiles::new(&Attachments::standalone(Arc::new(disk), Arc::new(options)))
    }
}

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

impl Disk for ScratchDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(locked(&self.parts).keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(locked(&self.parts).get(name).ok_or(io::ErrorKind::NotFound)?.clone()))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let (file, start) = (Arc::clone(&self.file), self.file.metadata()?.len());
        locked(&self.parts).insert(name.to_owned(), Part { file, start, bytes: Arc::default() });
        self.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut parts = locked(&self.parts);
        let part = parts.remove(from).ok_or(io::ErrorKind::NotFound)?;
        parts.insert(to.to_owned(), part);
        Ok(())
    }

    fn rename_new(&self, _from: &str, _to: &str) -> io::Result<()> {
        unsupported()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        locked(&self.parts).remove(name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _name: &str) -> io::Result<Lock> {
        unsupported()
    }

    fn subdirectory(&self, _name: &str) -> io::Result<Arc<dyn Disk>> {
        unsupported()
    }

    fn room(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    fn path(&self, _name: &str) -> String {
        "the temporary file of values".to_owned()
    }
}

impl File for Part {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let left = usize::try_from(self.len()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let (buffer, _) = buffer.split_at_mut(left.min(buffer.len()));
        self.file.read_at(buffer, self.start + offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let written = self.file.write_at(buffer, self.start + offset)?;
        self.bytes.fetch_max(offset + written as u64, Relaxed);
        Ok(written)
    }

    // It need not be durable, but a later burst of writes would stall a server on the same disk.
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes.load(Relaxed))
    }

    fn set_len(&self, _bytes: u64) -> io::Result<()> {
        unsupported()
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
}
