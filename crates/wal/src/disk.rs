//! The seam between the log and whatever keeps its bytes.
//!
//! Everything that this crate does to storage goes through [`Disk`] and [`File`], so that a test
//! can put a disk there that loses, tears and refuses exactly what it wants. The production disk
//! is [`RealDisk`](crate::RealDisk); the simulated one stands behind the feature `sim`.

use std::any::Any;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;

/// One directory of files.
///
/// Names are plain file names without separators. Nothing that changes a name (`create`, `rename`,
/// `rename_new`, `remove`) is durable before [`Disk::sync`] has returned.
pub trait Disk: Send + Sync + fmt::Debug {
    /// The names of all files in the directory, sorted; subdirectories are left out.
    fn list(&self) -> io::Result<Vec<String>>;

    /// The names of all subdirectories, sorted. A disk that holds a log alone has none.
    fn subdirectories(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// The names that neither [`list`](Disk::list) nor [`subdirectories`](Disk::subdirectories)
    /// returns, such as symbolic links. Invalid UTF-8 is replaced, so they serve only for messages.
    fn other_names(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Opens, to read it, a file that nobody writes to while the lock of the directory is held. A
    /// disk may have a faster way for such a file.
    fn open_sealed(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.open(name)
    }

    /// Creates a file that must not exist yet.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Identifies the file that the path of this name leads to now.
    ///
    /// Fails with [`io::ErrorKind::Unsupported`] if the disk cannot tell files apart.
    fn file_id(&self, name: &str) -> io::Result<FileId> {
        let _ = name;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Renames a file, replacing the target if there is one.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Renames a file to a name that is free.
    ///
    /// Fails with [`io::ErrorKind::AlreadyExists`], and changes nothing, if it is taken.
    fn rename_new(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Open handles stay usable.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Removes a large file that nobody needs any more, so that syncs of other files do not have to
    /// wait until all of its space is free. It may take long, and handles that are open may find
    /// the file shorter than it was. Who finds its name, also after a power cut, finds all of it.
    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }

    /// Announces a read of a file, so that the medium can serve several reads at the same time. It
    /// does not wait for the data, and an implementation may ignore it.
    fn read_ahead(&self, name: &str, offset: u64, bytes: u64) {
        let _ = (name, offset, bytes);
    }

    /// How many files a reader of many files may keep open between its reads.
    fn idle_files_max(&self) -> usize {
        0
    }

    /// Makes all changes of names durable: fsync of the directory.
    fn sync(&self) -> io::Result<()>;

    /// Takes an exclusive lock, creating its file when missing.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] if another holder, in any process, has it. The
    /// lock is given back when the returned guard is dropped, and when the process dies.
    fn lock(&self, name: &str) -> io::Result<Lock>;

    /// The disk of a subdirectory, created, and its name made durable, when missing.
    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>>;

    /// Bytes that this process may still allocate here.
    fn room(&self) -> io::Result<u64>;

    /// The full path of a name, for messages to people.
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
    /// Reads up to `buffer.len()` bytes; fewer is legal, zero means the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Fills `buffer` if that needs no wait for the disk, and returns whether it has done so.
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> bool {
        let _ = (buffer, offset);
        false
    }

    /// Writes up to `buffer.len()` bytes; fewer is legal.
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize>;

    /// Makes the contents durable, and of the metadata what is needed to read them: fdatasync.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes contents and metadata durable: fsync.
    fn sync_all(&self) -> io::Result<()>;

    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file holds no byte at all.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Cuts or extends the file; new bytes read as zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Takes the space for the first `bytes` of the file, which is at least that long afterwards:
    /// writing them cannot fail for want of space. What they held, they hold still.
    ///
    /// Fails with [`io::ErrorKind::Unsupported`], and changes nothing, where the file system cannot
    /// promise that.
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let _ = bytes;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether synced writes into space from [`allocate`](File::allocate) are durable and succeed
    /// even on a full disk. If not, the log takes the space of a segment by writing zeros.
    ///
    /// The first call may sync the file, and must be made while it has no unsynced writes.
    fn can_preallocate(&self) -> bool {
        false
    }

    /// Gives the file blocks of its own where it has holes or shares them with a copy, durably:
    /// writing over them takes no space then. If space runs out, the rest stays as it is.
    fn unshare(&self) -> io::Result<()> {
        Ok(())
    }

    /// Opens a second handle of this file, whose writes bypass the page cache. A sync of either
    /// handle makes them durable. A write that is not aligned to [`DIRECT_ALIGNMENT`] may fail with
    /// [`io::ErrorKind::InvalidInput`].
    ///
    /// Fails with [`io::ErrorKind::Unsupported`] if the file system has no such writes.
    fn open_direct(&self) -> io::Result<Box<dyn File>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Forgets clean cached pages, so that the next read comes from the medium.
    fn drop_cache(&self) -> io::Result<()>;

    /// A hint that the bytes before `offset` will not be read soon. The default ignores it.
    fn release_cache_before(&self, offset: u64) {
        let _ = offset;
    }
}

/// A held lock; dropping it gives the lock back.
pub struct Lock {
    _guard: Box<dyn Any + Send + Sync>,
}

impl Lock {
    /// Wraps whatever must be dropped to give the lock back.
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

/// Whether the machine had no file descriptor or no memory left. That says nothing about the file,
/// and may have passed the next time.
pub fn is_exhaustion(error: &io::Error) -> bool {
    let exhausted = [Errno::MFILE, Errno::NFILE, Errno::NOMEM].map(Errno::raw_os_error);
    error.raw_os_error().is_some_and(|code| exhausted.contains(&code))
}

/// Whether there was no space left: on the medium, in a quota, or under the limit of a file's size.
pub fn is_no_space(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Repeats a call for as long as a signal interrupts it.
///
/// An interrupted fsync has reported nothing about the data, so repeating it hides no failure.
/// Any other error of an fsync must never be retried.
pub fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
