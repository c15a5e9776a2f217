//! What an import asks the cluster for one line.

use bytes::Bytes;
use kvstore::{
    Client, Compare, Error, ErrorKind, KeyValue, Op, OpResult, Relation, Revision, Written,
};

/// How often a compare-and-swap may lose to other writers of its key.
const SWAP_ATTEMPTS_MAX: u32 = 100;

/// What is done with each key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Writes it.
    Set,
    /// Writes it unless it exists, be it by an earlier line.
    SetIfAbsent,
    /// Writes it unless it has the value and no lease. The keys end up as after `Set`, which takes
    /// a key off its lease.
    SetIfChanged,
    /// Reads it, to know whether a write would change its value.
    Compare,
    /// Reads it, to know what `SetIfChanged` would do.
    CompareWithLease,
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
    /// The line is the key of a lock.
    SkippedLock,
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
        match self {
            Action::Compare | Action::CompareWithLease => Ok(match client.get(&key).await? {
                None => Effect::Created,
                Some(found) if is_unchanged(&found, &value) => Effect::Unchanged,
                Some(found) if found.value == value && self == Action::Compare => Effect::Unchanged,
                Some(_) => Effect::Replaced,
            }),
            Action::Set => Ok(effect_of(&set().await?)),
            Action::SetIfAbsent => match set().if_absent().await {
                Err(error) if error.kind() == ErrorKind::ConditionFailed => Ok(Effect::Unchanged),
                written => Ok(effect_of(&written?)),
            },
            Action::SetIfChanged => match transact_if_changed(&client, &key, &value).await {
                Err(error) if error.kind() == ErrorKind::Refused => {
                    swap_if_changed(&client, &key, &value).await
                }
                result => result,
            },
        }
    }
}

fn is_unchanged(found: &KeyValue, value: &Bytes) -> bool {
    found.value == value && found.lease.is_none()
}

fn effect_of(written: &Written) -> Effect {
    if written.version == 1 { Effect::Created } else { Effect::Replaced }
}

/// Compares and writes in one round trip. The cluster refuses this if the request, which holds the
/// value twice, is too large, or if its feature level is too low.
async fn transact_if_changed(client: &Client, key: &Bytes, value: &Bytes) -> Result<Effect, Error> {
    let response = client
        .txn()
        .when(Compare::value(key, Relation::Equal, value))
        .when(Compare::lease(key, Relation::Equal, None))
        .otherwise(Op::set(key, value))
        .await?;
    Ok(match response.results() {
        _ if response.succeeded => Effect::Unchanged,
        Ok([OpResult::Set(written)]) => effect_of(written),
        // The write was applied, but a compaction has removed its result.
        _ => Effect::Replaced,
    })
}

/// Has the same effect with requests that every cluster accepts: a linearizable read, then a write
/// that applies only if the key is still as it was read.
async fn swap_if_changed(client: &Client, key: &Bytes, value: &Bytes) -> Result<Effect, Error> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let revision = match client.get(key).await? {
            Some(found) if is_unchanged(&found, value) => return Ok(Effect::Unchanged),
            found => found.map_or(Revision(0), |found| found.mod_revision),
        };
        match client.set(key, value).if_revision(revision).await {
            Err(it) if it.kind() == ErrorKind::ConditionFailed && attempts < SWAP_ATTEMPTS_MAX => {}
            written => return Ok(effect_of(&written?)),
        }
    }
}
