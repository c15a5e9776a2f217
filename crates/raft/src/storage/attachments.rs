//! Attachments: immutable files in which a state machine keeps a part of its state. A snapshot
//! lists the attachments that it needs, so that the next one does not write their content again.
//!
//! ```text
//! {hash}.data       an attachment, next to the snapshots; the name is the hash of its content
//! {hash}.damaged    one that was set aside, so that the next start rejects its snapshots
//! {number}.writing  one that is being written or removed
//! ```
//!
//! An attachment is removed when no snapshot file lists it and no [`Attachment`] refers to it.

mod adding;
mod open_files;
mod parts;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use wal::disk::{is_exhaustion, read_exact_at, uninterrupted};
use wal::{Disk, File};

pub use self::adding::AddOptions;
use super::reserved_space::{ReservedSpace, file_bytes_max};
use super::snapshot_file::{StopFlag, to_size};
use super::snapshot_store::SnapshotOptions;
use crate::node::Configuration;

pub(super) const EXTENSION: &str = ".data";
const SET_ASIDE_EXTENSION: &str = ".damaged";

/// An attachment is verified in reads of this size.
const READ_BYTES: u64 = 512 << 10;

/// If more attachments are missing, and they are the majority, a snapshot is the faster repair.
const MISSING_MAX: usize = 8;

/// What the state machine needs in order to use attachments, such as the size of its cache.
pub type AttachmentSettings = Arc<dyn Any + Send + Sync>;

/// Identifies an attachment by its content, on every server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttachmentId {
    /// The first half of the BLAKE3 of the file.
    pub(super) hash: [u8; 16],
    pub(super) bytes: u64,
}

/// The attachments of one server. Clones share them.
#[derive(Clone, Debug)]
pub struct Attachments(Arc<Directory>);

#[derive(Debug)]
struct Directory {
    disk: Arc<dyn Disk>,
    writing: Option<Writing>,
    /// The attachments that are in use. The lock is also held while a name is added or removed.
    handles: Mutex<BTreeMap<String, Weak<Handle>>>,
    /// The attachments whose files may be open, in the order in which they were opened.
    opened: Mutex<VecDeque<Weak<Handle>>>,
    /// A file may have become unused since the last removal.
    may_have_unused: AtomicBool,
    temporary_count: AtomicU64,
    /// How long the latest write of the log has taken, in milliseconds.
    sync_ms: AtomicU64,
    is_purge_requested: AtomicBool,
    /// The size of the stale attachments that are in use.
    stale_bytes: AtomicU64,
}

/// The state that is needed to add attachments. Read-only tools do not have it.
#[derive(Debug)]
pub(super) struct Writing {
    pub(super) settings: Option<AttachmentSettings>,
    pub(super) options: SnapshotOptions,
    pub(super) stop: StopFlag,
    pub(super) reserved: Arc<ReservedSpace>,
}

/// A durable attachment. Its file is kept for as long as a clone exists.
#[derive(Clone, Debug)]
pub struct Attachment(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    id: AttachmentId,
    name: String,
    is_damaged: AtomicBool,
    /// It may have data that a purge must remove.
    is_stale: AtomicBool,
    /// It is closed with the handle at the latest, so a file is never open when it is removed.
    file: Mutex<Option<Arc<dyn File>>>,
    directory: Arc<Directory>,
}

impl AttachmentId {
    fn of(content: &blake3::Hasher) -> AttachmentId {
        let mut hash = [0; 16];
        content.finalize_xof().fill(&mut hash);
        AttachmentId { hash, bytes: content.count() }
    }

    pub(super) fn name(self, extension: &str) -> String {
        format!("{:032x}{extension}", u128::from_be_bytes(self.hash))
    }
}

/// Whether a file of this name is an attachment, or one that was set aside.
pub(super) fn is_attachment_name(name: &str) -> bool {
    let hash = name.strip_suffix(EXTENSION).or_else(|| name.strip_suffix(SET_ASIDE_EXTENSION));
    hash.is_some_and(|hash| hash.len() == 32 && u128::from_str_radix(hash, 16).is_ok())
}

/// Writes the list that precedes the state in a snapshot.
pub(super) fn write_list(out: &mut dyn Write, listed: &[Attachment]) -> io::Result<()> {
    out.write_all(&(listed.len() as u64).to_le_bytes())?;
    listed.iter().try_for_each(|attachment| {
        out.write_all(&attachment.0.id.hash)?;
        out.write_all(&attachment.0.id.bytes.to_le_bytes())
    })
}

