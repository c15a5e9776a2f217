//! What an import asks the cluster for one line.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use kvstore::{Client, Error, ErrorKind, Revision};

/// What is done with each key.
#[derive(Clone)]
pub(super) enum Action {
    /// Writes it.
    Set,
    /// Writes it unless it exists. An earlier line of this import does not count as existing.
    SetIfAbsent(OwnRevisions),
    /// Reads it, to know what a write would do.
    Compare,
}

/// What a line did, or would do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The key did not exist.
    Created,
    /// The value is replaced.
    Replaced,
    /// The key keeps its value.
    Unchanged,
    /// The line has a lease.
    Skipped,
    /// The line is empty.
    Blank,
}

/// The revisions that this import has written, as a sparse bitmap: a bit for each, where a set of
/// the keys would be as large as the input.
#[derive(Clone, Default)]
pub(super) struct OwnRevisions(Arc<Mutex<BTreeMap<u64, u128>>>);

impl OwnRevisions {
    fn insert(&self, Revision(revision): Revision) {
        let mut words = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *words.entry(revision / 128).or_default() |= 1 << (revision % 128);
    }

    fn contains(&self, Revision(revision): Revision) -> bool {
        let words = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        words.get(&(revision / 128)).is_some_and(|word| word & (1 << (revision % 128)) != 0)
    }
}

impl Action {
    pub(super) async fn run(
        self,
        client: Client,
        key: Bytes,
        value: Bytes,
    ) -> Result<Effect, Error> {
        let set = || client.set(&key, &value);
        let written = match self {
            Action::Compare => {
                return Ok(match client.get(&key).await? {
                    None => Effect::Created,
                    Some(found) if found.value == value => Effect::Unchanged,
                    Some(_) => Effect::Replaced,
                });
            }
            Action::Set => set().await,
            Action::SetIfAbsent(own) => {
                let mut written = set().if_absent().await;
                let found = written.as_ref().err().and_then(Error::found_revision);
                if let Some(revision) = found.filter(|revision| own.contains(*revision)) {
                    written = set().if_revision(revision).await;
                }
                written.inspect(|written| own.insert(written.revision))
            }
        };
        match written {
            Ok(written) if written.version == 1 => Ok(Effect::Created),
            Ok(_) => Ok(Effect::Replaced),
            Err(error) if error.kind() == ErrorKind::ConditionFailed => Ok(Effect::Unchanged),
            Err(error) => Err(error),
        }
    }
}
