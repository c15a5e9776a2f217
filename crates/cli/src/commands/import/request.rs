//! What an import asks the cluster for one line.

use bytes::Bytes;
use kvstore::{Client, Error, ErrorKind};

/// What is done with each key.
#[derive(Clone, Copy)]
pub(super) enum Action {
    /// Writes it.
    Set,
    /// Writes it unless it exists, be it by an earlier line.
    SetIfAbsent,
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
            Action::SetIfAbsent => set().if_absent().await,
        };
        match written {
            Ok(written) if written.version == 1 => Ok(Effect::Created),
            Ok(_) => Ok(Effect::Replaced),
            Err(error) if error.kind() == ErrorKind::ConditionFailed => Ok(Effect::Unchanged),
            Err(error) => Err(error),
        }
    }
}
