//! Copies a log byte for byte, including any corruption, before a destructive operation.

use std::io;

use thiserror::Error;

use crate::disk::{Disk, File, read_exact_at, uninterrupted, write_all_at};
use crate::error::{Failure, OpenError};
use crate::exchange::Exchange;
use crate::inspect::Inspector;
use crate::inventory::sequences;
use crate::segment::segment_name;
use crate::wal::LOCK_NAME;

/// The totals of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backup {
    /// The number of files copied.
    pub files: u64,
    /// The total size of these files.
    pub bytes: u64,
    /// The number of bytes that could not be read. They are zeros in the copy.
    pub unreadable_bytes: u64,
}

/// Why a log was not backed up.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The target has too little free space. Nothing was copied.
    #[error(
        "no space: the backup and the salvage need up to {bytes} bytes, but only {room} are \
         available"
    )]
    NoSpace {
        /// The required space in bytes.
        bytes: u64,
        /// The available space in bytes.
        room: u64,
    },
    /// An I/O operation failed. The files copied so far are not a complete backup.
    #[error(transparent)]
    Io(#[from] Failure),
    /// The original log could not be determined, for example because the file list of an
    /// interrupted salvage is unreadable.
    #[error(transparent)]
    Log(#[from] OpenError),
}

impl Inspector {
    /// Durably copies every file of the log to `target`, which must not contain files of the same
    /// names. After an interrupted salvage, this copies the log as it was before that salvage.
    ///
    /// Fails before copying anything unless `target` has space for both the copy and a later
    /// [salvage](Inspector::salvage). The check assumes that both directories share a file system.
    pub fn back_up(&self, target: &dyn Disk) -> Result<Backup, BackupError> {
        let disk = &*self.original()?;
        let names = disk.list().map_err(|error| Failure::new("list", disk.path(""), error))?;
        let is_of_the_log =
            |name: &&String| *name != LOCK_NAME && !Exchange::is_prepared_name(name);
        let names: Vec<&String> = names.iter().filter(is_of_the_log).collect();
        let mut bytes: u64 = 0;
        let mut largest: u64 = 0;
        for name in &names {
            let length = disk.open(name).and_then(|file| file.len());
            let length = length.map_err(|error| Failure::new("stat", disk.path(name), error))?;
            bytes = bytes.saturating_add(length);
            largest = largest.max(length);
        }
        // A salvage usually rewrites one segment, so the estimate allows for two.
        let needed = bytes.saturating_add(largest.saturating_mul(2));
        let room = target.room();
        let room = room.map_err(|error| Failure::new("measure", target.path(""), error))?;
        if room < needed {
            return Err(BackupError::NoSpace { bytes: needed, room });
        }
        let mut backup = Backup { bytes, ..Backup::default() };
        for name in names {
            let unreadable = copy(disk, name, target, name);
            let unreadable =
                unreadable.map_err(|error| Failure::new("copy", disk.path(name), error))?;
            backup.files = backup.files.saturating_add(1);
            backup.unreadable_bytes = backup.unreadable_bytes.saturating_add(unreadable);
        }
        uninterrupted(|| target.sync())
            .map_err(|error| Failure::new("sync directory", target.path(""), error))?;
        Ok(backup)
    }

    /// Whether `target` contains identical copies of this log's segments and no other segments, so
    /// that another [backup](Inspector::back_up) is unnecessary.
    pub fn is_backed_up(&self, target: &dyn Disk) -> Result<bool, BackupError> {
        let disk = &*self.original()?;
        let held = sequences(disk)?;
        if held != sequences(target)? {
            return Ok(false);
        }
        for sequence in held {
            let name = segment_name(sequence);
            let is_same = is_same(disk, target, &name);
            if !is_same.map_err(|error| Failure::new("compare", disk.path(&name), error))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The total size of the segment files, which is about what [`verify`](Inspector::verify)
    /// reads.
    pub fn segment_bytes(&self) -> Result<u64, Failure> {
        let mut bytes: u64 = 0;
        for sequence in sequences(&*self.disk)? {
            let name = segment_name(sequence);
            let length = self.disk.open(&name).and_then(|file| file.len());
            let failed = |error| Failure::new("stat", self.disk.path(&name), error);
            bytes = bytes.saturating_add(length.map_err(failed)?);
        }
        Ok(bytes)
    }
}

const PIECE_BYTES: u64 = 1024 * 1024;

/// The granularity at which unreadable data is replaced with zeros.
const BLOCK_BYTES: usize = 512;

/// Copies a file and syncs the copy. Unreadable blocks become zeros; returns their size in bytes.
pub(crate) fn copy(source: &dyn Disk, from: &str, target: &dyn Disk, to: &str) -> io::Result<u64> {
    let source = source.open(from)?;
    let target = target.create(to)?;
    let (length, mut offset) = (source.len()?, 0_u64);
    let mut unreadable: u64 = 0;
    let mut piece = Vec::new();
    while offset < length {
        unreadable = unreadable.saturating_add(read_piece(&*source, &mut piece, offset, length)?);
        write_all_at(&*target, &piece, offset)?;
        offset = offset.saturating_add(piece.len() as u64);
    }
    uninterrupted(|| target.sync_all())?;
    Ok(unreadable)
}

/// Whether the file `name` is identical in two directories. Unreadable blocks compare as zeros.
fn is_same(one: &dyn Disk, other: &dyn Disk, name: &str) -> io::Result<bool> {
    let (one, other) = (one.open(name)?, other.open(name)?);
    let (length, mut offset) = (one.len()?, 0_u64);
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    let mut is_same = other.len()? == length;
    while is_same && offset < length {
        read_piece(&*one, &mut ours, offset, length)?;
        read_piece(&*other, &mut theirs, offset, length)?;
        is_same = ours == theirs;
        offset = offset.saturating_add(ours.len() as u64);
    }
    Ok(is_same)
}

/// Reads the chunk at `offset` of a file of `length` bytes. Returns the number of unreadable bytes.
fn read_piece(file: &dyn File, piece: &mut Vec<u8>, offset: u64, length: u64) -> io::Result<u64> {
    let bytes = PIECE_BYTES.min(length.saturating_sub(offset));
    piece.resize(usize::try_from(bytes).map_err(io::Error::other)?, 0);
    Ok(read_or_zeros(file, piece, offset))
}

/// Fills the buffer from `offset`. Unreadable blocks become zeros; returns their size in bytes.
pub(crate) fn read_or_zeros(file: &dyn File, buffer: &mut [u8], offset: u64) -> u64 {
    let mut unreadable: u64 = 0;
    if read_exact_at(file, buffer, offset).is_err() {
        let mut at = offset;
        for block in buffer.chunks_mut(BLOCK_BYTES) {
            if read_exact_at(file, block, at).is_err() {
                block.fill(0);
                unreadable = unreadable.saturating_add(block.len() as u64);
            }
            at = at.saturating_add(block.len() as u64);
        }
    }
    unreadable
}