/// Reads what [`write_list`] has written.
pub(super) fn read_list(input: &mut dyn Read) -> io::Result<Vec<AttachmentId>> {
    let (mut hash, mut number) = ([0; 16], [0; 8]);
    input.read_exact(&mut number)?;
    let mut list = Vec::new();
    for _ in 0..u64::from_le_bytes(number) {
        input.read_exact(&mut hash)?;
        input.read_exact(&mut number)?;
        list.push(AttachmentId { hash, bytes: u64::from_le_bytes(number) });
    }
    Ok(list)
}

impl Attachments {
    pub(super) fn new(disk: Arc<dyn Disk>, writing: Option<Writing>) -> Attachments {
        Attachments(Arc::new(Directory {
            disk,
            writing,
            handles: Mutex::default(),
            opened: Mutex::default(),
            // A crash may have left files that no snapshot lists.
            may_have_unused: AtomicBool::new(true),
            temporary_count: AtomicU64::new(0),
            sync_ms: AtomicU64::new(0),
            is_purge_requested: AtomicBool::new(false),
            stale_bytes: AtomicU64::new(0),
        }))
    }

    /// The attachments in a directory that has no snapshots, for the tests of a state machine.
    #[must_use]
    pub fn standalone(disk: Arc<dyn Disk>, settings: AttachmentSettings) -> Attachments {
        let (stop, reserved) = Default::default();
        let options = SnapshotOptions { piece_bytes_max: 1 << 20, ..SnapshotOptions::default() };
        Attachments::new(disk, Some(Writing { settings: Some(settings), options, stop, reserved }))
    }

    /// The settings that the server was [loaded with](super::DataDir::load_with_attachments). If
    /// there are none, the state machine must not add attachments.
    #[must_use]
    pub fn settings<T: Any>(&self) -> Option<&T> {
        self.0.writing.as_ref()?.settings.as_ref()?.downcast_ref()
    }

