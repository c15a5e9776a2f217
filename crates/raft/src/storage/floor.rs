//! The floor: an entry that is committed and was durable in this server's log, and so a lower bound
//! for the end of the log.
//!
//! A log that has lost its last entries looks like a log with a torn tail. The floor distinguishes
//! the two: a log that ends before it has lost durable entries. Committed entries are never
//! truncated, so an outdated floor is still valid. A missing or damaged record is ignored, which
//! only disables this check. The record can therefore be written lazily and in place.
//!
//! The floor does not protect entries and votes that were written after its last update.
//!
//! ```text
//! stopped-at    INDEX CRC         if this server was the only voter
//!               INDEX TERM CRC    otherwise
//! ```
//!
//! The checksum also covers the ID of the log. While the server runs, it covers the [`FileId`] of
//! the record too, which invalidates the record in a copy of the directory. This is necessary
//! because a copy of a running server's directory can have a record that is newer than its log. The
//! record written at a clean shutdown is also valid in a copy.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use wal::disk::FileId;
use wal::{Disk, LogId};

use super::atomic_file::read_note;
use super::hard_state::encode_hard_state;
use super::log_store::{LogError, LogStore};
use crate::node::{HardState, Index, Position, Term};

const NAME: &str = "stopped-at";

/// An entry that the log must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Floor {
    /// No other voter had the entry, so a shorter log has lost history.
    OnlyCopy(Index),
    /// Every later leader has the entry, and sends it to a server whose log is shorter.
    Replicated(Position),
}

impl Floor {
    /// The index of the entry.
    #[must_use]
    pub fn index(self) -> Index {
        match self {
            Floor::OnlyCopy(index) | Floor::Replicated(Position { index, .. }) => index,
        }
    }

    fn encode(self, log: LogId, file: Option<FileId>) -> String {
        let text = match self {
            Floor::OnlyCopy(index) => index.0.to_string(),
            Floor::Replicated(Position { index, term }) => format!("{} {}", index.0, term.0),
        };
        let file = file.map(|it| format!(" {} {}", it.inode, it.created.as_nanos()));
        let covered = format!("{log} {text}{}", file.unwrap_or_default());
        format!("{text} {:08x}\n", crc32fast::hash(covered.as_bytes()))
    }

    /// Returns the floor that a directory records for this log, if there is a valid one.
    pub(super) fn read(disk: &dyn Disk, log: LogId) -> Option<Floor> {
        let record = read_note(disk, NAME).ok()??.ok()?;
        let (text, _checksum) = record.rsplit_once(' ')?;
        let floor = match text.split_once(' ') {
            None => Floor::OnlyCopy(Index(text.parse().ok()?)),
            Some((index, term)) => Floor::Replicated(Position {
                index: Index(index.parse().ok()?),
                term: Term(term.parse().ok()?),
            }),
        };
        let files = [None, disk.file_id(NAME).ok()];
        files.into_iter().any(|file| record == floor.encode(log, file)).then_some(floor)
    }

    /// Removes the record, after a salvage has shortened the log.
    pub(super) fn reset(disk: &dyn Disk) -> io::Result<()> {
        match disk.remove(NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| disk.sync()),
        }
    }
}

/// The floor that is on the disk. The mutex is held while the record is being written.
pub(super) type Recorded = Arc<Mutex<Option<Floor>>>;

/// A pending write of the floor, which may run on any thread. Delaying or dropping it is safe.
#[derive(Debug)]
#[must_use = "the floor is recorded only by `run`"]
pub struct FloorWrite {
    disk: Arc<dyn Disk>,
    log: LogId,
    floor: Floor,
    recorded: Recorded,
}

impl FloorWrite {
    /// Writes and syncs the record. After an error, such as a full disk, the next
    /// [`Replica::check_log`](crate::replica::Replica::check_log) tries again.
    pub fn run(self) {
        let mut recorded = self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        let file_id = || self.disk.file_id(NAME).map(Some);
        if self.raises(*recorded) && self.write(self.floor, file_id).is_ok() {
            *recorded = Some(self.floor);
        }
    }

    /// Like [`run`](Self::run), for a clean shutdown: the record is also valid in a copy of the
    /// directory. Errors are ignored, because a full disk must not prevent the shutdown.
    pub(crate) fn run_at_stop(self) {
        let mut recorded = self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        let floor = recorded.filter(|it| it.index() > self.floor.index()).unwrap_or(self.floor);
        let _ = self.write(floor, || Ok(None));
        *recorded = Some(floor);
    }

    /// Whether there is anything to write, and no other write is in flight.
    pub(crate) fn is_due(&self) -> bool {
        self.recorded.try_lock().is_ok_and(|recorded| self.raises(*recorded))
    }

    /// Whether this floor is above the recorded one. After a restart, the commit index can be lower
    /// than the recorded floor.
    fn raises(&self, recorded: Option<Floor>) -> bool {
        self.floor.index() > recorded.map_or(Index(0), Floor::index)
    }

