//! A [`Disk`] that never creates, writes, renames or removes a file. It also works on a read-only
//! mount.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use crate::disk::{Disk, File, FileId, Lock};
use crate::platform::{FileMap, file_id};
use crate::real_disk::LockedFile;
use crate::real_disk::{RealFile, directory_names, file_names, idle_files_max, other_names};
use crate::sync::locked;

/// Read-only access to an existing directory of a real file system.
///
/// Every modifying operation fails with [`io::ErrorKind::ReadOnlyFilesystem`]. Locks are shared:
/// several readers can hold one at the same time, but not together with a writer.
#[derive(Debug)]
pub struct ReadOnlyDisk {
    path: PathBuf,
    bytes_read: Arc<AtomicU64>,
    /// The lock file, while the lock is held.
    lock: Mutex<Weak<LockedFile>>,
}

impl ReadOnlyDisk {
    /// Opens an existing directory. Fails if it does not exist.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Arc<ReadOnlyDisk>> {
        let path = path.as_ref();
        ReadOnlyDisk::counting(path, Arc::default()).map_err(|error| match error.kind() {
            kind @ (io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                io::Error::new(kind, format!("{}: {error}", path.display()))
            }
            _ => error,
        })
    }

    fn counting(path: &Path, bytes_read: Arc<AtomicU64>) -> io::Result<Arc<ReadOnlyDisk>> {
        if !fs::metadata(path)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let lock = Mutex::default();
        Ok(Arc::new(ReadOnlyDisk { path: path.to_path_buf(), bytes_read, lock }))
    }

    /// The number of bytes read from this directory and its subdirectories, for progress reports.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    fn open_file(&self, name: &str, sealed: Option<Sealed>) -> io::Result<Box<dyn File>> {
        let file = RealFile::new(fs::File::open(self.path.join(name))?);
        Ok(Box::new(ReadOnlyFile { file, bytes_read: Arc::clone(&self.bytes_read), sealed }))
    }
}

fn refused<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for ReadOnlyDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        file_names(&self.path)
    }

    fn other_names(&self) -> io::Result<Vec<String>> {
        other_names(&self.path)
    }

    fn subdirectories(&self) -> io::Result<Vec<String>> {
        directory_names(&self.path)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.open_file(name, None)
    }

    /// Uses a memory map only if the lock is held. A directory without a lock file is a copy, and
    /// nothing prevents other programs from changing its files while they are mapped.
    fn open_sealed(&self, name: &str) -> io::Result<Box<dyn File>> {
        let lock = locked(&self.lock).upgrade();
        self.open_file(name, lock.map(|lock| Sealed { map: FileMap::default(), _lock: lock }))
    }

    fn create(&self, _: &str) -> io::Result<Box<dyn File>> {
        refused()
    }

    fn file_id(&self, name: &str) -> io::Result<FileId> {
        file_id(&self.path.join(name))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        refused()
    }

    fn rename_new(&self, _: &str, _: &str) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        refused()
    }

    fn idle_files_max(&self) -> usize {
        idle_files_max()
    }

    /// Nothing was changed, so there is nothing to make durable.
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    /// Takes a shared lock. If the lock file does not exist, no writer has the directory open.
    fn lock(&self, name: &str) -> io::Result<Lock> {
        let file = match fs::File::open(self.path.join(name)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Lock::new(())),
            Err(error) => return Err(error),
        };
        match file.try_lock_shared() {
            Ok(()) => {
                let file = Arc::new(LockedFile(file));
                *locked(&self.lock) = Arc::downgrade(&file);
                Ok(Lock::new(file))
            }
            Err(fs::TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    /// The disk of a subdirectory, which must exist.
    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        Ok(ReadOnlyDisk::counting(&self.path.join(name), Arc::clone(&self.bytes_read))?)
    }

    fn room(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn path(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }
}

#[derive(Debug)]
struct ReadOnlyFile {
    file: RealFile,
    bytes_read: Arc<AtomicU64>,
    sealed: Option<Sealed>,
}

/// The memory map of a sealed file, and the lock that keeps writers away from it.
#[derive(Debug)]
struct Sealed {
    map: FileMap,
    /// Held for as long as the file is mapped.
    _lock: Arc<LockedFile>,
}

impl File for ReadOnlyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let sealed = self.sealed.as_ref();
        let mapped = sealed.and_then(|it| it.map.read_at(self.file.as_file(), buffer, offset));
        let count = match mapped {
            Some(count) => count,
            None => self.file.read_at(buffer, offset)?,
        };
        self.bytes_read.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        refused()
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        refused()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.file.drop_cache()
    }
}
