//! The directory that holds a server's snapshots. Its operations are slow, so they run in jobs, on
//! any thread.
//!
//! A snapshot is written under a temporary name, synced, and verified by reading it back. Only then
//! is it renamed and the directory synced. A crash therefore leaves either a complete snapshot
//! under its final name, or a temporary file that is never loaded. Older snapshots are removed only
//! after the new one is durable.
//!
//! ```text
//! {index:016x}-{term:016x}.own         written by this server from its own state
//! {index:016x}-{term:016x}.received    received from another server
//! {index}-{term}-{bytes}-{hash}.part   a partial transfer, named after the expected ID
//! {index:016x}-{term:016x}.parity      parity that can repair the .own file
//! next.writing                         reserved space, into which the next .own file is written
//! ```
//!
//! The [attachments](super::attachments) of the snapshots are in the same directory.

use std::io::{self, Write};
use std::sync::Arc;

use wal::disk::{is_exhaustion, is_no_space, uninterrupted, write_all_at};
use wal::{Disk, File};

use super::attachments::{
    Attachment, AttachmentSettings, Attachments, Writing, is_attachment_name,
};
use super::reserved_space::{NEXT, ReservedSpace};
use super::snapshot_file::{
    PieceSizes, SnapshotError, SnapshotHeader, StateWriter, StopFlag, intact_prefix,
};
use super::snapshot_reader::StateReader;
use crate::node::{Configuration, Index, Position, SnapshotId, SnapshotPoint, Term, TermTags};
use crate::storage::state_machine::StateMachine;

mod attached;
mod options;
mod parity;
pub(super) mod staging;
mod terms;
#[cfg(test)]
mod tests;

pub(crate) use attached::Lacking;
pub use options::SnapshotOptions;

/// The origin of a snapshot. Only an `Own` one proves that the local log once reached its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// Another server sent it.
    Received,
    /// This server wrote it.
    Own,
}

impl Origin {
    fn extension(self) -> &'static str {
        match self {
            Origin::Own => "own",
            Origin::Received => "received",
        }
    }
}

/// A snapshot file, as identified by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stored {
    pub(super) position: Position,
    pub(super) origin: Origin,
}

impl Stored {
    pub(super) fn name(self) -> String {
        let Position { index, term } = self.position;
        format!("{:016x}-{:016x}.{}", index.0, term.0, self.origin.extension())
    }

    fn parity_name(self) -> String {
        Self { origin: Origin::Own, ..self }.name().replace("own", "parity")
    }

    /// Parses a file name. A parity file counts as its snapshot, so that a missing one is noticed.
    fn parse(name: &str) -> Option<Self> {
        let (position, extension) = name.split_once('.')?;
        let (index, term) = position.split_once('-')?;
        let number = |text: &str| u64::from_str_radix(text, 16).ok();
        let position = Position { index: Index(number(index)?), term: Term(number(term)?) };
        let origin = match extension {
            "own" | "parity" => Origin::Own,
            "received" => Origin::Received,
            _ => return None,
        };
        let stored = Self { position, origin };
        (stored.name() == name || stored.parity_name() == name).then_some(stored)
    }
}

fn part_name(id: SnapshotId) -> String {
    let hash: String = id.hash.iter().map(|byte| format!("{byte:02x}")).collect();
    let Position { index, term } = id.position;
    format!("{:016x}-{:016x}-{:016x}-{hash}.part", index.0, term.0, id.bytes)
}

/// The last index of the snapshot that is being received into the `.part` file of this name.
fn part_index(name: &str) -> Option<Index> {
    let (index, _) = name.strip_suffix(".part")?.split_once('-')?;
    u64::from_str_radix(index, 16).ok().map(Index)
}

/// Whether this is the name of a snapshot or an attachment, complete or not.
pub(super) fn is_snapshot_name(name: &str) -> bool {
    Stored::parse(name).is_some()
        || part_index(name).is_some()
        || name.ends_with(".writing")
        || is_attachment_name(name)
}

/// Checks that a restored state machine is at the last entry of its snapshot.
fn check_applied(machine: &impl StateMachine, expected: Index) -> io::Result<()> {
    let applied = machine.applied();
    if applied == expected {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the restored state machine reports applied index {applied}, expected {expected}; \
         StateMachine::write and restore must preserve the value of applied()"
    )))
}

/// The version of a state, and its attachments.
type Head<'a> = (u16, &'a [Attachment]);