    /// Overwrites the file in place, which needs no free space and no sync of the directory.
    fn write(
        &self,
        floor: Floor,
        file_id: impl FnOnce() -> io::Result<Option<FileId>>,
    ) -> io::Result<()> {
        let file = match self.disk.open(NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = self.disk.create(NAME)?;
                self.disk.sync()?;
                file
            }
            opened => opened?,
        };
        let record = floor.encode(self.log, file_id()?);
        wal::disk::write_all_at(&*file, record.as_bytes(), 0)?;
        file.set_len(record.len() as u64)?;
        file.sync_data()
    }
}

impl LogStore {
    /// The floor that the data directory records.
    pub(crate) fn floor(&self) -> Option<Floor> {
        *self.floor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the stored term to `term`, durably, if the log has lost the record of that term.
    pub(super) fn restore_term(&mut self, term: Term) -> Result<(), LogError> {
        if self.hard_state()?.term < term {
            let _ = self.wal.stage(wal::Append::<[wal::Entry; 0]> {
                metadata: Some(encode_hard_state(HardState { term, vote: None })?),
                reset: None,
                truncate_after: None,
                entries: [],
            })?;
            let _ = self.wal.commit()?;
        }
        Ok(())
    }

    /// Prepares to record `floor`. A log that is never synced has no floor.
    pub(crate) fn floor_write(&self, floor: Floor) -> Option<FloorWrite> {
        let disk = self.notes.clone().filter(|_| self.options.fsync == wal::Fsync::Always)?;
        Some(FloorWrite { disk, log: self.wal.log_id(), floor, recorded: Arc::clone(&self.floor) })
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::SimDisk;

    use super::*;

    const LOG: LogId = LogId(7);
    const FLOOR: Floor = Floor::Replicated(Position { index: Index(1053), term: Term(4) });

    fn write(disk: &SimDisk, floor: Floor, recorded: &Recorded) -> FloorWrite {
        FloorWrite { disk: disk.disk(), log: LOG, floor, recorded: Arc::clone(recorded) }
    }

    /// Replaces the record with a new file of the same contents.
    fn copy(disk: &SimDisk) {
        let contents = disk.contents(NAME).unwrap();
        disk.destroy(NAME);
        wal::disk::write_all_at(&*disk.disk().create(NAME).unwrap(), &contents, 0).unwrap();
    }

    #[test]
    fn the_record_of_a_stop_has_these_bytes_and_counts_in_a_copy() {
        let cases = [(Floor::OnlyCopy(Index(53)), "53 da774ad3\n"), (FLOOR, "1053 4 e709ae0d\n")];
        for (floor, bytes) in cases {
            let disk = SimDisk::new();
            write(&disk, floor, &Recorded::default()).run_at_stop();
            assert_eq!(String::from_utf8(disk.contents(NAME).unwrap()).unwrap(), bytes);
            copy(&disk);
            assert_eq!(Floor::read(&*disk.disk(), LOG), Some(floor));
            assert_eq!(Floor::read(&*disk.disk(), LogId(8)), None);
        }
    }

    #[test]
    fn the_record_of_a_running_server_survives_a_power_failure_but_not_a_copy() {
        let disk = SimDisk::new();
        write(&disk, FLOOR, &Recorded::default()).run();
        disk.crash_with(|_| wal::sim_disk::Fate::Lose);
        assert_eq!(Floor::read(&*disk.disk(), LOG), Some(FLOOR));
        copy(&disk);
        assert_eq!(Floor::read(&*disk.disk(), LOG), None);
        let shorter = Floor::OnlyCopy(Index(9));
        write(&disk, shorter, &Recorded::default()).run();
        assert_eq!(Floor::read(&*disk.disk(), LOG), Some(shorter));
    }

    #[test]
    fn the_floor_never_falls() {
        let (disk, recorded) = (SimDisk::new(), Recorded::default());
        write(&disk, FLOOR, &recorded).run();
        for run in [FloorWrite::run, FloorWrite::run_at_stop] {
            run(write(&disk, Floor::OnlyCopy(Index(9)), &recorded));
            assert_eq!(Floor::read(&*disk.disk(), LOG), Some(FLOOR));
        }
    }

    #[test]
    fn a_damaged_record_proves_nothing() {
        let disk = SimDisk::new();
        write(&disk, FLOOR, &Recorded::default()).run();
        for at in 0..disk.contents(NAME).unwrap().len() {
            let flipped = (0..8).map(|bit| (disk.fork(), Some(1 << bit)));
            for (damaged, mask) in flipped.chain([(disk.fork(), None)]) {
                damaged.corrupt(NAME, |bytes| match mask {
                    Some(mask) => bytes[at] ^= mask,
                    None => bytes.truncate(at),
                });
                assert_eq!(Floor::read(&*damaged.disk(), LOG), None);
            }
        }
    }
}
