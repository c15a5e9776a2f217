//! Disk space that is reserved for this server's next snapshot. Old log segments can be removed
//! only after a snapshot. Without the reservation, a disk that other programs have filled would
//! stay full even if keys were deleted.
//!
//! The reservation is a preallocated file into which the snapshot is written. Every new snapshot
//! needs this space in addition to the previous one, so it is only allocated earlier.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use wal::{Disk, File};

use super::snapshot_store::{SnapshotOptions, SnapshotStore};

/// The preallocated file. Earlier versions treat it as an unfinished snapshot and remove it at
/// startup.
pub(super) const NEXT: &str = "next.writing";

/// The maximum size of the metadata in a snapshot file: the headers and two copies of the
/// configuration.
const METADATA_BYTES_MAX: u64 = 16 << 10;

/// The maximum size of the snapshot file for a state of `state_bytes`.
pub(super) fn file_bytes_max(options: &SnapshotOptions, state_bytes: u64) -> u64 {
    let block = u64::from(options.block_bytes).max(8);
    let checksums = (state_bytes / (block - 4) + 1).saturating_mul(4);
    state_bytes.saturating_add(checksums).saturating_add(METADATA_BYTES_MAX)
}

/// The space that is reserved for the next local snapshot.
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

    /// Releases up to `bytes` of the reserved space.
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
    /// The space that is reserved for the next local snapshot, in bytes.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved.bytes()
    }

    /// The free and the reserved space. A concurrent change of the reserve never raises the sum.
    pub(crate) fn available_bytes(&self) -> u64 {
        let (before, free) = (self.reserved_bytes(), self.free_bytes());
        free.saturating_add(before.min(self.reserved_bytes()))
    }

    /// The maximum size of the snapshot file for a state of `state_bytes`.
    pub(crate) fn file_bytes_max(&self, state_bytes: u64) -> u64 {
        file_bytes_max(&self.options, state_bytes)
    }

    /// Grows or shrinks the reservation to `bytes`. A snapshot of that size can then be written
    /// even if the disk becomes full.
    ///
    /// # Errors
    /// There is not enough space, or the file system cannot preallocate. The previous reservation
    /// remains.
    pub(crate) fn reserve_space(&self, bytes: u64) -> io::Result<()> {
        let _turn = self.reserved.lock();
        let (file, before) = self.open_reserved()?;
        let reserved = file.allocate(bytes).and_then(|()| file.set_len(bytes));
        let left = if reserved.is_ok() { bytes } else { before };
        self.trim_reserved(file.as_ref(), left)?;
        reserved
    }

    /// Opens or creates the file of the next snapshot, and also returns its length.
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

    /// Truncates the file of the next snapshot to at most `bytes`, and removes it if it is empty.
    pub(super) fn trim_reserved(&self, file: &dyn File, bytes: u64) -> io::Result<()> {
        let len = file.len()?;
        self.reserved.set_bytes(bytes.min(len));
        match bytes.min(len) {
            0 => self.remove_if_there(NEXT),
            left if left < len => file.set_len(left),
            _ => Ok(()),
        }
    }

    /// Checks that there is space to receive `bytes` of a snapshot, and releases the reservation if
    /// necessary. The received snapshot replaces the state for which the space was reserved.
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