/// A directory of snapshots. Clones share it, and keep it locked.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    pub(super) disk: Arc<dyn Disk>,
    /// Keeps the data directory locked while a job may still access it.
    _lock: Arc<wal::Lock>,
    pub(super) options: SnapshotOptions,
    stop: StopFlag,
    pub(super) reserved: Arc<ReservedSpace>,
    attachments: Attachments,
    /// The snapshot that had to be repaired from its parity at startup, and must be replaced.
    pub(crate) mended: Option<SnapshotId>,
    /// The terms that this clone records in the snapshot that it writes.
    terms: Vec<Position>,
    tags: TermTags,
}

impl SnapshotStore {
    pub(crate) fn new(disk: Arc<dyn Disk>, lock: Arc<wal::Lock>, options: SnapshotOptions) -> Self {
        let attachments = Attachments::new(Arc::clone(&disk), None);
        let (stop, reserved, terms, tags) = Default::default();
        Self { disk, _lock: lock, options, stop, reserved, attachments, mended: None, terms, tags }
    }

    /// Allows attachments to be added. Otherwise they are only read.
    pub(super) fn writable(mut self, settings: Option<AttachmentSettings>) -> Self {
        let (stop, reserved) = (self.stop.clone(), Arc::clone(&self.reserved));
        let writing = Writing { settings, options: self.options, stop, reserved };
        self.attachments = Attachments::new(Arc::clone(&self.disk), Some(writing));
        self
    }

    /// The same store for snapshots without attachments. Their machines add theirs to `spill`.
    pub(super) fn spilling(&self, spill: &Attachments) -> Self {
        let store = Self::new(Arc::clone(&self.disk), Arc::clone(&self._lock), self.options);
        Self { attachments: spill.clone(), ..store }
    }

    /// Cancels the running jobs at their next check, because the server is stopping.
    pub fn stop(&self) {
        self.stop.raise();
    }

