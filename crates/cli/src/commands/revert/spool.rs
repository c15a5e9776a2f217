//! A list of steps in a temporary file, because the keys of a prefix may not fit in memory.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use bytes::Bytes;
use kvstore::{LeaseId, Revision};

use crate::exit::Exit;
use crate::failure::Failure;

/// What happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    Delete,
    /// Its earlier version had a lease that has ended, and would never expire without one.
    SkipEndedLease,
    /// It had another value with a lease, and the holder of a live lease owns it now.
    SkipLiveLease,
    /// It was created since, and goes away with its lease.
    SkipNewLease,
    /// It is a place in the queue of a lock, which only its contender may take or leave.
    SkipLock,
}

impl Action {
    const ALL: [Action; 7] = [
        Action::Create,
        Action::Change,
        Action::Delete,
        Action::SkipEndedLease,
        Action::SkipLiveLease,
        Action::SkipNewLease,
        Action::SkipLock,
    ];
}

/// The number of keys with each action.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts([u64; Action::ALL.len()]);

impl Counts {
    pub(super) fn add(&mut self, action: Action) {
        self.0.get_mut(action as usize).into_iter().for_each(|count| *count += 1);
    }

    pub(super) fn of(self, action: Action) -> u64 {
        self.0.get(action as usize).copied().unwrap_or(0)
    }

    pub(super) fn total(self) -> u64 {
        self.0.iter().sum()
    }

    pub(super) fn writes(self) -> u64 {
        self.of(Action::Create) + self.of(Action::Change) + self.of(Action::Delete)
    }

    /// The keys that are created, changed, deleted and skipped.
    pub(super) fn summary(self) -> [u64; 4] {
        let [created, changed, deleted, ..] = self.0;
        [created, changed, deleted, self.total() - self.writes()]
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) lease: Option<LeaseId>,
    /// The revision of the key that the preview has seen, or 0 if it did not exist.
    pub(super) seen: Revision,
}

pub(super) struct Spool {
    file: BufWriter<File>,
    pub(super) counts: Counts,
}

fn failed(error: io::Error) -> Failure {
    let what = format!("cannot buffer the keys in {}: {error}", std::env::temp_dir().display());
    Failure::new(Exit::Unexpected, what).hint("set TMPDIR to use another directory")
}

impl Spool {
    pub(super) fn new() -> Result<Spool, Failure> {
        let file = BufWriter::new(tempfile::tempfile().map_err(failed)?);
        Ok(Spool { file, counts: Counts::default() })
    }

    pub(super) fn push(&mut self, step: &Step) -> Result<(), Failure> {
        let Step { action, key, value, lease, seen } = step;
        self.counts.add(*action);
        let lease = lease.map_or(0, LeaseId::get);
        let words = [*action as u64, lease, seen.0, key.len() as u64, value.len() as u64];
        let pieces = [words.map(u64::to_le_bytes).as_flattened(), key, value].concat();
        self.file.write_all(&pieces).map_err(failed)
    }

    /// Reads all steps from the start. Nothing may be pushed afterwards.
    pub(super) fn steps(
        &mut self,
    ) -> Result<impl Iterator<Item = Result<Step, Failure>> + use<'_>, Failure> {
        self.file.rewind().map_err(failed)?;
        let mut input = BufReader::new(self.file.get_ref());
        Ok((0..self.counts.total()).map(move |_| read(&mut input).map_err(failed)))
    }
}

fn read(input: &mut impl Read) -> io::Result<Step> {
    let mut words = [[0; 8]; 5];
    input.read_exact(words.as_flattened_mut())?;
    let [action, lease, seen, key_bytes, value_bytes] = words.map(u64::from_le_bytes);
    let mut bytes = |count: u64| {
        let mut bytes = vec![0; count as usize];
        input.read_exact(&mut bytes).map(|()| Bytes::from(bytes))
    };
    Ok(Step {
        action: *Action::ALL.get(action as usize).ok_or(io::ErrorKind::InvalidData)?,
        key: bytes(key_bytes)?,
        value: bytes(value_bytes)?,
        lease: LeaseId::new(lease),
        seen: Revision(seen),
    })
}
