//! How far the log of a cluster's only member was committed when that member last stopped.
//!
//! Damage at the end of a log looks like a write that a power failure has interrupted. Such a write
//! is discarded, and other members supply it again if it was committed. A single member would lose
//! acknowledged writes unnoticed. Committed entries are never truncated, so an old note stays true.

use wal::{Disk, LogId};

use super::atomic_file::{read_note, replace_file};
use super::log_store::LogStore;
use crate::node::Index;

const NAME: &str = "stopped-at";

/// The checksum also ties the note to one log.
fn encode(log: LogId, index: Index) -> String {
    format!("{index} {:08x}\n", crc32fast::hash(format!("{log} {index}").as_bytes()))
}

/// An index that this log has reached. A note that is missing or damaged says nothing.
pub(super) fn committed_at_stop(disk: &dyn Disk, log: LogId) -> Option<Index> {
    let note = read_note(disk, NAME).ok()??.ok()?;
    let index = Index(note.split_once(' ')?.0.parse().ok()?);
    (note == encode(log, index)).then_some(index)
}

impl LogStore {
    /// `index` must be committed and durable. A full disk must not make the stop fail, so errors
    /// are ignored.
    pub(crate) fn note_committed(&self, index: Index) {
        let (Some(disk), note) = (&self.notes, encode(self.wal.log_id(), index)) else { return };
        let write = |file: &dyn wal::File| wal::disk::write_all_at(file, note.as_bytes(), 0);
        let _ = replace_file(disk.as_ref(), NAME, write);
    }
}
