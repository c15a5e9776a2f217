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
    Skip,
}

impl Action {
    pub(super) const ALL: [Action; 4] =
        [Action::Create, Action::Change, Action::Delete, Action::Skip];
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
    /// The number of steps with each action.
    pub(super) counts: [u64; 4],
}

fn failed(error: io::Error) -> Failure {
    let what = format!("cannot buffer the keys in {}: {error}", std::env::temp_dir().display());
    Failure::new(Exit::Unexpected, what).hint("set TMPDIR to use another directory")
}

impl Spool {
    pub(super) fn new() -> Result<Spool, Failure> {
        Ok(Spool { file: BufWriter::new(tempfile::tempfile().map_err(failed)?), counts: [0; 4] })
    }

    pub(super) fn push(&mut self, step: &Step) -> Result<(), Failure> {
        let Step { action, key, value, lease, seen } = step;
        self.counts.get_mut(*action as usize).into_iter().for_each(|count| *count += 1);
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
        Ok((0..self.counts.iter().sum::<u64>()).map(move |_| read(&mut input).map_err(failed)))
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
