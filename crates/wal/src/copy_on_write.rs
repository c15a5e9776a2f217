//! File systems that write what changes to another place. The log takes the space of a segment
//! before it relies on it, which is worth nothing if every write takes space again: on a full disk
//! it would fail, and poison the log. Only Linux has the calls; elsewhere nothing is done.

use std::fs;
use std::io;

/// Has new files in a directory that was just made written in place, on btrfs. They lose its
/// checksums with that; the log and the snapshots have their own. A refusal leaves all as it was.
#[cfg(target_os = "linux")]
pub(crate) fn write_in_place(directory: &fs::File) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    if crate::allocation::is_on_btrfs(directory)
        && let Ok(flags) = ioctl_getflags(directory)
    {
        let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
    }
}

/// Gives a file blocks of its own where it shares them with a copy (`cp` on XFS makes such copies),
/// so that writing them takes no space. File systems without such copies refuse the call.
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