    /// The free space of the disk, or 0 if it cannot be determined.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.disk.room().unwrap_or(0)
    }

    pub(crate) fn options(&self) -> SnapshotOptions {
        self.options
    }

    /// Lists the snapshots in ascending order of preference for startup.
    pub(super) fn list(&self) -> io::Result<Vec<Stored>> {
        let mut stored: Vec<Stored> =
            self.disk.list()?.iter().filter_map(|name| Stored::parse(name)).collect();
        stored.sort_unstable();
        stored.dedup();
        Ok(stored)
    }

    /// Removes partially written files, except the one that reserves space for the next snapshot.
    pub(super) fn remove_unfinished(&self) -> io::Result<()> {
        for name in self.disk.list()?.iter().filter(|name| name.ends_with(".writing")) {
            match name == NEXT {
                true => self.reserved.set_bytes(self.disk.open(name)?.len()?),
                false => self.disk.remove(name)?,
            }
        }
        Ok(())
    }

    /// Writes `image` as a snapshot. On success, the file is durable under its final name, and was
    /// verified by reading it back from the disk.
    pub(crate) fn write<M: StateMachine>(
        &self,
        point: &SnapshotPoint,
        image: M::Image,
    ) -> Result<SnapshotId, SnapshotError> {
        let version = M::state_version(&image);
        let listed = M::prepare_snapshot(&image);
        let state = |out: &mut dyn Write| M::write_attached(image, &listed, out);
        let id = self.write_tested(point, (version, &listed), state, || self.test_next::<M>())?;
        if M::WRITES_PARITY {
            // The snapshot is complete without it.
            let _ = self.replace_parity(point);
        }
        Ok(id)
    }

    /// Test-restores the new snapshot before its rename, so that startup never finds an unusable
    /// one.
    fn test_next<M: StateMachine>(&self) -> io::Result<()> {
        if !M::TEST_SNAPSHOTS {
            return Ok(());
        }
        let restore = || -> io::Result<()> {
            let file = self.disk.open(NEXT)?;
            let reader =
                StateReader::open(file.as_ref(), NEXT, &self.stop).map_err(io::Error::other)?;
            if reader.state_version() > M::STATE_VERSION_MAX {
                return Err(io::Error::other("its state version exceeds STATE_VERSION_MAX"));
            }
            let (header, machine) = reader.restore::<M>(&self.attachments)?;
            check_applied(&machine, header.id.position.index)
        };
        restore().map_err(|error| {
            io::Error::other(format!(
                "cannot restore the new snapshot, so the log is kept: {error}"
            ))
        })
    }

    /// Like [`write`](Self::write), for a state of this version that `state` writes.
    pub(super) fn write_with(
        &self,
        point: &SnapshotPoint,
        version: u16,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<SnapshotId, SnapshotError> {
        self.write_tested(point, (version, &[]), state, || Ok(()))
    }

    fn write_tested(
        &self,
        point: &SnapshotPoint,
        head: Head<'_>,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
        test: impl FnOnce() -> io::Result<()>,
    ) -> Result<SnapshotId, SnapshotError> {
        let stored = Stored { position: point.position, origin: Origin::Own };
        self.write_next(point, head, state, test, &stored.name())
            .map_err(|source| self.write_error(NEXT, source))
    }

    /// Verifies the new snapshot on disk before it is renamed, because the rename may replace an
    /// intact snapshot at the same position.
    fn verify_next(&self, id: SnapshotId) -> io::Result<()> {
        let file = self.disk.open(NEXT)?;
        let reader =
            StateReader::open(file.as_ref(), NEXT, &self.stop).map_err(io::Error::other)?;
        if reader.verify()?.id == id {
            return Ok(());
        }
        Err(io::Error::other("it failed verification after it was written"))
    }

    /// Writes a snapshot into the reserved file, which grows if necessary, and renames it to
    /// `name`. After a failure, the reservation is restored to its previous size.
    fn write_next(
        &self,
        point: &SnapshotPoint,
        head: Head<'_>,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
        test: impl FnOnce() -> io::Result<()>,
        name: &str,
    ) -> io::Result<SnapshotId> {
        let _turn = self.reserved.lock();
        let (file, reserved) = self.open_reserved()?;
        let written = self.write_file(file, point, head, state).and_then(|id| {
            self.verify_next(id)?;
            test()?;
            self.publish(NEXT, name)?;
            Ok(id)
        });
        if written.is_err() {
            // The first error is the one to report.
            let _ = self.open_reserved().and_then(|(file, _)| self.trim_reserved(&*file, reserved));
        }
        written
    }

    fn write_file(
        &self,
        file: Box<dyn File>,
        point: &SnapshotPoint,
        (version, listed): Head<'_>,
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<SnapshotId> {
        let SnapshotPoint { position, configuration } = point.clone();
        let SnapshotOptions { block_bytes, piece_bytes_max, .. } = self.options;
        let sizes = PieceSizes { block_bytes, piece_bytes_max };
        let stop = self.stop.clone();
        let mut out = StateWriter::new(file, position, configuration, sizes, stop);
        out.set_state_version(version);
        out.set_terms(self.terms.clone(), self.tags.clone());
        out.list(listed)?;
        state(&mut out)?;
        // The rest of the reserve becomes free space now, and must not count twice.
        self.reserved.set_bytes(0);
        out.finish()
    }

    fn publish(&self, temporary: &str, name: &str) -> io::Result<()> {
        self.stop.check()?;
        self.disk.rename(temporary, name)?;
        uninterrupted(|| self.disk.sync())
    }

    /// Verifies a whole snapshot file, bypassing the page cache, and returns its ID.
    pub(super) fn verify(&self, stored: Stored) -> Result<SnapshotId, SnapshotError> {
        Ok(self.read(self.open(stored)?.as_ref(), stored, |reader| reader.verify())?.id)
    }

    /// Verifies that the snapshot `id` still exists and is intact.
    pub(crate) fn check(&self, id: SnapshotId) -> Result<(), SnapshotError> {
        let stored = self.find(id)?;
        match self.verify(stored)? == id {
            true => Ok(()),
            false => {
                Err(self.damaged(stored, "a different snapshot has the same file name".into()))
            }
        }
    }

    /// Restores a state machine from a snapshot, and verifies the whole state.
    pub(super) fn restore<M: StateMachine>(
        &self,
        stored: Stored,
    ) -> Result<(SnapshotHeader, M), SnapshotError> {
        self.restore_from(self.open(stored)?.as_ref(), stored)
    }

    fn restore_from<M: StateMachine>(
        &self,
        file: &dyn File,
        stored: Stored,
    ) -> Result<(SnapshotHeader, M), SnapshotError> {
        let (header, machine) = self.read(file, stored, |reader| {
            let version = reader.state_version();
            if version > M::STATE_VERSION_MAX {
                let path = self.disk.path(&stored.name());
                return Ok(Err(SnapshotError::Version { path, version }));
            }
            let (header, machine) = reader.restore::<M>(&self.attachments)?;
            check_applied(&machine, header.id.position.index)?;
            Ok(Ok((header, machine)))
        })??;
        if header.id.position != stored.position {
            let what =
                format!("it ends at entry {}, expected {}", header.id.position, stored.position);
            return Err(self.damaged(stored, what));
        }
        Ok((header, machine))
    }

    fn open(&self, stored: Stored) -> Result<Box<dyn File>, SnapshotError> {
        self.disk.open(&stored.name()).map_err(|error| self.read_error(stored, error))
    }

    fn read<T>(
        &self,
        file: &dyn File,
        stored: Stored,
        read: impl FnOnce(StateReader<'_>) -> io::Result<T>,
    ) -> Result<T, SnapshotError> {
        let reader = StateReader::open(file, &self.disk.path(&stored.name()), &self.stop)?;
        read(reader).map_err(|error| self.read_error(stored, error))
    }

    fn read_error(&self, stored: Stored, source: io::Error) -> SnapshotError {
        if is_exhaustion(&source) {
            SnapshotError::Exhausted { path: self.disk.path(&stored.name()), source }
        } else if self.stop.is_raised() {
            SnapshotError::Stopped
        } else {
            self.damaged(stored, source.to_string())
        }
    }

    /// Reads only the header of a snapshot, which may succeed even if the state is corrupt.
    pub(super) fn header(&self, stored: Stored) -> Result<SnapshotHeader, SnapshotError> {
        let name = stored.name();
        let file =
            self.disk.open(&name).map_err(|error| self.damaged(stored, error.to_string()))?;
        SnapshotHeader::read(file.as_ref(), &self.disk.path(&name))
    }

    /// Removes the snapshots that are older than the newest of `needed` and not among them, the
    /// partial files of older transfers, and finally the unused attachments.
    pub(crate) fn prune(&self, needed: &[SnapshotId]) -> io::Result<u64> {
        let newest = needed.iter().map(|id| id.position.index).max().unwrap_or_default();
        let is_needed = |stored: &Stored| needed.iter().any(|id| id.position == stored.position);
        // A received snapshot would keep the attachments that its replacement has freed.
        let is_replaced = |stored: Stored| {
            let has_needed_id = |it| self.header(it).is_ok_and(|it| needed.contains(&it.id));
            stored.origin == Origin::Received
                && has_needed_id(Stored { origin: Origin::Own, ..stored })
                && self.header(stored).is_ok_and(|it| !needed.contains(&it.id))
        };
        let mut removed = 0;
        for stored in self.list()? {
            if stored.position.index < newest && !is_needed(&stored) || is_replaced(stored) {
                self.remove_parity(stored)?;
                self.remove_if_there(&stored.name())?;
                removed += 1;
            }
        }
        for name in self.disk.list()? {
            if part_index(&name).is_some_and(|index| index < newest) {
                self.remove_if_there(&name)?;
            }
        }
        self.remove_unused_attachments()?;
        Ok(removed)
    }

    /// Removes a received snapshot that the node has decided not to install.
    pub(crate) fn discard_received(&self, id: SnapshotId) -> io::Result<()> {
        let stored = Stored { position: id.position, origin: Origin::Received };
        self.remove_if_there(&stored.name())
    }

    // ------------------------------------------------------------------ sending and receiving

    /// Reads a chunk of a snapshot file for sending. The receiver verifies it.
    pub(crate) fn read_chunk(
        &self,
        id: SnapshotId,
        offset: u64,
        bytes: u64,
    ) -> Result<Vec<u8>, SnapshotError> {
        let stored = self.find(id)?;
        let read = || -> io::Result<Vec<u8>> {
            let file = self.disk.open(&stored.name())?;
            let mut chunk = vec![0; usize::try_from(bytes).unwrap_or(0)];
            wal::disk::read_exact_at(file.as_ref(), &mut chunk, offset)?;
            Ok(chunk)
        };
        read().map_err(|error| self.damaged(stored, error.to_string()))
    }

    fn find(&self, id: SnapshotId) -> Result<Stored, SnapshotError> {
        let of = |origin| Stored { position: id.position, origin };
        let is_match = |stored: &Stored| self.header(*stored).is_ok_and(|header| header.id == id);
        let found = [Origin::Own, Origin::Received].map(of).into_iter().find(is_match);
        found.ok_or_else(|| self.damaged(of(Origin::Own), "it is missing or damaged".into()))
    }

    /// Starts or resumes receiving a snapshot, and returns the length of the intact prefix on disk.
    /// Partial files of other snapshots are removed, unless they keep useful attachments.
    pub(crate) fn begin_receiving(&self, id: SnapshotId) -> Result<u64, SnapshotError> {
        let name = part_name(id);
        let begin = || -> io::Result<u64> {
            let mut here = None;
            for other in self.disk.list()?.iter().filter(|name| name.ends_with(".part")) {
                match *other == name {
                    true => here = Some(self.disk.open(other)?),
                    false if self.keeps_attachments(other, id) => {}
                    false => self.disk.remove_gradually(other)?,
                }
            }
            let have = here.as_ref().map_or(Ok(0), |file| file.len())?;
            self.release_for(id.bytes.saturating_sub(have))?;
            if let Some(file) = here {
                return Ok(intact_prefix(file.as_ref(), id, &self.stop));
            }
            drop(self.disk.create(&name)?);
            uninterrupted(|| self.disk.sync())?;
            Ok(0)
        };
        begin().map_err(|source| self.write_error(&name, source))
    }

    /// Writes a piece of a snapshot that is being received, durably. If it does not fit on the
    /// disk, the pieces before it are removed too, since they would keep the disk full.
    pub(crate) fn write_piece(
        &self,
        id: SnapshotId,
        offset: u64,
        pieces: &[bytes::Bytes],
    ) -> Result<(), SnapshotError> {
        let name = part_name(id);
        let write = || -> io::Result<()> {
            let file = self.disk.open(&name)?;
            let mut offset = offset;
            for piece in pieces {
                write_all_at(file.as_ref(), piece, offset)?;
                offset += piece.len() as u64;
            }
            uninterrupted(|| file.sync_data())
        };
        write().map_err(|source| {
            if is_no_space(&source) {
                // The next attempt removes what is left.
                let _ = self.remove_if_there(&name);
            }
            self.write_error(&name, source)
        })
    }

    /// Verifies a received file, restores the state machine, and durably renames the file. A file
    /// that fails verification is removed, so that the next attempt fetches it from the start.
    pub(crate) fn finish_receiving<M: StateMachine>(
        &self,
        id: SnapshotId,
    ) -> Result<(Configuration, M), SnapshotError> {
        let stored = Stored { position: id.position, origin: Origin::Received };
        let name = part_name(id);
        let failed = |source| self.write_error(&name, source);
        let result = self.restore_part(id, &name);
        if matches!(result, Err(SnapshotError::Damaged { .. })) {
            self.remove_if_there(&name).map_err(failed)?;
        }
        let restored = result?;
        self.publish(&name, &stored.name()).map_err(failed)?;
        Ok(restored)
    }

    fn restore_part<M: StateMachine>(
        &self,
        id: SnapshotId,
        name: &str,
    ) -> Result<(Configuration, M), SnapshotError> {
        let path = self.disk.path(name);
        let damaged = |what: String| SnapshotError::Damaged { path: path.clone(), what };
        let unreadable = |error: io::Error| match self.stop.is_raised() {
            true => SnapshotError::Stopped,
            false => damaged(error.to_string()),
        };
        let file = self.disk.open(name).map_err(unreadable)?;
        uninterrupted(|| file.sync_all()).map_err(|source| self.write_error(name, source))?;
        let reader = StateReader::open(file.as_ref(), &path, &self.stop)?;
        let (header, machine) = reader.restore::<M>(&self.attachments).map_err(unreadable)?;
        if header.id != id {
            return Err(damaged("it is not the snapshot that was offered".into()));
        }
        check_applied(&machine, id.position.index).map_err(unreadable)?;
        Ok((header.configuration, machine))
    }

    pub(super) fn remove_if_there(&self, name: &str) -> io::Result<()> {
        match self.disk.remove_gradually(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn damaged(&self, stored: Stored, what: String) -> SnapshotError {
        SnapshotError::Damaged { path: self.disk.path(&stored.name()), what }
    }

    fn write_error(&self, name: &str, source: io::Error) -> SnapshotError {
        match self.stop.is_raised() {
            true => SnapshotError::Stopped,
            false => SnapshotError::Write { path: self.disk.path(name), source },
        }
    }
}
