//! The [`Disk`] implementation for a real file system, based on `pwrite`, `fdatasync` and `flock`.
//!
//! New directories get mode 0700 and new files mode 0600, so that only their owner can access them
//! even with a permissive umask. Existing files and directories keep their modes.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{CWD, FallocateFlags, RenameFlags, renameat_with};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::copy_on_write::{unshare, write_in_place};
use crate::disk::{Disk, File, FileId, Lock};
use crate::platform;

/// The mode of new directories, which gives access only to the owner.
const DIRECTORY_MODE: u32 = 0o700;

/// The mode of new files.
const FILE_MODE: u32 = 0o600;

/// The number of bytes of a removed file that are freed in one step. On a file system that is
/// mounted with `discard`, a sync waits until the device has discarded all blocks that were just
/// freed. That can take 100 ms for a 64 MiB segment.
const FREED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// A reader keeps at most this many files open, and at most `1 / IDLE_FILES_DIVISOR` of the
/// process's descriptor limit. A server reserves the same number when it limits its connections.
const IDLE_FILES_MAX: u64 = 256;
const IDLE_FILES_DIVISOR: u64 = 8;

/// One directory of a real file system.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    /// The open directory. Changes to its entries are durable only after an `fsync` of it.
    directory: fs::File,
    read_ahead: platform::ReadAhead,
}

impl RealDisk {
    /// Opens a directory, creating it and its missing parents durably.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Arc<dyn Disk>> {
        let path = path.as_ref().to_path_buf();
        create_directories(&path)?;
        let directory = fs::File::open(&path)?;
        Ok(Arc::new(RealDisk { path, directory, read_ahead: Default::default() }))
    }
}

/// Creates `path` and its missing parents, and syncs the parent of each. If a crash lost the entry
/// of a directory, all files in that directory would be lost too.
fn create_directories(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create_directories(parent)?;
    match create_private_directory(path) {
        Ok(()) => write_in_place(&fs::File::open(path)?),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(io::Error::new(error.kind(), "not a directory"));
        }
        Err(error) => return Err(error),
    }
    fs::File::open(parent)?.sync_all()
}

/// Creates a directory that only its owner can access.
fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(DIRECTORY_MODE).create(path)?;
    // A umask that is meant for files, such as 0177, clears the owner's search permission.
    let permissions = fs::metadata(path)?.permissions();
    if permissions.mode() & DIRECTORY_MODE != DIRECTORY_MODE {
        fs::set_permissions(path, fs::Permissions::from_mode(DIRECTORY_MODE))?;
    }
    Ok(())
}

/// The options for opening a file that may have to be created.
fn new_file_options() -> fs::OpenOptions {
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true).mode(FILE_MODE);
    options
}

/// Truncates an unlinked file to zero length in steps. Each step is synced, so that the file system
/// does not free all blocks in one journal commit. A file that still has a hard link, for example
/// from a backup, is left unchanged.
pub fn free_gradually(file: &fs::File) -> io::Result<()> {
    let about = file.metadata()?;
    let mut left = if about.nlink() == 0 { about.len() } else { 0 };
    while left > 0 {
        left = left.saturating_sub(FREED_BYTES_MAX);
        file.set_len(left)?;
        file.sync_all()?;
    }
    Ok(())
}

/// See [`Disk::idle_files_max`]. It is not cached, because a server raises its limit as it starts.
pub(crate) fn idle_files_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    IDLE_FILES_MAX.min(limit / IDLE_FILES_DIVISOR) as usize
}

/// The names of all files in a directory, sorted.
pub(crate) fn file_names(path: &Path) -> io::Result<Vec<String>> {
    names_of(path, fs::FileType::is_file)
}

/// The names of all directories in a directory, sorted.
pub(crate) fn directory_names(path: &Path) -> io::Result<Vec<String>> {
    names_of(path, fs::FileType::is_dir)
}