    /// The free space of the disk.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.0.disk.room().unwrap_or(0)
    }

    /// The free and reserved space that the next snapshot does not need, if its state takes
    /// `state_bytes`.
    #[must_use]
    pub fn spare_bytes(&self, state_bytes: u64) -> u64 {
        let Some(Writing { options, reserved, .. }) = &self.0.writing else { return 0 };
        let available = self.free_bytes().saturating_add(reserved.bytes());
        available.saturating_sub(file_bytes_max(options, state_bytes))
    }

    /// Marks the attachments whose files have been removed as damaged. Returns how many of them
    /// were not marked before.
    #[must_use]
    pub fn mark_missing(&self) -> usize {
        let handles = self.0.lock();
        let Ok(names) = self.0.disk.list().map(BTreeSet::from_iter) else { return 0 };
        let missing = handles.iter().filter(|(name, _)| !names.contains(*name));
        let used = missing.filter_map(|(_, handle)| handle.upgrade());
        used.filter(|handle| !handle.is_damaged.swap(true, Relaxed)).count()
    }

    /// Requests that the next snapshot begin a purge.
    pub fn request_purge(&self) {
        self.0.is_purge_requested.store(true, Relaxed);
    }

    /// Whether a purge has begun since the last call. The state machine must then
    /// [mark](Self::mark_all_stale) its attachments, and replace them in the following snapshots.
    #[must_use]
    pub fn take_purge_request(&self) -> bool {
        self.0.is_purge_requested.swap(false, Relaxed)
    }

    /// Lets the purge wait until all attachments that are now in use are dropped or exempt.
    pub fn mark_all_stale(&self) {
        for handle in self.0.lock().values().filter_map(Weak::upgrade) {
            // It is counted first, so that the sum is never too small.
            self.0.stale_bytes.fetch_add(handle.id.bytes, Relaxed);
            if handle.is_stale.swap(true, Relaxed) {
                self.0.stale_bytes.fetch_sub(handle.id.bytes, Relaxed);
            }
        }
    }

    pub(crate) fn is_purge_requested(&self) -> bool {
        self.0.is_purge_requested.load(Relaxed)
    }

    pub(crate) fn stale_bytes(&self) -> u64 {
        self.0.stale_bytes.load(Relaxed)
    }

    /// Whether the purge waits for an attachment that is not damaged.
    pub(crate) fn has_intact_stale(&self) -> bool {
        let is_awaited = |it: Attachment| it.is_stale() && !it.is_damaged();
        self.0.lock().values().filter_map(Weak::upgrade).map(Attachment).any(is_awaited)
    }

    /// Verifies a synced file, and gives it the name of its content. It replaces a damaged copy.
    pub(super) fn publish(&self, temporary: &str, id: AttachmentId) -> io::Result<Attachment> {
        self.0.verify(temporary, id)?;
        self.give_name(temporary, id)
    }

    fn give_name(&self, temporary: &str, id: AttachmentId) -> io::Result<Attachment> {
        let mut handles = self.0.lock();
        let attachment = self.handle(&mut handles, id);
        self.0.disk.rename(temporary, &attachment.0.name)?;
        attachment.0.close();
        attachment.0.is_damaged.store(false, Relaxed);
        attachment.exempt_from_purge();
        drop(handles);
        uninterrupted(|| self.0.disk.sync())?;
        Ok(attachment)
    }

    /// Like [`open`](Self::open), for a server that will run with them among these members.
    pub(super) fn open_to_restore(
        &self,
        listed: &[AttachmentId],
        members: &Configuration,
    ) -> io::Result<Vec<Attachment>> {
        if self.0.writing.is_some() {
            let _handles = self.0.lock();
            for id in self.check_usable(listed, members)? {
                self.0.writing()?;
                self.0.disk.rename(&id.name(SET_ASIDE_EXTENSION), &id.name(EXTENSION))?;
                uninterrupted(|| self.0.disk.sync())?;
            }
        }
        self.open(listed)
    }

    /// Opens the attachments of a snapshot without reading them. A missing one counts as damaged,
    /// so that the state machine repairs it like any other.
    pub(super) fn open(&self, listed: &[AttachmentId]) -> io::Result<Vec<Attachment>> {
        let mut handles = self.0.lock();
        let names = BTreeSet::from_iter(self.0.disk.list()?);
        let open = |id: &AttachmentId| {
            let attachment = self.handle(&mut handles, *id);
            attachment.0.is_damaged.fetch_or(!names.contains(&attachment.0.name), Relaxed);
            attachment
        };
        Ok(listed.iter().map(open).collect())
    }

    /// Checks that a server may start with these attachments. Returns those that were set aside and
    /// are intact, because the errors were temporary.
    pub(super) fn check_usable(
        &self,
        listed: &[AttachmentId],
        members: &Configuration,
    ) -> io::Result<Vec<AttachmentId>> {
        let names = BTreeSet::from_iter(self.0.disk.list()?);
        let absent = listed.iter().filter(|id| !names.contains(&id.name(EXTENSION)));
        let (set_aside, missing): (Vec<AttachmentId>, Vec<_>) =
            absent.partition(|id| names.contains(&id.name(SET_ASIDE_EXTENSION)));
        // Without another member to send a snapshot, the intact part of this one is the only copy.
        let has_peers = members.members().nth(1).is_some();
        if has_peers && missing.len() > MISSING_MAX.max(listed.len() / 2) {
            let what = format!("{} of its {} files are missing", missing.len(), listed.len());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        set_aside.iter().try_for_each(|id| self.0.verify(&id.name(SET_ASIDE_EXTENSION), *id))?;
        Ok(set_aside)
    }

    /// Reads all of an attachment, and marks it if it is damaged.
    pub(super) fn verify(&self, id: AttachmentId) -> io::Result<()> {
        let attachment = self.handle(&mut self.0.lock(), id);
        attachment.verify()
    }

    /// Reads a part of an attachment for another server, which verifies it.
    pub(super) fn read_chunk(
        &self,
        id: AttachmentId,
        offset: u64,
        chunk: &mut [u8],
    ) -> io::Result<()> {
        read_exact_at(self.0.disk.open(&id.name(EXTENSION))?.as_ref(), chunk, offset)
    }

    /// Those of `listed` that are missing, or known to be damaged.
    pub(super) fn lacking(&self, mut listed: Vec<AttachmentId>) -> io::Result<Vec<AttachmentId>> {
        let handles = self.0.lock();
        let names = BTreeSet::from_iter(self.0.disk.list()?);
        listed.retain(|id| {
            let name = id.name(EXTENSION);
            let handle = handles.get(&name).and_then(Weak::upgrade);
            !names.contains(&name) || handle.is_some_and(|it| it.is_damaged.load(Relaxed))
        });
        Ok(listed)
    }

    /// Whether [`remove_unused`](Self::remove_unused) may find a file since it last ran.
    pub(crate) fn may_have_unused(&self) -> bool {
        self.0.may_have_unused.load(Relaxed)
    }

    /// Removes the attachments that are not in use, and that `listed` does not return.
    pub(super) fn remove_unused(
        &self,
        listed: impl FnOnce() -> io::Result<Vec<AttachmentId>>,
    ) -> io::Result<()> {
        self.0.may_have_unused.store(false, Relaxed);
        let removed = self.rename_unused(listed).and_then(|renamed| {
            renamed.iter().try_for_each(|name| self.0.disk.remove_gradually(name))
        });
        removed.inspect_err(|_| self.0.may_have_unused.store(true, Relaxed))
    }

    /// Gives unused files temporary names, so that the lock is not held while they are removed.
    fn rename_unused(
        &self,
        listed: impl FnOnce() -> io::Result<Vec<AttachmentId>>,
    ) -> io::Result<Vec<String>> {
        let (disk, mut handles) = (&self.0.disk, self.0.lock());
        // The writer of a snapshot has handles until the snapshot has its name. The handles are
        // therefore examined before the snapshots, and the lock keeps new ones from being made.
        handles.retain(|_, handle| handle.strong_count() > 0);
        let mut unused = BTreeSet::from_iter(disk.list()?);
        unused.retain(|name| is_attachment_name(name) && !handles.contains_key(name));
        if !unused.is_empty() {
            for id in listed()? {
                unused.remove(&id.name(EXTENSION));
                unused.remove(&id.name(SET_ASIDE_EXTENSION));
            }
        }
        if !unused.is_empty() {
            // A power failure must not bring back a replaced snapshot without its attachments.
            uninterrupted(|| disk.sync())?;
        }
        let rename = |name: &String| {
            let temporary = self.0.temporary_name();
            disk.rename(name, &temporary).map(|()| temporary)
        };
        unused.iter().map(rename).collect()
    }

    fn handle(&self, handles: &mut BTreeMap<String, Weak<Handle>>, id: AttachmentId) -> Attachment {
        let name = id.name(EXTENSION);
        if let Some(handle) = handles.get(&name).and_then(Weak::upgrade) {
            return Attachment(handle);
        }
        let ((is_damaged, is_stale, file), directory) = (Default::default(), Arc::clone(&self.0));
        let handle = Handle { id, name: name.clone(), is_damaged, is_stale, file, directory };
        let handle = Arc::new(handle);
        handles.insert(name, Arc::downgrade(&handle));
        Attachment(handle)
    }
}

