//! Notices that the log, or another file that a start needs, was removed while the server runs.
//!
//! Writes to an open file still succeed after its removal, but the data is gone after a restart.
//! The path of the segment is therefore looked up after each sync, before the write counts as
//! durable. A lookup by path also detects a replaced file, and the removal of a data directory that
//! only links to the log. The other files are looked up periodically.

use std::io;
use std::sync::Arc;

use wal::disk::FileId;
use wal::{Disk, segment_name};

use super::data_dir::{INITIAL_CLUSTER, SNAPSHOTS};
use super::identity;
use super::log_store::{LogError, LogStore};
use super::snapshot_store::{Origin, SnapshotStore, Stored};
use crate::node::SnapshotId;

/// The results of the last lookup.
#[derive(Debug)]
pub(super) struct Presence {
    disk: Arc<dyn Disk>,
    /// The segment that was in use.
    segment: u64,
    /// Its inode number. The log had the file open, so no other file could get that number.
    inode: Option<u64>,
    others: Vec<NeededFile>,
    /// The path that was missing. The log stays unusable even if it reappears.
    removed: Option<String>,
}

/// A file or directory outside the log that a running server never replaces.
#[derive(Debug)]
struct NeededFile {
    disk: Arc<dyn Disk>,
    name: &'static str,
    /// Its inode number, if the server keeps it open.
    inode: Option<u64>,
}

impl NeededFile {
    fn is_removed(&self) -> bool {
        let is_replaced = |file: FileId| self.inode.is_some_and(|inode| inode != file.inode);
        self.disk.file_id(self.name).map_or_else(|error| is_missing(&error), is_replaced)
    }
}

/// Whether an error proves that the file is missing. Other errors are ignored.
fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

impl Presence {
    pub(super) fn new(disk: Arc<dyn Disk>, segment: u64) -> Presence {
        let inode = disk.file_id(&segment_name(segment)).ok().map(|file| file.inode);
        Presence { disk, segment, inode, others: Vec::new(), removed: None }
    }

    /// Also looks up the files of a data directory, whose identity is in `root`.
    pub(super) fn watch(&mut self, root: &Arc<dyn Disk>, active: &Arc<dyn Disk>) {
        for (disk, name) in [(root, identity::NAME), (active, SNAPSHOTS), (active, INITIAL_CLUSTER)]
        {
            let Ok(file) = disk.file_id(name) else { continue };
            let inode = (name != INITIAL_CLUSTER).then_some(file.inode);
            self.others.push(NeededFile { disk: Arc::clone(disk), name, inode });
        }
    }

    /// Segments must be looked up in ascending order.
    fn is_removed(&mut self, segment: u64) -> bool {
        if segment > self.segment {
            (self.segment, self.inode) = (segment, None);
        }
        match self.disk.file_id(&segment_name(segment)) {
            // Some file systems renumber a file that is closed, so older segments need only exist.
            Ok(file) => {
                segment == self.segment && *self.inode.get_or_insert(file.inode) != file.inode
            }
            Err(error) => is_missing(&error),
        }
    }
}

impl LogStore {
    /// Whether a check has found that the log was removed.
    pub(crate) fn is_removed(&self) -> bool {
        self.presence.removed.is_some()
    }

    /// The path that the check found missing.
    pub(crate) fn removed_path(&self) -> Option<&str> {
        self.presence.removed.as_deref()
    }

    /// Looks up the segments that were written since the last check: usually one.
    pub(super) fn check_written_segments(&mut self) -> Result<(), LogError> {
        self.check_segments_from(self.presence.segment)
    }

    /// Looks up every segment that a start would need, and the other files.
    pub(crate) fn check_all_files(&mut self) -> Result<(), LogError> {
        self.check_segments_from(0)?;
        let Some(file) = self.presence.others.iter().find(|it| it.is_removed()) else {
            return Ok(());
        };
        let path = self.presence.removed.insert(file.disk.path(file.name)).clone();
        Err(LogError::Removed { path })
    }

    fn check_segments_from(&mut self, first: u64) -> Result<(), LogError> {
        let ((oldest, newest), presence) = (self.wal.sequences().into_inner(), &mut self.presence);
        if presence.removed.is_none() {
            let missing = (first.max(oldest)..=newest).find(|it| presence.is_removed(*it));
            presence.removed = missing.map(|segment| presence.disk.path(&segment_name(segment)));
        }
        presence.removed.clone().map_or(Ok(()), |path| Err(LogError::Removed { path }))
    }
}

