//! The storage interface of the log.
//!
//! All storage I/O of this crate goes through [`Disk`] and [`File`], so that tests can substitute a
//! disk that injects lost writes, torn writes and I/O errors. [`RealDisk`](crate::RealDisk) is the
//! production implementation, and the `sim` feature provides a simulated one.

use std::any::Any;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;

/// One directory of files.
///
/// Names are plain file names without separators. A change to the directory (`create`, `rename`,
/// `rename_new`, `remove`) is guaranteed to be durable only after [`Disk::sync`] has returned.
pub trait Disk: Send + Sync + fmt::Debug {
    /// The sorted names of all files in the directory, excluding subdirectories.
    fn list(&self) -> io::Result<Vec<String>>;

    /// The sorted names of all subdirectories. The default implementation returns none.
    fn subdirectories(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// The names that neither [`list`](Disk::list) nor [`subdirectories`](Disk::subdirectories)
    /// returns, such as symbolic links. Invalid UTF-8 is replaced.
    fn other_names(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Opens a file for reading. The file must not be modified while the directory lock is held,
    /// which lets an implementation use a faster access method.
    fn open_sealed(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.open(name)
    }

    /// Creates a file that must not exist yet.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Returns the identity of the file that `name` currently refers to.
    ///
    /// Fails with [`io::ErrorKind::Unsupported`] if the disk cannot tell files apart.
    fn file_id(&self, name: &str) -> io::Result<FileId> {
        let _ = name;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Renames a file, replacing the target if there is one.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Renames a file without replacing an existing one.
    ///
    /// Fails with [`io::ErrorKind::AlreadyExists`], and changes nothing, if `to` exists.
    fn rename_new(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Open handles stay usable.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Removes a large file and frees its space in steps, so that syncs of other files are not
    /// delayed until all of it is freed.
    ///
    /// This may take a long time, and open handles may see the file shrink. The file is never
    /// truncated while it has its name, so even after a power failure it is either complete or
    /// absent.
    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }

    /// Hints that a range of a file will be read soon, so that the device can serve several reads
    /// in parallel. It does not wait for the data, and an implementation may ignore it.
    fn read_ahead(&self, name: &str, offset: u64, bytes: u64) {
        let _ = (name, offset, bytes);
    }

    /// The maximum number of idle files that a reader of many files may keep open.
    fn idle_files_max(&self) -> usize {
        0
    }

    /// Makes all changes to the directory durable (`fsync` of the directory).
    fn sync(&self) -> io::Result<()>;

    /// Takes an exclusive lock on the file `name`, which is created if it is missing.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] if the lock is already held, in this or another
    /// process. The lock is released when the returned guard is dropped or the process exits.
    fn lock(&self, name: &str) -> io::Result<Lock>;

    /// Opens a subdirectory. If it is missing, it is created and its name is made durable.
    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>>;

    /// The free space that is available to this process, in bytes.
    fn room(&self) -> io::Result<u64>;

    /// The full path of `name`, for use in messages.
    fn path(&self, name: &str) -> String;
}

/// Distinguishes a file from its copies. A rename or a reboot does not change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    /// The inode number, which the file system may reuse once the file is removed and closed.
    pub inode: u64,
    /// The creation time since the Unix epoch; zero if the file system does not record it.
    pub created: Duration,
}

/// The alignment of the offset, length and memory address of a write through
/// [`File::open_direct`].
pub const DIRECT_ALIGNMENT: usize = 512;

/// An open file. Offsets are absolute; there is no cursor.
pub trait File: Send + Sync + fmt::Debug {
    /// Reads up to `buffer.len()` bytes and returns their number. A short read is allowed, and zero
    /// means the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Fills `buffer` if that is possible without waiting for the disk, and returns whether it did.
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> bool {
        let _ = (buffer, offset);
        false
    }

    /// Writes up to `buffer.len()` bytes and returns their number. A short write is allowed.
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize>;

    /// Makes the contents durable, with the metadata that is needed to read them (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the contents and all metadata durable (`fsync`).
    fn sync_all(&self) -> io::Result<()>;

    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the length is zero.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Truncates or extends the file. New bytes read as zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Allocates space for the first `bytes` bytes, and extends the file if it is shorter. Existing
    /// contents are preserved, and later writes to that range cannot fail for lack of space.
    ///
    /// Fails with [`io::ErrorKind::Unsupported`], and changes nothing, if the file system cannot
    /// guarantee that.
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let _ = bytes;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether synced writes into space from [`allocate`](File::allocate) are durable and succeed
    /// even on a full disk. If not, the log allocates a segment by writing zeros.
    ///
    /// The first call may sync the file, and must be made while it has no unsynced writes.
    fn can_preallocate(&self) -> bool {
        false
    }

    /// Durably allocates private blocks for the holes in the file and for the ranges that it shares
    /// with a copy (reflink), so that overwriting them needs no free space. If the disk fills up,
    /// the remaining ranges are left unchanged.
    fn unshare(&self) -> io::Result<()> {
        Ok(())
    }

    /// Opens a second handle of this file, whose writes bypass the page cache. A sync of either
    /// handle makes them durable. A write that is not aligned to [`DIRECT_ALIGNMENT`] may fail with
    /// [`io::ErrorKind::InvalidInput`].
    ///
    /// Fails with [`io::ErrorKind::Unsupported`] if the file system does not support direct I/O.
    fn open_direct(&self) -> io::Result<Box<dyn File>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Evicts the file's clean pages from the page cache, so that the next read comes from the
    /// device.
    fn drop_cache(&self) -> io::Result<()>;

    /// A hint that the bytes before `offset` will not be read soon. The default ignores it.
    fn release_cache_before(&self, offset: u64) {
        let _ = offset;
    }
}

/// A guard that releases a lock when it is dropped.
pub struct Lock {
    _guard: Box<dyn Any + Send + Sync>,
}

impl Lock {
    /// Wraps a value that releases the lock when it is dropped.
    pub fn new(guard: impl Any + Send + Sync) -> Lock {
        Lock { _guard: Box::new(guard) }
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Lock")
    }
}

/// Fills the whole buffer from `offset`, across short and interrupted reads.
///
/// Fails with [`io::ErrorKind::UnexpectedEof`] if the file ends first.
pub fn read_exact_at(file: &dyn File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut rest = buffer;
    let mut offset = offset;
    while !rest.is_empty() {
        match file.read_at(rest, offset) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                rest = rest.get_mut(count..).ok_or(io::ErrorKind::InvalidData)?;
                offset = offset.saturating_add(count as u64);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes the whole buffer at `offset`, across short and interrupted writes.
pub fn write_all_at(file: &dyn File, buffer: &[u8], offset: u64) -> io::Result<()> {
    let mut rest = buffer;
    let mut offset = offset;
    while !rest.is_empty() {
        match file.write_at(rest, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                rest = rest.get(count..).ok_or(io::ErrorKind::InvalidData)?;
                offset = offset.saturating_add(count as u64);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether the error reports a lack of file descriptors or memory. Such an error does not indicate
/// a problem with the file, and a retry may succeed.
pub fn is_exhaustion(error: &io::Error) -> bool {
    let exhausted = [Errno::MFILE, Errno::NFILE, Errno::NOMEM].map(Errno::raw_os_error);
    error.raw_os_error().is_some_and(|code| exhausted.contains(&code))
}

/// Whether the error reports a full disk, an exceeded quota or an exceeded file size limit.
pub fn is_no_space(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Retries a call while it is interrupted by a signal (`EINTR`).
///
/// An interrupted `fsync` has not reported a write error, so a retry hides no failure. Any other
/// `fsync` error must not be retried: the kernel may have marked the unwritten pages as clean, and
/// the retry would then succeed without writing them.
pub fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
