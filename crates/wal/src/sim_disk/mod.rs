//! A simulated in-memory disk with fault injection and power failures.
//!
//! The disk tracks written and durable state separately, for every 512-byte sector and every
//! directory entry. A crash decides independently for each unsynced change whether it persists. The
//! simulation is deterministic: it uses no clock, no threads and no randomness except the given
//! seeds, so the same calls produce the same bytes. Instances are independent, so one process can
//! simulate a cluster.
//!
//! [`SimDisk`] is the storage medium, which survives crashes. [`SimDisk::disk`] returns the handle
//! that a program uses, which is valid until the next crash.
//!
//! # Crash model
//!
//! - A write to a sector with nonzero durable contents is atomic: after a crash, the sector has
//!   either its old or its new contents.
//! - A sector that contained only zeros may also be torn or contain garbage.
//! - Each unsynced creation, rename or removal is either applied or lost. A rename is atomic.

mod crash;
mod fault;
mod inode;
mod medium;
mod random;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::disk::{DIRECT_ALIGNMENT, Disk, File, FileId, Lock};
use crate::sync::locked;

pub use crash::{Crash, Fate, Pending};
pub use fault::{Fault, Operation, OperationKind};
pub use inode::SECTOR_BYTES;
use medium::{DirectoryId, InodeId, Medium};
pub use random::Random;

/// A simulated storage medium. Clones refer to the same medium.
#[derive(Clone, Debug)]
pub struct SimDisk {
    shared: Arc<Mutex<Medium>>,
}

impl Default for SimDisk {
    fn default() -> SimDisk {
        SimDisk::new()
    }
}

impl SimDisk {
    /// Creates an empty medium with unlimited space.
    ///
    /// With the feature `sim-capacity`, a write panics if the files would exceed 256 MiB. Removed
    /// files count until the next crash, because they stay in memory.
    pub fn new() -> SimDisk {
        SimDisk { shared: Arc::new(Mutex::new(Medium::default())) }
    }

