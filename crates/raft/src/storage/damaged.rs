//! Corrupt log entries: reports them to the node, repairs them in place, and scrubs old segments so
//! that corruption is found while other servers still have the entries.

use super::entry::kind_of;
use super::log_store::{LogError, LogStore};
use crate::node::{CorruptEntry, Entry, Fetch, Index, Position, Term};

/// The result of reading entries from the log.
#[derive(Debug)]
pub enum ReadBack {
    /// Consecutive entries, starting with the first requested one.
    Entries(Vec<Entry>),
    /// The first requested entry is corrupt.
    Lost(CorruptEntry),
}

impl LogStore {
    /// Reads entries for the node. A corrupt payload is reported as [`ReadBack::Lost`]. Any other
    /// failure is an error, and is never treated as the end of the log.
    ///
    /// # Errors
    /// The disk failed, or more than a payload is damaged.
    pub fn read(&mut self, fetch: &Fetch) -> Result<ReadBack, LogError> {
        match self.entries(fetch) {
            Err(LogError::Read(wal::ReadError::Lost { position, .. })) => {
                Ok(ReadBack::Lost(self.note_lost(position)?))
            }
            entries => {
                Ok(ReadBack::Entries(entries.map_err(|error| self.record_if_unreadable(error))?))
            }
        }
    }

    /// The entries that are known to be corrupt, in ascending order.
    pub(super) fn lost_entries(&mut self) -> Result<Vec<CorruptEntry>, LogError> {
        let lost = self.wal.lost();
        lost.into_iter().map(|position| self.note_lost(position)).collect()
    }

    fn note_lost(&mut self, position: wal::Position) -> Result<CorruptEntry, LogError> {
        let lost = self.wal.note_lost(position);
        let lost = lost.map_err(|error| self.record_if_unreadable(error.into()))?;
        let wal::LostPayload { tag, bytes, checksum, .. } = lost;
        let index = Index(position.index);
        let kind = kind_of(tag, index)?;
        let position = Position { index, term: Term(position.term) };
        Ok(CorruptEntry { position, kind, bytes: bytes.into(), checksum })
    }

    /// Whether any entry is known to be damaged.
    pub(super) fn is_damaged(&self) -> bool {
        !self.wal.lost().is_empty()
    }

    /// Durably rewrites corrupt entries in place. Entries that were compacted while the repair was
    /// queued behind another write are skipped.
    pub(super) fn repair_entries(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        let start = self.start().index;
        let payload = |entry: &Entry| wal::Position::new(entry.index.0, entry.term.0);
        let kept = entries.iter().filter(|entry| entry.index > start);
        let payloads = kept.map(|entry| (payload(entry), &entry.payload.bytes));
        let repaired = self.wal.repair_all(payloads);
        repaired.map_err(|error| self.record_if_unreadable(error.into()))
    }

    /// Returns a job that verifies the next full segment and may run on any thread. Returns `None`
    /// at the end of a pass; the next call then starts again with the oldest segment.
    pub fn scrub(&mut self) -> Option<wal::Scrub> {
        let scrub = self.wal.scrub(self.scrubbed);
        self.scrubbed = scrub.as_ref().map_or(0, wal::Scrub::sequence);
        scrub
    }

    /// Records the result of a scrub, and returns the newly found corrupt entries.
    ///
    /// If the segment could not be read for lack of file descriptors or memory, that is not treated
    /// as damage. The next pass reads the segment again.
    ///
    /// # Errors
    /// More than payloads are damaged, or the segment could not be read.
    pub fn finish_scrub(&mut self, scrubbed: wal::Scrubbed) -> Result<Vec<CorruptEntry>, LogError> {
        let found = match self.wal.finish_scrub(scrubbed) {
            Err(wal::ReadError::Io(failure)) if failure.is_exhaustion() => return Ok(Vec::new()),
            found => found.map_err(|error| self.record_if_unreadable(error.into()))?,
        };
        found.into_iter().map(|position| self.note_lost(position)).collect()
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::SimDisk;

    use super::super::log_io::LogIo;
    use super::super::log_store::{LogOptions, Preallocation, SnapshotBasis};
    use super::super::snapshot_store::SnapshotOptions;
    use super::super::unreadable_segments::UnreadableSegments;
    use super::*;
    use crate::node::{Append, Configuration, Entries, EntryKind, Payload, Ticket};

    fn append(ticket: u64) -> Append {
        Append {
            ticket: Ticket(ticket),
            hard_state: None,
            reset: None,
            truncate_after: None,
            entries: Entries::default(),
            repairs: Vec::new(),
        }
    }

    /// With background writes, the log can be compacted while a repair is queued behind a write.
    #[test]
    fn a_repair_that_a_compaction_has_overtaken_is_over() {
        let medium = SimDisk::new();
        let options = LogOptions {
            wal: wal::Options::with_segment_bytes(64 * 1024),
            recent_bytes_max: 1 << 20,
            preallocation: Preallocation::Inline,
            snapshots: SnapshotOptions::default(),
            log_io: LogIo::Manual,
        };
        LogStore::create_with_members(medium.disk(), &options, &Configuration::default()).unwrap();
        let none = UnreadableSegments::Segments(Vec::new());
        let (mut store, _) =
            LogStore::open(medium.disk(), &options, SnapshotBasis::Nothing, &none).unwrap();
        let entry = |index| Entry {
            index: Index(index),
            term: Term(1),
            kind: EntryKind::Command,
            payload: Payload::new("a"),
        };
        store.submit(Append { entries: entry(2).into(), ..append(1) }).unwrap();
        assert_eq!(store.complete().unwrap(), []);
        store.submit(Append { repairs: vec![entry(2)], ..append(2) }).unwrap();
        store.compact(Index(2)).unwrap();
        for ticket in 1..=2 {
            store.run_flush();
            assert_eq!(store.complete().unwrap(), [Ticket(ticket)]);
        }
    }
}
