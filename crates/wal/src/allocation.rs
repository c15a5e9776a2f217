//! Decides whether a segment may consist of blocks that are allocated but not written.
//!
//! That is safe on XFS, and on ext4 without the `fast_commit` feature. With that feature, `e2fsck`
//! 1.47.0 replays the journal so that synced writes to such blocks read as zeros. On a full btrfs,
//! a write to such a block fails. Every file system that is not known to be safe gets zeros.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::disk::{File, is_no_space, read_exact_at};
use crate::segment::write_zeros;

const BTRFS: u32 = 0x9123_683e;
const EXT4: u32 = 0xef53;
const XFS: u32 = 0x5846_5342;

/// Returns the magic number of the file system. The type of `f_type` depends on the architecture,
/// but the value always fits in 32 bits.
fn file_system(file: &fs::File) -> Option<u32> {
    rustix::fs::fstatfs(file).ok().map(|about| about.f_type as u32)
}

pub(crate) fn is_on_btrfs(file: &fs::File) -> bool {
    file_system(file) == Some(BTRFS)
}

/// Whether unwritten blocks are safe for this file. The file must have no unsynced writes, because
/// the check may sync it and does not report a failure.
pub(crate) fn can_preallocate(file: &fs::File) -> bool {
    match file_system(file) {
        Some(XFS) => true,
        Some(EXT4) => lacks_fast_commit(file).unwrap_or(false),
        _ => false,
    }
}

/// Only root can read the features of ext4, but everyone can read its statistics of fast commits.
/// With the feature, the sync of a changed inode is counted there, as a commit or as ineligible.
fn lacks_fast_commit(file: &fs::File) -> io::Result<bool> {
    let about = file.metadata()?;
    let (major, minor) = (rustix::fs::major(about.dev()), rustix::fs::minor(about.dev()));
    let device = fs::read_link(format!("/sys/dev/block/{major}:{minor}"))?;
    let name = device.file_name().ok_or(io::ErrorKind::NotFound)?.display();
    // A sync is not counted if the journal happened to commit the change just before it.
    for _ in 0..2 {
        file.set_permissions(about.permissions())?;
        file.sync_all()?;
    }
    let statistics = fs::read_to_string(format!("/proc/fs/ext4/{name}/fc_info"))?;
    let is_counted = statistics.contains(|digit| ('1'..='9').contains(&digit));
    Ok(statistics.contains("\n0 commits\n0 ineligible\n") && !is_counted)
}

/// Durably fills all holes and unwritten blocks with zeros, as far as there is free space. A
/// segment can have holes if it was copied, and unwritten blocks if it was created when they were
/// safe. `raw` is the same file as `file`.
pub(crate) fn fill_holes(file: &dyn File, raw: &fs::File) -> io::Result<()> {
    let filled = match file_system(raw) {
        _ if file.can_preallocate() => file.allocate(file.len()?).and_then(|()| file.sync_all()),
        Some(EXT4 | BTRFS) => write_holes(file, raw),
        // Other file systems, such as ZFS, may store the zeros as holes again.
        _ => Ok(()),
    };
    match filled {
        Err(error) if is_no_space(&error) || error.kind() == io::ErrorKind::Unsupported => Ok(()),
        result => result,
    }
}

fn write_holes(file: &dyn File, raw: &fs::File) -> io::Result<()> {
    let mut holes = find_holes(file, raw)?;
    // A file system that reports a hole by mistake must not make the log erase its entries.
    holes.retain(|hole| reads_as_zeros(file, hole));
    if holes.is_empty() {
        return Ok(());
    }
    // Reading has cached large folios, which would slow down the syncs of small appends.
    file.drop_cache()?;
    for hole in holes {
        match write_zeros(file, hole.start, hole.end) {
            // A later range may be allocated already, and then needs no space.
            Err(error) if is_no_space(&error) => {}
            result => result?,
        }
    }
    if file_system(raw) == Some(EXT4) {
        // Unlike `fsync`, this forces a full commit of the journal.
        rustix::fs::syncfs(raw)?;
    }
    file.sync_all()
}

fn find_holes(file: &dyn File, raw: &fs::File) -> io::Result<Vec<Range<u64>>> {
    // An unwritten block counts as data while it is cached.
    file.drop_cache()?;
    let (len, mut end, mut holes) = (file.len()?, 0, Vec::new());
    while let Ok(begin) = seek(raw, SeekFrom::Hole(end))
        && (end..len).contains(&begin)
    {
        end = match seek(raw, SeekFrom::Data(begin)) {
            Err(Errno::NXIO) => len,
            result => result?,
        };
        if end <= begin {
            break;
        }
        holes.push(begin..end);
    }
    Ok(holes)
}

fn reads_as_zeros(file: &dyn File, range: &Range<u64>) -> bool {
    const PIECE_BYTES: usize = 64 << 10;
    let zeros = vec![0; PIECE_BYTES];
    let mut piece = zeros.clone();
    range.clone().step_by(PIECE_BYTES).all(|offset| {
        piece.truncate(usize::try_from(range.end.saturating_sub(offset)).unwrap_or(usize::MAX));
        read_exact_at(file, &mut piece, offset).is_ok() && zeros.starts_with(&piece)
    })
}