    fn medium(&self) -> MutexGuard<'_, Medium> {
        locked(&self.shared)
    }

    /// Returns a handle to the root directory, which is valid until the next crash.
    pub fn disk(&self) -> Arc<dyn Disk> {
        let generation = self.medium().generation();
        let shared = Arc::clone(&self.shared);
        Arc::new(SimDirectory { shared, directory: Medium::ROOT, generation })
    }

    /// Returns an independent copy. Unsynced changes stay unsynced in the copy, and locks are not
    /// copied.
    pub fn fork(&self) -> SimDisk {
        let mut medium = self.medium().clone();
        medium.release_locks();
        SimDisk { shared: Arc::new(Mutex::new(medium)) }
    }

    /// Simulates a power failure. `seed` determines which unsynced changes persist.
    pub fn crash(&self, seed: u64) -> Crash {
        let mut generator = crash::FateGenerator::new(seed);
        self.medium().crash(&mut |pending| generator.fate(pending))
    }

    /// Simulates a power failure. `choose` determines the outcome of each unsynced change.
    pub fn crash_with(&self, mut choose: impl FnMut(&Pending) -> Fate) -> Crash {
        self.medium().crash(&mut choose)
    }

    /// Returns the unsynced changes, in the order in which [`crash_with`](Self::crash_with) would
    /// pass them to a callback that keeps them all.
    pub fn pending(&self) -> Vec<Pending> {
        let mut asked = Vec::new();
        let mut copy = self.medium().clone();
        copy.crash(&mut |pending| {
            asked.push(pending.clone());
            Fate::Keep
        });
        asked
    }

    /// Injects `fault` into the operation that follows the next `after` operations. If `kind` is
    /// set, only operations of that kind are counted and affected.
    pub fn inject(&self, after: u64, kind: Option<OperationKind>, fault: Fault) {
        self.medium().faults.inject(after, kind, fault);
    }

    /// Cancels the injected faults that have not triggered yet.
    pub fn clear_faults(&self) {
        self.medium().faults.clear();
    }

    /// The number of times that `fault` has triggered since the last
    /// [`take_struck`](Self::take_struck).
    pub fn struck(&self, fault: Fault) -> u64 {
        self.medium().faults.struck(fault)
    }

    /// Returns the number of times that `fault` has triggered, and resets that count.
    pub fn take_struck(&self, fault: Fault) -> u64 {
        self.medium().faults.take_struck(fault)
    }

    /// Returns the number of writes and file extensions that were rejected or shortened for lack of
    /// space, and resets that count.
    pub fn take_refused(&self) -> u64 {
        self.medium().faults.take_refused()
    }

    /// The number of operations so far, either of one kind or in total.
    pub fn count(&self, kind: Option<OperationKind>) -> u64 {
        self.medium().faults.count(kind)
    }

    /// Starts recording operations, and discards any earlier recording.
    pub fn record_operations(&self) {
        self.medium().faults.record();
    }

    /// The operations since recording began.
    pub fn operations(&self) -> Vec<Operation> {
        self.medium().faults.recorded()
    }

    /// Disables [`File::open_direct`] if bit 0 of `seed` is set, and [`File::can_preallocate`] if
    /// bit 1 is set. A new medium supports both.
    pub fn vary_features(&self, seed: u64) {
        let mut medium = self.medium();
        medium.has_direct_writes = seed & 1 == 0;
        medium.can_preallocate = seed & 2 == 0;
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_room(&self, bytes: Option<u64>) {
        self.medium().set_room(bytes);
    }

    /// The total size of all files.
    pub fn used(&self) -> u64 {
        self.medium().used()
    }

    /// The paths of all files, sorted.
    pub fn files(&self) -> Vec<String> {
        self.medium().files()
    }

    /// The contents of a file, as a program would read them.
    pub fn contents(&self, path: &str) -> Option<Vec<u8>> {
        self.medium().contents(path)
    }

    /// Modifies a file out of band, to simulate bit rot or a lost or misdirected write. The file's
    /// unsynced writes become durable. Returns `false` if the file does not exist.
    pub fn corrupt(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        self.medium().corrupt(path, change)
    }

    /// Overwrites durable bytes out of band, without affecting unsynced writes to other sectors.
    ///
    /// Returns `false` and changes nothing if the file does not exist, the range is beyond its
    /// durable length, a sector in the range has unsynced writes, or the range already contains
    /// `bytes`.
    pub fn damage(&self, path: &str, offset: u64, bytes: &[u8]) -> bool {
        self.medium().damage(path, offset, bytes)
    }

    /// Returns whether any byte in `range` is still wrong because of [`damage`](Self::damage).
    ///
    /// A write repairs exactly the bytes that it covers, whatever their new values are. It counts
    /// before it is synced, but not after its sync or the power has failed.
    pub fn is_damaged(&self, path: &str, range: Range<u64>) -> bool {
        self.medium().is_damaged(path, &range)
    }

    /// Removes a file out of band. Returns `false` if the file does not exist.
    pub fn destroy(&self, path: &str) -> bool {
        self.medium().destroy(path)
    }

    /// Makes a sector of a file unreadable until it is completely overwritten. A partial write
    /// fails too, because it would have to read the rest of the sector.
    pub fn spoil_sector(&self, path: &str, sector: u64) -> bool {
        self.medium().spoil_sector(path, sector)
    }
}

/// A program's handle to a directory of the medium.
#[derive(Debug)]
struct SimDirectory {
    shared: Arc<Mutex<Medium>>,
    directory: DirectoryId,
    generation: u64,
}

impl SimDirectory {
    fn medium(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let medium = locked(&self.shared);
        medium.check(self.generation)?;
        Ok(medium)
    }

