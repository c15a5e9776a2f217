//! Acknowledged is durable: when a client is told that a command was applied, the disks of a quorum
//! hold its entry, or a snapshot that stands for it, even if all of them lost power at that very
//! moment and everything that was not synced with it. And so it is already when a leader commits
//! it. Who votes, the committed configurations say, and not the leader that is judged: one that
//! goes by a configuration too early would find its quorum there.

use std::ops::ControlFlow;

use kvstore::service::Machine;
use raft::node::{Index, Position, Term};
use raft::storage::SnapshotFile;
use wal::sim_disk::{Fate, SimDisk};
use wal::{Inspector, Item, Payload, Record};

use super::Broken;

/// The disks of a set of voters, of which a majority must agree; `None` for a disk that was
/// damaged, which says nothing about what it held.
pub type Disks<'a> = Vec<Option<&'a SimDisk>>;

/// How often it was checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Durability {
    /// How often it was checked when a client was told.
    pub acknowledged_checked: u64,
    /// How often it was checked when a leader committed something.
    pub committed_checked: u64,
}

/// What is known of an entry that a disk must hold.
#[derive(Clone, Copy, Debug)]
enum Known {
    Checksum(u32),
    Term(Term),
}

/// Whether a power cut would leave the entry at `index`, of which this is known, on `disk`, or a
/// snapshot that stands for it.
fn holds(disk: &SimDisk, index: Index, known: Known) -> bool {
    let copy = disk.fork();
    copy.crash_with(|_| Fate::Lose);
    if copy.files().iter().any(|file| stands_for(&copy, file, index)) {
        return true;
    }
    let Ok(log) = copy.disk().subdirectory("log") else { return false };
    let Ok(inspector) = Inspector::open(log) else { return false };
    let mut found = false;
    let dumped = inspector.dump(|item| {
        match item {
            Item::Record(Record::Entry { position, checksum: its, payload, .. })
                if position.index == index.0 =>
            {
                let is_it = match known {
                    Known::Checksum(checksum) => its == checksum,
                    Known::Term(term) => position.term == term.0,
                };
                found = is_it && matches!(payload, Payload::Whole(_));
            }
            Item::Record(Record::Truncate(keep)) if keep.index < index.0 => found = false,
            _ => {}
        }
        ControlFlow::Continue(())
    });
    dumped.is_ok() && found
}

/// Whether a file is a finished snapshot at this index or above, every byte of it and of its values
/// as it was written. Its name begins with the index.
fn stands_for(disk: &SimDisk, file: &str, index: Index) -> bool {
    let Some(name) = file.strip_prefix("snapshots/") else { return false };
    let is_finished = name.ends_with(".own") || name.ends_with(".received");
    let at = name.get(..16).and_then(|digits| u64::from_str_radix(digits, 16).ok());
    is_finished && at.is_some_and(|at| at >= index.0) && is_whole(disk, name)
}

fn is_whole(disk: &SimDisk, snapshot: &str) -> bool {
    let Ok(directory) = disk.disk().subdirectory("snapshots") else { return false };
    let opened = SnapshotFile::open(directory.as_ref(), snapshot);
    opened.map(|it| it.with_attachments(directory)).is_ok_and(|snapshot| {
        let has_values =
            || snapshot.restore::<Machine>().is_ok_and(|it| it.store().try_hash().is_ok());
        snapshot.corrupt_ranges().is_empty() && (!snapshot.has_attachments() || has_values())
    })
}

impl Durability {
    /// A client is being told that `index` was applied.
    ///
    /// # Errors
    /// Too few disks hold it.
    pub fn on_acknowledged(
        &mut self,
        index: Index,
        checksum: u32,
        voters: &[Disks<'_>],
    ) -> Result<(), Broken> {
        self.acknowledged_checked += 1;
        check("acknowledged is durable", index, Known::Checksum(checksum), voters)
    }

    /// A leader takes an entry of its term for committed, which it did not before.
    ///
    /// # Errors
    /// Too few disks hold it.
    pub fn on_committed(&mut self, position: Position, voters: &[Disks<'_>]) -> Result<(), Broken> {
        let Position { index, term } = position;
        self.committed_checked += 1;
        check("committed is durable", index, Known::Term(term), voters)
    }
}

fn check(
    invariant: &'static str,
    index: Index,
    known: Known,
    sets: &[Disks<'_>],
) -> Result<(), Broken> {
    // Sets overlap, and a disk takes long to read.
    let mut seen: Vec<(&SimDisk, bool)> = Vec::new();
    for voters in sets.iter().filter(|voters| !voters.is_empty()) {
        let mut holders = voters.iter().filter(|disk| disk.is_none()).count();
        for disk in voters.iter().flatten() {
            if 2 * holders > voters.len() {
                break;
            }
            let before = seen.iter().find(|(it, _)| std::ptr::eq(*it, *disk)).copied();
            let (_, it_holds) = before.unwrap_or_else(|| (disk, holds(disk, index, known)));
            if before.is_none() {
                seen.push((disk, it_holds));
            }
            holders += usize::from(it_holds);
        }
        if 2 * holders <= voters.len() {
            let voters = voters.len();
            let what = format!("{index} counts, and {holders} of {voters} hold it");
            return Err(Broken::new(invariant, what));
        }
    }
    Ok(())
}
