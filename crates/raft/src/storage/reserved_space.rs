//! Space that is held for the next snapshot that this server writes. Only a snapshot allows old
//! segments of the log to be removed. Without this space, a disk that other programs have filled to
//! the last byte would stay full whatever keys are deleted.
//!
//! It is a file of that size, allocated and not written, and the snapshot is written into it. So it
//! costs no more space than what every new snapshot needs beside the one before it, only earlier.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use wal::{Disk, File};

use super::snapshot_store::{SnapshotOptions, SnapshotStore};

/// The file that holds the space. Versions that know of no such thing remove it when they start, as
/// they do with every snapshot that was not finished.
pub(super) const NEXT: &str = "next.writing";

/// What stands around the state in a snapshot's file, at most: headers, and twice the
/// configuration.
const HEADS_BYTES_MAX: u64 = 16 << 10;

/// The largest size of the file of a state of `state_bytes`.
pub(super) fn file_bytes_max(options: &SnapshotOptions, state_bytes: u64) -> u64 {
    let block = u64::from(options.block_bytes).max(8);
    let checksums = (state_bytes / (block - 4) + 1).saturating_mul(4);
    state_bytes.saturating_add(checksums).saturating_add(HEADS_BYTES_MAX)
}

/// The space that is held for the next own snapshot.
#[derive(Debug, Default)]
pub(super) struct ReservedSpace {
    bytes: AtomicU64,
    /// Locked by the job that writes or resizes the file.
    file: Mutex<()>,
}

impl ReservedSpace {
    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_bytes(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// Gives up to `bytes` of the space back to the disk.
    pub(super) fn shrink(
        &self,
        _turn: &MutexGuard<'_, ()>,
        disk: &dyn Disk,
        bytes: u64,
    ) -> io::Result<()> {
        let file = disk.open(NEXT)?;
        let left = file.len()?.saturating_sub(bytes);
        self.set_bytes(left);
        file.set_len(left)?;
        // A journaling file system reuses the blocks only after it has committed their release.
        file.sync_all()
    }
}

impl SnapshotStore {
    /// The space that is held for the next own snapshot, in bytes.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved.bytes()
    }

    /// The free and the reserved space. A concurrent change of the reserve never raises the sum.
    pub(crate) fn available_bytes(&self) -> u64 {
        let (before, free) = (self.reserved_bytes(), self.free_bytes());
        free.saturating_add(before.min(self.reserved_bytes()))
    }

    /// What the file of a state of so many bytes takes, at most.
    pub(crate) fn file_bytes_max(&self, state_bytes: u64) -> u64 {
        file_bytes_max(&self.options, state_bytes)
    }

    /// Holds so much space for the next own snapshot, and gives back what is beyond it. That
    /// snapshot can then be written however full the disk becomes.
    ///
    /// # Errors
    /// There is not so much space; what was held before is held still. Or the file system cannot
    /// hold any.
    pub(crate) fn reserve_space(&self, bytes: u64) -> io::Result<()> {
        let _turn = self.reserved.lock();
        let (file, before) = self.open_reserved()?;
        let reserved = file.allocate(bytes).and_then(|()| file.set_len(bytes));
        let left = if reserved.is_ok() { bytes } else { before };
        self.trim_reserved(file.as_ref(), left)?;
        reserved
    }

    /// The file of the next snapshot, made if it is missing, and its length.
    pub(super) fn open_reserved(&self) -> io::Result<(Box<dyn File>, u64)> {
        match self.disk.open(NEXT) {
            Ok(file) => {
                let bytes = file.len()?;
                Ok((file, bytes))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok((self.disk.create(NEXT)?, 0))
            }
            Err(error) => Err(error),
        }
    }

    /// Leaves so much of the file of the next snapshot, and no file where that is nothing.
    pub(super) fn trim_reserved(&self, file: &dyn File, bytes: u64) -> io::Result<()> {
        let len = file.len()?;
        self.reserved.set_bytes(bytes.min(len));
        match bytes.min(len) {
            0 => self.remove_if_there(NEXT),
            left if left < len => file.set_len(left),
            _ => Ok(()),
        }
    }

    /// Makes sure that so much of a snapshot can be received. It will replace the state that the
    /// next own snapshot would be written of, so the space that is held for that one is given up if
    /// need be.
    pub(super) fn release_for(&self, bytes: u64) -> io::Result<()> {
        if self.disk.room()? < bytes && self.reserved_bytes() > 0 {
            let _turn = self.reserved.lock();
            let (file, _) = self.open_reserved()?;
            self.trim_reserved(file.as_ref(), 0)?;
        }
        match self.disk.room()? < bytes {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }
}