pub(crate) fn other_names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for item in fs::read_dir(path)? {
        let item = item?;
        let (kind, name) = (item.file_type()?, item.file_name());
        if !(kind.is_file() || kind.is_dir()) || name.to_str().is_none() {
            names.push(name.to_string_lossy().into_owned());
        }
    }
    Ok(names)
}

fn names_of(path: &Path, wanted: fn(&fs::FileType) -> bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for item in fs::read_dir(path)? {
        let item = item?;
        if wanted(&item.file_type()?)
            && let Ok(name) = item.file_name().into_string()
        {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        file_names(&self.path)
    }

    fn subdirectories(&self) -> io::Result<Vec<String>> {
        directory_names(&self.path)
    }

    fn other_names(&self) -> io::Result<Vec<String>> {
        other_names(&self.path)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let file = fs::OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        Ok(Box::new(RealFile::new(file)))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let file = new_file_options().create_new(true).open(self.path.join(name))?;
        Ok(Box::new(RealFile::new(file)))
    }

    fn file_id(&self, name: &str) -> io::Result<FileId> {
        platform::file_id(&self.path.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn rename_new(&self, from: &str, to: &str) -> io::Result<()> {
        rename_new(&self.path.join(from), &self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        let file = fs::OpenOptions::new().write(true).open(self.path.join(name));
        self.remove(name)?;
        // The unlink must be durable before the truncation, or a power failure could restore the
        // name of a truncated file. The sync uses a new descriptor because an error is reported
        // only once per descriptor, and callers of `Disk::sync` must not miss it.
        let is_gone = fs::File::open(&self.path).and_then(|directory| directory.sync_all());
        // After a failure, the space is freed when the last descriptor of the file is closed.
        let _ = is_gone.and(file).and_then(|file| free_gradually(&file));
        Ok(())
    }

    fn read_ahead(&self, name: &str, offset: u64, bytes: u64) {
        // The read itself reports any error.
        let _ = self.read_ahead.announce(&self.directory, name, (offset, bytes));
    }

    fn idle_files_max(&self) -> usize {
        idle_files_max()
    }

    fn sync(&self) -> io::Result<()> {
        self.directory.sync_all()
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        let mut options = new_file_options();
        let file = options.create(true).truncate(false).open(self.path.join(name))?;
        match file.try_lock() {
            Ok(()) => Ok(Lock::new(LockedFile(file))),
            Err(fs::TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        RealDisk::open(self.path.join(name))
    }

    fn room(&self) -> io::Result<u64> {
        let statistics = rustix::fs::fstatvfs(&self.directory)?;
        Ok(statistics.f_bavail.saturating_mul(statistics.f_frsize))
    }

    fn path(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }
}

/// A file that is explicitly unlocked when it is dropped. Closing it is not enough, because a child
/// process shares the descriptor, and therefore the lock, between `fork` and `exec`.
#[derive(Debug)]
pub(crate) struct LockedFile(pub(crate) fs::File);

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, the lock is released when the last descriptor is closed.
        let _ = self.0.unlock();
    }
}

#[derive(Debug)]
pub(crate) struct RealFile {
    file: fs::File,
    can_preallocate: OnceLock<bool>,
}

impl RealFile {
    pub(crate) fn new(file: fs::File) -> RealFile {
        RealFile { file, can_preallocate: OnceLock::new() }
    }

    pub(crate) fn as_file(&self) -> &fs::File {
        &self.file
    }
}

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    #[cfg(target_os = "linux")]
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> bool {
        let (bytes, flags) = (buffer.len(), rustix::io::ReadWriteFlags::NOWAIT);
        let buffers = &mut [io::IoSliceMut::new(buffer)];
        rustix::io::preadv2(&self.file, buffers, offset, flags) == Ok(bytes)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.file.write_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, bytes) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
            result => Ok(result?),
        }
    }

    fn can_preallocate(&self) -> bool {
        *self.can_preallocate.get_or_init(|| platform::can_preallocate(&self.file))
    }

    fn unshare(&self) -> io::Result<()> {
        unshare(&self.file)?;
        platform::fill_holes(self, &self.file)
    }

    fn open_direct(&self) -> io::Result<Box<dyn File>> {
        Ok(Box::new(RealFile::new(platform::open_direct(&self.file)?)))
    }

    fn drop_cache(&self) -> io::Result<()> {
        platform::drop_cache(&self.file, None)
    }

    fn release_cache_before(&self, offset: u64) {
        if let Some(bytes) = std::num::NonZeroU64::new(offset) {
            // This is only a hint, so a failure is harmless.
            let _ = platform::drop_cache(&self.file, Some(bytes));
        }
    }
}

/// Renames a file without replacing an existing one.
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`] if `to` exists. On a file system that has neither
/// `RENAME_NOREPLACE` nor hard links, a file that another process creates at the same moment is not
/// noticed. The lock of a log excludes that.
#[doc(hidden)]
pub fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {}
        result => return Ok(result?),
    }
    match fs::hard_link(from, to) {
        Ok(()) => fs::remove_file(from),
        Err(_) if to.symlink_metadata().is_ok() => Err(io::ErrorKind::AlreadyExists.into()),
        Err(_) => fs::rename(from, to),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_removed_gradually_is_gone_with_its_space() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        for bytes in [0, 1, FREED_BYTES_MAX, 2 * FREED_BYTES_MAX + 1] {
            let file = disk.create("segment").unwrap();
            file.set_len(bytes).unwrap();
            disk.remove_gradually("segment").unwrap();
            assert_eq!(disk.list().unwrap(), [""; 0]);
            assert_eq!(file.len().unwrap(), 0, "of {bytes} bytes");
        }
        let missing = disk.remove_gradually("segment").unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn what_is_new_is_for_its_owner_alone_and_what_is_there_keeps_its_mode() {
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let directory = tempfile::tempdir().unwrap();
        // Earlier versions created directories and files with the default modes.
        let old = directory.path().join("old");
        fs::create_dir(&old).unwrap();
        fs::write(old.join("00.log"), "entries").unwrap();
        fs::set_permissions(&old, fs::Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(old.join("00.log"), fs::Permissions::from_mode(0o644)).unwrap();

        let path = old.join("data/s1");
        let disk = RealDisk::open(&path).unwrap();
        disk.create("01.log").unwrap();
        let _lock = disk.lock("lock").unwrap();
        disk.subdirectory("snapshots").unwrap();
        assert_eq!([mode(path.parent().unwrap()), mode(&path)], [0o700; 2]);
        assert_eq!(mode(&path.join("snapshots")), 0o700);
        assert_eq!([mode(&path.join("01.log")), mode(&path.join("lock"))], [0o600; 2]);

        let disk = RealDisk::open(&old).unwrap();
        assert_eq!(disk.open("00.log").unwrap().len().unwrap(), 7);
        assert_eq!([mode(&old), mode(&old.join("00.log"))], [0o755, 0o644]);
    }

    /// The cloned descriptor simulates a child process between `fork` and `exec`.
    #[test]
    fn a_lock_ends_though_somebody_else_has_its_file_open() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("LOCK");
        let file = new_file_options().create(true).open(&path).unwrap();
        file.try_lock().unwrap();
        let inherited = file.try_clone().unwrap();
        drop(LockedFile(file));
        RealDisk::open(directory.path()).unwrap().lock("LOCK").unwrap();
        drop(inherited);
    }

    #[test]
    fn a_copy_under_another_name_stays_whole() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        disk.create("snapshot").unwrap().set_len(100).unwrap();
        fs::hard_link(directory.path().join("snapshot"), directory.path().join("copy")).unwrap();
        disk.remove_gradually("snapshot").unwrap();
        assert_eq!(disk.open("copy").unwrap().len().unwrap(), 100);
    }
}
