//! Shared file operations of a data directory: atomic replacement, small text files (notes), and
//! locking. Each has a single implementation, because one omitted sync would break crash safety.

use std::io;

use wal::{Disk, File, Lock};

use super::data_dir::{DataDirError, LOCK};

/// Creates or replaces a file, atomically and durably. It writes and syncs `NAME.new`, renames it
/// and syncs the directory, so a crash leaves either the old or the complete new file. A temporary
/// file from an earlier attempt is removed first.
pub(super) fn replace_file(
    disk: &dyn Disk,
    name: &str,
    write: impl FnOnce(&dyn File) -> io::Result<()>,
) -> io::Result<Box<dyn File>> {
    let unfinished = format!("{name}.new");
    if disk.list()?.contains(&unfinished) {
        disk.remove(&unfinished)?;
    }
    let file = disk.create(&unfinished)?;
    write(file.as_ref())?;
    file.sync_all()?;
    disk.rename(&unfinished, name)?;
    disk.sync()?;
    Ok(file)
}

/// Durably replaces a note, or removes it if `text` is `None`.
pub(super) fn set_note(disk: &dyn Disk, name: &str, text: Option<&str>) -> io::Result<()> {
    if let Some(text) = text {
        let write = |file: &dyn File| wal::disk::write_all_at(file, text.as_bytes(), 0);
        return replace_file(disk, name, write).map(drop);
    }
    if disk.list()?.iter().any(|listed| listed == name) {
        disk.remove(name)?;
    }
    disk.sync()
}

/// The maximum number of bytes that are read from a note.
pub(super) const NOTE_BYTES_MAX: u64 = 64 << 10;

/// Reads a note. Returns `None` if it does not exist. A read error is returned as the inner result,
/// because for some notes only their existence matters.
pub(super) fn read_note(disk: &dyn Disk, name: &str) -> io::Result<Option<io::Result<String>>> {
    if !disk.list()?.iter().any(|listed| listed == name) {
        return Ok(None);
    }
    let read = || {
        let file = disk.open(name)?;
        let length = file.len()?.min(NOTE_BYTES_MAX);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        wal::disk::read_exact_at(file.as_ref(), &mut bytes, 0)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    Ok(Some(read()))
}

/// Locks a data directory.
///
/// # Errors
/// The directory is in use, or the disk failed.
pub fn lock_data_dir(disk: &dyn Disk) -> Result<Lock, DataDirError> {
    disk.lock(LOCK).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => DataDirError::InUse { path: disk.path(LOCK) },
        _ => DataDirError::Io { path: disk.path(LOCK), source },
    })
}