impl SnapshotStore {
    /// Whether the file of a snapshot has been removed.
    pub(crate) fn is_removed(&self, id: SnapshotId) -> bool {
        [Origin::Own, Origin::Received].into_iter().all(|origin| {
            let name = Stored { position: id.position, origin }.name();
            self.disk.file_id(&name).is_err_and(|error| is_missing(&error))
        })
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::{Fate, SimDisk};

    use super::super::log_store::{LogOptions, Preallocation, SnapshotBasis};
    use super::super::unreadable_segments::UnreadableSegments;
    use super::*;
    use crate::node::{
        Append, Entry, EntryKind, HardState, Index, Payload, Position, Term, Ticket,
    };

    fn write(log: &mut LogStore, index: u64) -> Result<Vec<Ticket>, LogError> {
        let (ticket, payload) = (Ticket(index), Payload::new(vec![1; 3000]));
        let entry = Entry { index: Index(index), term: Term(1), kind: EntryKind::Command, payload };
        let (entries, repairs) = (entry.into(), Vec::new());
        let (hard_state, reset, truncate_after) = (None, None, None);
        log.submit(Append { ticket, hard_state, reset, truncate_after, entries, repairs })?;
        log.complete()
    }

    #[test]
    fn no_write_completes_after_its_segment_was_removed_or_replaced() {
        let options = LogOptions::with_segment_bytes(16 << 10);
        let options = LogOptions { preallocation: Preallocation::Inline, ..options };
        // Some of these lengths end just before or after a rotation.
        for (length, is_replaced) in (0..12).flat_map(|length| [(length, false), (length, true)]) {
            let (disk, none) = (SimDisk::new(), UnreadableSegments::Segments(Vec::new()));
            LogStore::create(disk.disk(), &options).unwrap();
            let (mut log, _) =
                LogStore::open(disk.disk(), &options, SnapshotBasis::Nothing, &none).unwrap();
            (1..=length).for_each(|index| drop(write(&mut log, index).unwrap()));
            for name in disk.files() {
                disk.destroy(&name);
                is_replaced.then(|| disk.disk().create(&name).unwrap());
            }
            let written = write(&mut log, length + 1);
            assert!(matches!(written, Err(LogError::Removed { .. })), "{length}: {written:?}");
        }
    }

    #[test]
    fn a_reset_after_a_removal_completes_only_if_it_survives_a_power_loss() {
        let options = LogOptions::with_segment_bytes(16 << 10);
        let options = LogOptions { preallocation: Preallocation::Inline, ..options };
        let none = UnreadableSegments::Segments(Vec::new());
        let snapshot = Position { index: Index(100), term: Term(1) };
        let append = |hard_state, reset| {
            let (ticket, entries, repairs) = (Ticket(100), Default::default(), Vec::new());
            Append { ticket, hard_state, reset, truncate_after: None, entries, repairs }
        };
        let mut completed = 0;
        // Either all files are removed, or the newest one is kept.
        for (length, kept) in (0..12).flat_map(|length| [(length, 0), (length, 1)]) {
            let (disk, state) = (SimDisk::new(), HardState { term: Term(7), vote: None });
            LogStore::create(disk.disk(), &options).unwrap();
            let (mut log, _) =
                LogStore::open(disk.disk(), &options, SnapshotBasis::Nothing, &none).unwrap();
            log.submit(append(Some(state), None)).unwrap();
            (1..=length).for_each(|index| drop(write(&mut log, index).unwrap()));
            log.complete().unwrap();
            disk.files().iter().rev().skip(kept).for_each(|name| assert!(disk.destroy(name)));
            log.submit(append(None, Some(snapshot))).unwrap();
            if log.complete().is_err() {
                continue;
            }
            completed += 1;
            let copy = disk.fork();
            copy.crash_with(|_| Fate::Lose);
            let basis = SnapshotBasis::Received(snapshot.index);
            let (log, _) = LogStore::open(copy.disk(), &options, basis, &none).unwrap();
            assert_eq!((log.hard_state().unwrap(), log.wal.last().index), (state, 100));
        }
        assert!(completed > 0);
    }
}
