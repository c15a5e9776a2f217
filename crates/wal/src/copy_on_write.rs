//! File systems that write what changes to another place. The log takes the space of a segment
//! before it relies on it, which is worth nothing if every write takes space again: on a full disk
//! it would fail, and poison the log. Only Linux has the calls; elsewhere nothing is done.

use std::fs;
use std::io;

/// Has new files in a directory that was just made written in place, on btrfs. They lose its
/// checksums with that; the log and the snapshots have their own. A refusal leaves all as it was.
#[cfg(target_os = "linux")]
pub(crate) fn write_in_place(directory: &fs::File) {
    use rustix::fs::{IFlags, fstatfs, ioctl_getflags, ioctl_setflags};
    const BTRFS: u32 = 0x9123_683e;
    // The type of the field differs between machines; the number has 32 bits on all.
    if fstatfs(directory).is_ok_and(|about| about.f_type as u32 == BTRFS)
        && let Ok(flags) = ioctl_getflags(directory)
    {
        let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
    }
}

/// Whether the file is on ext4 or XFS, which keep a reserve for the metadata that the first write
/// to an allocated block changes. On a full btrfs, that write fails.
#[cfg(target_os = "linux")]
pub(crate) fn can_preallocate(file: &fs::File) -> bool {
    const EXT4: u32 = 0xef53;
    const XFS: u32 = 0x5846_5342;
    rustix::fs::fstatfs(file).is_ok_and(|about| matches!(about.f_type as u32, EXT4 | XFS))
}

/// Gives a file blocks of its own where it shares them with a copy (`cp` on XFS makes such copies),
/// so that writing them takes no space. File systems without such copies refuse the first call. A
/// copy also has holes where the original was allocated but not written, which either call fills.
#[cfg(target_os = "linux")]
pub(crate) fn unshare(file: &fs::File) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let len = file.metadata()?.len();
    let allocate = |flags| fallocate(file, flags | FallocateFlags::KEEP_SIZE, 0, len).is_ok();
    let fill_holes = || can_preallocate(file) && allocate(FallocateFlags::empty());
    if len > 0 && (allocate(FallocateFlags::UNSHARE_RANGE) || fill_holes()) {
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn write_in_place(_: &fs::File) {}

#[cfg(not(target_os = "linux"))]
pub(crate) fn can_preallocate(_: &fs::File) -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn unshare(_: &fs::File) -> io::Result<()> {
    Ok(())
}