    fn file(&self, inode: InodeId) -> Box<dyn File> {
        let shared = Arc::clone(&self.shared);
        Box::new(SimFile { shared, inode, generation: self.generation, is_direct: false })
    }
}

impl Disk for SimDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        self.medium()?.list(self.directory)
    }

    fn subdirectories(&self) -> io::Result<Vec<String>> {
        self.medium()?.subdirectories(self.directory)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let inode = self.medium()?.open(self.directory, name)?;
        Ok(self.file(inode))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let inode = self.medium()?.create(self.directory, name)?;
        Ok(self.file(inode))
    }

    /// The limit is low, so that tests with few files exceed it.
    fn idle_files_max(&self) -> usize {
        4
    }

    fn file_id(&self, name: &str) -> io::Result<FileId> {
        self.medium()?.file_id(self.directory, name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.medium()?.rename(self.directory, from, to)
    }

    fn rename_new(&self, from: &str, to: &str) -> io::Result<()> {
        self.medium()?.rename_new(self.directory, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.medium()?.remove(self.directory, name)
    }

    fn sync(&self) -> io::Result<()> {
        self.medium()?.sync_directory(self.directory)
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        self.medium()?.take_lock(self.directory, name)?;
        Ok(Lock::new(SimLock {
            shared: Arc::clone(&self.shared),
            directory: self.directory,
            name: name.to_owned(),
            generation: self.generation,
        }))
    }

    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        let directory = self.medium()?.subdirectory(self.directory, name)?;
        let shared = Arc::clone(&self.shared);
        Ok(Arc::new(SimDirectory { shared, directory, generation: self.generation }))
    }

    fn room(&self) -> io::Result<u64> {
        self.medium()?.room()
    }

    fn path(&self, name: &str) -> String {
        locked(&self.shared).path(self.directory, name)
    }
}

/// A guard that releases its lock when it is dropped, unless a crash has already released it.
#[derive(Debug)]
struct SimLock {
    shared: Arc<Mutex<Medium>>,
    directory: DirectoryId,
    name: String,
    generation: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        locked(&self.shared).release_lock(self.directory, &self.name, self.generation);
    }
}

#[derive(Debug)]
struct SimFile {
    shared: Arc<Mutex<Medium>>,
    inode: InodeId,
    generation: u64,
    /// Writes must be aligned. Like all others, they are pending until the next sync, because a
    /// device has a volatile cache of its own.
    is_direct: bool,
}

impl SimFile {
    fn medium(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let medium = locked(&self.shared);
        medium.check(self.generation)?;
        Ok(medium)
    }
}

impl File for SimFile {
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> bool {
        self.read_at(buffer, offset).is_ok_and(|bytes| bytes == buffer.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.medium()?.read(self.inode, buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let mut parts = [buffer.as_ptr().addr() as u64, buffer.len() as u64, offset].into_iter();
        if self.is_direct && !parts.all(|part| part.is_multiple_of(DIRECT_ALIGNMENT as u64)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.medium()?.write(self.inode, buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.medium()?.sync(self.inode, OperationKind::SyncData)
    }

    fn sync_all(&self) -> io::Result<()> {
        self.medium()?.sync(self.inode, OperationKind::SyncAll)
    }

    fn len(&self) -> io::Result<u64> {
        self.medium()?.len(self.inode)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.medium()?.set_len(self.inode, len)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut medium = self.medium()?;
        // The simulation has no sparse files, so extending a file allocates its space.
        match medium.len(self.inode)? < bytes {
            true => medium.set_len(self.inode, bytes),
            false => Ok(()),
        }
    }

    fn can_preallocate(&self) -> bool {
        locked(&self.shared).can_preallocate
    }

    fn open_direct(&self) -> io::Result<Box<dyn File>> {
        if !self.medium()?.has_direct_writes {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok(Box::new(SimFile { shared: Arc::clone(&self.shared), is_direct: true, ..*self }))
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.medium()?.drop_cache(self.inode)
    }
}
