//! Linux-specific file operations and their fallbacks on other systems. Syncing needs no special
//! case, because on macOS the standard library uses `F_FULLFSYNC`, which flushes the device's
//! cache.

use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use crate::disk::FileId;

/// Unlike [`fs::metadata`], this does not request the modification time. After such a request,
/// Linux updates the inode with the next write, and NFS contacts its server.
#[cfg(target_os = "linux")]
pub(crate) fn file_id(path: &Path) -> io::Result<FileId> {
    use rustix::fs::{AtFlags, CWD, StatxFlags};

    let wanted = StatxFlags::INO | StatxFlags::BTIME;
    let about = rustix::fs::statx(CWD, path, AtFlags::STATX_DONT_SYNC, wanted)?;
    let is_known = about.stx_mask & StatxFlags::BTIME.bits() != 0;
    let seconds = u64::try_from(about.stx_btime.tv_sec).ok().filter(|_| is_known);
    let created = seconds.map(|seconds| Duration::new(seconds, about.stx_btime.tv_nsec));
    Ok(FileId { inode: about.stx_ino, created: created.unwrap_or_default() })
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn file_id(path: &Path) -> io::Result<FileId> {
    let about = fs::metadata(path)?;
    let created = about.created().ok().and_then(|it| it.duration_since(std::time::UNIX_EPOCH).ok());
    let inode = std::os::unix::fs::MetadataExt::ino(&about);
    Ok(FileId { inode, created: created.unwrap_or(Duration::ZERO) })
}

/// Evicts a file, or its first `bytes`, from the page cache, so that the next reads go to the disk.
#[cfg(target_os = "linux")]
pub(crate) fn drop_cache(file: &fs::File, bytes: Option<NonZeroU64>) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, bytes, rustix::fs::Advice::DontNeed)?)
}

/// Does nothing. Later reads may come from the page cache, and then do not verify the data on disk.
#[cfg(not(target_os = "linux"))]
pub(crate) fn drop_cache(_: &fs::File, _: Option<NonZeroU64>) -> io::Result<()> {
    Ok(())
}

#[cfg(target_os = "linux")]
pub(crate) use crate::read_ahead::ReadAhead;

/// A fallback without read-ahead, in which each read waits for the disk separately.
#[cfg(not(target_os = "linux"))]
#[derive(Debug, Default)]
pub(crate) struct ReadAhead;

#[cfg(not(target_os = "linux"))]
impl ReadAhead {
    pub(crate) fn announce(&self, _: &fs::File, _: &str, _: (u64, u64)) -> io::Result<()> {
        Ok(())
    }
}

/// Reopens a file with `O_DIRECT`, if its file system reports support for direct writes of single
/// sectors. A successful `open` does not prove that: btrfs, for example, falls back to the page
/// cache for such writes.
#[cfg(target_os = "linux")]
pub(crate) fn open_direct(file: &fs::File) -> io::Result<fs::File> {
    use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags};
    use std::os::fd::AsRawFd;

    let about = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN)?;
    let is_enough = |needed: u32| crate::disk::DIRECT_ALIGNMENT.is_multiple_of(needed as usize);
    if !is_enough(about.stx_dio_offset_align) || !is_enough(about.stx_dio_mem_align) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    // Unlike the name of the file, this path cannot refer to another file by now.
    let path = format!("/proc/thread-self/fd/{}", file.as_raw_fd());
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// All writes go through the page cache.
#[cfg(not(target_os = "linux"))]
pub(crate) fn open_direct(_: &fs::File) -> io::Result<fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
pub(crate) use crate::allocation::{can_preallocate, fill_holes};

/// Segments are filled with zeros.
#[cfg(not(target_os = "linux"))]
pub(crate) fn can_preallocate(_: &fs::File) -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn fill_holes(_: &dyn crate::disk::File, _: &fs::File) -> io::Result<()> {
    Ok(())
}

/// Reads sealed segments through a memory map.
#[cfg(target_os = "linux")]
pub(crate) use crate::mapped_file::FileMap;

/// Other systems cannot check in advance that a mapped page is readable, so all reads use `pread`.
#[cfg(not(target_os = "linux"))]
#[derive(Debug, Default)]
pub(crate) struct FileMap;

#[cfg(not(target_os = "linux"))]
impl FileMap {
    pub(crate) fn read_at(&self, _: &fs::File, _: &mut [u8], _: u64) -> Option<usize> {
        None
    }
}