impl Directory {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Weak<Handle>>> {
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writing(&self) -> io::Result<&Writing> {
        let writing = self.writing.as_ref().ok_or(io::ErrorKind::ReadOnlyFilesystem)?;
        writing.stop.check().map(|()| writing)
    }

    fn temporary_name(&self) -> String {
        format!("{}.writing", self.temporary_count.fetch_add(1, Relaxed))
    }

    /// A program that only reads also uses what is intact in a file that was set aside.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let opened = self.disk.open(name).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound if self.writing.is_none() => {
                self.disk.open(&name.replace(EXTENSION, SET_ASIDE_EXTENSION))
            }
            _ => Err(error),
        });
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => io::Error::new(error.kind(), "the file is missing"),
            _ => error,
        })
    }

    /// Checks that a file has this content.
    fn verify(&self, name: &str, id: AttachmentId) -> io::Result<()> {
        let mut hasher = blake3::Hasher::new();
        self.read_from_medium(name, |piece| _ = hasher.update(piece))?;
        self.require_match(name, AttachmentId::of(&hasher) == id)
    }

    /// Reads a whole file in pieces, from the medium and not from the page cache.
    fn read_from_medium(&self, name: &str, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        let file = self.open(name)?;
        // Dropping the cache is best effort.
        let _ = file.drop_cache();
        let (bytes, mut buffer) = (file.len()?, Vec::new());
        for offset in (0..bytes).step_by(to_size(READ_BYTES)) {
            buffer.resize(to_size(READ_BYTES.min(bytes - offset)), 0);
            read_exact_at(file.as_ref(), &mut buffer, offset)?;
            take(&buffer);
        }
        Ok(())
    }

    fn require_match(&self, name: &str, is_match: bool) -> io::Result<()> {
        if is_match {
            return Ok(());
        }
        let what = format!("{}: hash mismatch", self.disk.path(name));
        Err(io::Error::new(io::ErrorKind::InvalidData, what))
    }
}

