//! Notices that the log's files have been removed while the server runs.
//!
//! Writes to an open file still succeed after its removal, but no restart finds them. So the path
//! of the segment is looked up after each sync, before the write counts as durable. A lookup by
//! path also notices a replaced file, and the removal of a data directory that only links to the
//! log.

use std::io;
use std::sync::Arc;

use wal::{Disk, segment_name};

use super::log_store::{LogError, LogStore};

/// What the last lookup has found.
#[derive(Debug)]
pub(super) struct Presence {
    disk: Arc<dyn Disk>,
    /// The segment that was in use.
    segment: u64,
    /// Its inode number. The log had the file open, so no other file could get that number.
    inode: Option<u64>,
    /// The path that was missing. The log stays unusable even if it reappears.
    removed: Option<String>,
}

impl Presence {
    pub(super) fn new(disk: Arc<dyn Disk>, segment: u64) -> Presence {
        let inode = disk.file_id(&segment_name(segment)).ok().map(|file| file.inode);
        Presence { disk, segment, inode, removed: None }
    }

    /// Segments must be looked up in ascending order. Other errors than a missing file prove
    /// nothing.
    fn is_removed(&mut self, segment: u64) -> bool {
        if segment > self.segment {
            (self.segment, self.inode) = (segment, None);
        }
        match self.disk.file_id(&segment_name(segment)) {
            // Some file systems renumber a file that is closed, so older segments need only exist.
            Ok(file) => {
                segment == self.segment && *self.inode.get_or_insert(file.inode) != file.inode
            }
            Err(error) => {
                matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
            }
        }
    }
}

impl LogStore {
    /// Whether a check has found that the log was removed.
    pub(crate) fn is_removed(&self) -> bool {
        self.presence.removed.is_some()
    }

    /// Looks up the segments that were written since the last check: usually one.
    pub(super) fn check_written_segments(&mut self) -> Result<(), LogError> {
        self.check_segments_from(self.presence.segment)
    }

    /// Looks up every segment that a start would need.
    pub(crate) fn check_all_segments(&mut self) -> Result<(), LogError> {
        self.check_segments_from(0)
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

#[cfg(test)]
mod tests {
    use wal::sim_disk::SimDisk;

    use super::super::log_store::{LogOptions, Preallocation, SnapshotBasis};
    use super::super::unreadable_segments::UnreadableSegments;
    use super::*;
    use crate::node::{Append, Entry, EntryKind, Index, Payload, Term, Ticket};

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
}
