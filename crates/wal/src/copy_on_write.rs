//! Support for copy-on-write file systems.
//!
//! Preallocating a segment does not help if every overwrite allocates new blocks: on a full disk,
//! the write would fail and poison the log. These functions avoid copy-on-write on Linux, and do
//! nothing on other systems.

use std::fs;
use std::io;

/// Disables copy-on-write on btrfs for the files that will be created in a new directory. This also
/// disables the data checksums of btrfs, but the log and the snapshots have their own. A failure is
/// ignored.
#[cfg(target_os = "linux")]
pub(crate) fn write_in_place(directory: &fs::File) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    if crate::allocation::is_on_btrfs(directory)
        && let Ok(flags) = ioctl_getflags(directory)
    {
        let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
    }
}

/// Copies the blocks that a file shares with a reflink copy, such as `cp` creates on XFS, so that
/// overwriting them needs no free space. File systems without reflinks reject the call.
#[cfg(target_os = "linux")]
pub(crate) fn unshare(file: &fs::File) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let flags = FallocateFlags::UNSHARE_RANGE | FallocateFlags::KEEP_SIZE;
    let len = file.metadata()?.len();
    if len > 0 && fallocate(file, flags, 0, len).is_ok() {
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn write_in_place(_: &fs::File) {}

#[cfg(not(target_os = "linux"))]
pub(crate) fn unshare(_: &fs::File) -> io::Result<()> {
    Ok(())
}