impl Attachment {
    /// The ID of the attachment. Unlike a clone, the ID does not keep the file.
    #[must_use]
    pub fn id(&self) -> AttachmentId {
        self.0.id
    }

    /// The size of its file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.id.bytes
    }

    /// The path of its file, for messages.
    #[must_use]
    pub fn path(&self) -> String {
        self.0.directory.disk.path(&self.0.name)
    }

    /// Fills `buffer` from `offset` on. The caller must verify the bytes. The file may stay open
    /// for the next read.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        read_exact_at(self.0.open()?.as_ref(), buffer, offset)
    }

    /// Like [`read_at`](Self::read_at), if the file is open and the page cache has the bytes.
    /// Returns whether it has filled `buffer`.
    #[must_use]
    pub fn read_cached(&self, buffer: &mut [u8], offset: u64) -> bool {
        // The lock is held while another thread opens the file.
        let file = self.0.file.try_lock().ok().and_then(|file| file.clone());
        file.is_some_and(|file| file.read_cached(buffer, offset))
    }

    /// Like [`read_at`](Self::read_at), but reads what a restart would find under the file's name.
    ///
    /// # Errors
    /// The file is missing, or cannot be read.
    pub fn read_by_name(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        read_exact_at(self.0.directory.open(&self.0.name)?.as_ref(), buffer, offset)
    }

    /// Announces a [read](Self::read_at), without waiting for it.
    pub fn read_ahead(&self, offset: u64, bytes: u64) {
        self.0.directory.disk.read_ahead(&self.0.name, offset, bytes);
    }

    /// Reads all of the file from the medium.
    ///
    /// # Errors
    /// It cannot be read, or its content has changed. The error is [reported](Self::report).
    pub fn verify(&self) -> io::Result<()> {
        self.0.directory.verify(&self.0.name, self.0.id).inspect_err(|error| self.report(error))
    }

    /// Marks the file as damaged, unless `error` only shows a lack of memory or file descriptors.
    pub fn report(&self, error: &io::Error) {
        self.0.is_damaged.fetch_or(!is_exhaustion(error), Relaxed);
        // The next read finds a file that an operator has put back. If the name is missing instead,
        // the open file may be the only copy.
        if error.kind() != io::ErrorKind::NotFound {
            self.0.close();
        }
    }

    /// Whether the state machine should move the content to another attachment.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.0.is_damaged.load(Relaxed)
    }

    /// Whether a purge waits for the state machine to replace it.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.0.is_stale.load(Relaxed)
    }

    /// Records that it has nothing but data of the current state.
    pub fn exempt_from_purge(&self) {
        self.0.clear_stale();
    }

    /// Marks a damaged or missing file whose content cannot be replaced. Unless it is intact at the
    /// next start, that start rejects the snapshots that list it, and requests one from the leader.
    ///
    /// # Errors
    /// The disk failed.
    pub fn set_aside(&self) -> io::Result<()> {
        let Handle { id, name, directory, .. } = &*self.0;
        directory.writing()?;
        let set_aside = id.name(SET_ASIDE_EXTENSION);
        match directory.disk.rename(name, &set_aside) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                drop(directory.disk.create(&set_aside)?);
            }
            renamed => renamed?,
        }
        self.0.close();
        uninterrupted(|| directory.disk.sync())
    }
}

impl Handle {
    fn clear_stale(&self) {
        if self.is_stale.swap(false, Relaxed) {
            self.directory.stale_bytes.fetch_sub(self.id.bytes, Relaxed);
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.clear_stale();
        self.directory.may_have_unused.store(true, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn a_file_is_kept_while_it_is_in_use_or_a_snapshot_lists_it() {
        let disk = SimDisk::default().disk();
        let attachments = Attachments::standalone(Arc::clone(&disk), Arc::new(()));
        let in_use = attachments.add(b"in use").unwrap();
        let listed = attachments.add(b"listed").unwrap().id();
        attachments.add(b"unused").unwrap();
        let names = || BTreeSet::from_iter(disk.list().unwrap());

        attachments.remove_unused(|| Ok(vec![listed])).unwrap();
        assert_eq!(names(), [in_use.id().name(EXTENSION), listed.name(EXTENSION)].into());

        attachments.remove_unused(|| Ok(Vec::new())).unwrap();
        assert_eq!(names(), [in_use.id().name(EXTENSION)].into());
    }
}
