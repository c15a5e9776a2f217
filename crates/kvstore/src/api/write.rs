//! Calls that write. One with a lease or a fence is sent as a transaction.

use super::bytes::IntoBytes;
use super::client::{Client, Pending};
use super::error::{Error, ErrorKind};
use super::read::KeyValue;
use super::results::{Deleted, Written};
use super::txn::{Compare, Op, OpResult, SetOp, Txn, TxnResponse};
use crate::client::{RequestId, WriteOptions};
use crate::store::txn::Relation;
use crate::store::{
    Condition, KeyState, Keys, LeaseId, Operation, Outcome, Reply, Revision, SetLease,
};
use bytes::Bytes;
use std::time::Duration;

/// Writes.
impl Client {
    /// Sets the value of a key. A key and a value have at most 1.5 MiB each, unless the
    /// server configuration sets lower limits.
    pub fn set(&self, key: impl IntoBytes, value: impl IntoBytes) -> Set {
        Set::new(self, key.into_bytes(), value.into_bytes())
    }

    /// Deletes a key. If the key does not exist, the call succeeds and [`Deleted::keys`] is 0.
    pub fn delete(&self, key: impl IntoBytes) -> Delete {
        Delete::new(self, key.into_bytes())
    }

    /// Deletes all keys with a prefix. An empty prefix matches all keys.
    pub fn delete_prefix(&self, prefix: impl IntoBytes) -> DeletePrefix {
        DeletePrefix::new(self, prefix.into_bytes())
    }
}

/// What must hold of a key for a write to it.
#[derive(Clone, Debug, Default)]
enum WriteCondition {
    #[default]
    None,
    Absent,
    Revision(Revision),
    Value(Bytes),
    /// The caller has given more than one, and a write can have one.
    Several,
}

impl WriteCondition {
    /// This one beside those that were given before.
    fn and(&mut self, other: WriteCondition) {
        *self = match self {
            WriteCondition::None => other,
            _ => WriteCondition::Several,
        };
    }

    fn check(&self) -> Result<Condition<'_>, Error> {
        match self {
            WriteCondition::None => Ok(Condition::None),
            // A missing key has revision 0 in a transaction, but the store's plain condition on a
            // revision requires the key to exist.
            WriteCondition::Absent | WriteCondition::Revision(Revision(0)) => Ok(Condition::Absent),
            WriteCondition::Revision(revision) => Ok(Condition::ModRevision(revision.0)),
            WriteCondition::Value(value) => Ok(Condition::Value(value)),
            WriteCondition::Several => {
                Err(Error::usage("a write accepts only one condition; use a transaction"))
            }
        }
    }
}

/// A call that sets a key. Created by [`Client::set`].
///
/// A failed condition is returned as a [`ConditionFailed`](ErrorKind::ConditionFailed) error, so
/// that it cannot be ignored by accident.
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Set {
    client: Client,
    set: SetOp,
    condition: WriteCondition,
    options: WriteOptions,
}

impl Set {
    fn new(client: &Client, key: Bytes, value: Bytes) -> Set {
        let (client, options) = (client.clone(), WriteOptions::default());
        Set { client, set: Op::set(key, value), condition: WriteCondition::None, options }
    }

    /// Writes only if the key's [`mod_revision`](crate::KeyValue::mod_revision) equals this
    /// revision. As in a [`Compare`], a key that does not exist has revision 0.
    pub fn if_revision(mut self, revision: Revision) -> Set {
        self.condition.and(WriteCondition::Revision(revision));
        self
    }

    /// Writes only if the key does not exist.
    pub fn if_absent(mut self) -> Set {
        self.condition.and(WriteCondition::Absent);
        self
    }

    /// Writes only if the key has this value.
    pub fn if_value(mut self, value: impl IntoBytes) -> Set {
        self.condition.and(WriteCondition::Value(value.into_bytes()));
        self
    }

    /// Makes the key expire after this time, rounded up to whole seconds. The key is attached to a
    /// new lease, [`Written::lease`], which also ends when it has no keys left.
    ///
    /// Without `ttl`, [`lease`](Self::lease) or [`keep_lease`](Self::keep_lease), a set detaches
    /// the key from its lease.
    pub fn ttl(self, ttl: Duration) -> Set {
        Set { set: self.set.ttl(ttl), ..self }
    }

    /// Attaches the key to a lease. Fails with [`LeaseLost`](ErrorKind::LeaseLost) if the lease has
    /// ended.
    pub fn lease(self, id: LeaseId) -> Set {
        Set { set: self.set.lease(id), ..self }
    }

    /// Keeps the key's current lease. Fails with [`LeaseLost`](ErrorKind::LeaseLost) if the key
    /// does not exist, so that an expired key is not recreated.
    pub fn keep_lease(self) -> Set {
        Set { set: self.set.keep_lease(), ..self }
    }

    /// Sets the request ID: one from [`Client::request_id`], or [`Error::request_id`] of an earlier
    /// attempt. The write is applied at most once across all attempts with the same ID.
    pub fn request_id(mut self, id: RequestId) -> Set {
        self.options.request = Some(id);
        self
    }

    /// Sets the timeout of this call.
    pub fn timeout(mut self, timeout: Duration) -> Set {
        self.options.timeout = Some(timeout);
        self
    }

    async fn run(self) -> Result<Written, Error> {
        let Set { client, set, condition, options } = self;
        let condition = condition.check()?;
        if !matches!(set.lease, Ok(SetLease::None)) || !client.fences.is_empty() {
            let done = as_txn(&client, set.clone().into(), &set.key, condition, options).await?;
            return match done.results() {
                Ok([OpResult::Set(written)]) => Ok(written.clone()),
                Ok(_) => Err(Error::wrong_answer_to_write()),
                Err(_) => Ok(written_at(done.revision, current(&client, &set.key).await)),
            };
        }
        let operation = Operation::Set { key: &set.key, value: &set.value, condition };
        let reply = client.transport.write(operation, options).await?;
        match reply.outcome {
            Outcome::Set(KeyState { create_revision, version, .. }) => {
                let revision = reply.revision;
                Ok(Written { revision, create_revision, version, lease: None, is_complete: true })
            }
            _ => Err(refused(reply)),
        }
    }
}

impl IntoFuture for Set {
    type Output = Result<Written, Error>;
    type IntoFuture = Pending<Written>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// A call that deletes a key. Created by [`Client::delete`].
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Delete {
    client: Client,
    key: Bytes,
    condition: WriteCondition,
    options: WriteOptions,
}

impl Delete {
    fn new(client: &Client, key: Bytes) -> Delete {
        let (client, options) = (client.clone(), WriteOptions::default());
        Delete { client, key, condition: WriteCondition::None, options }
    }

    /// Deletes the key only if its `mod_revision` equals this revision. A key that does not exist
    /// has revision 0.
    pub fn if_revision(mut self, revision: Revision) -> Delete {
        self.condition.and(WriteCondition::Revision(revision));
        self
    }

    /// Deletes the key only if it has this value.
    pub fn if_value(mut self, value: impl IntoBytes) -> Delete {
        self.condition.and(WriteCondition::Value(value.into_bytes()));
        self
    }

    /// Sets the request ID. See [`Set::request_id`].
    pub fn request_id(mut self, id: RequestId) -> Delete {
        self.options.request = Some(id);
        self
    }

    /// Sets the timeout of this call.
    pub fn timeout(mut self, timeout: Duration) -> Delete {
        self.options.timeout = Some(timeout);
        self
    }
}

impl IntoFuture for Delete {
    type Output = Result<Deleted, Error>;
    type IntoFuture = Pending<Deleted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Delete { client, key, condition, options } = self;
            let condition = condition.check()?;
            if !client.fences.is_empty() {
                let done = as_txn(&client, Op::delete(&key), &key, condition, options).await?;
                let (keys, revision) = (done.wrote.into(), done.revision);
                return Ok(Deleted { keys, revision, is_complete: true });
            }
            let operation = Operation::Delete { key: &key, condition };
            deleted(client.transport.write(operation, options).await?)
        })
    }
}

/// A call that atomically deletes all keys with a prefix. Created by [`Client::delete_prefix`].
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct DeletePrefix {
    client: Client,
    prefix: Bytes,
    options: WriteOptions,
}

impl DeletePrefix {
    fn new(client: &Client, prefix: Bytes) -> DeletePrefix {
        DeletePrefix { client: client.clone(), prefix, options: WriteOptions::default() }
    }

    /// Sets the request ID. See [`Set::request_id`].
    pub fn request_id(mut self, id: RequestId) -> DeletePrefix {
        self.options.request = Some(id);
        self
    }

    /// Sets the timeout of this call.
    pub fn timeout(mut self, timeout: Duration) -> DeletePrefix {
        self.options.timeout = Some(timeout);
        self
    }
}

impl IntoFuture for DeletePrefix {
    type Output = Result<Deleted, Error>;
    type IntoFuture = Pending<Deleted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let DeletePrefix { client, prefix, options } = self;
            if !client.fences.is_empty() {
                let delete = Op::delete(Keys::prefix(&prefix));
                let done = as_txn(&client, delete, &prefix, Condition::None, options).await?;
                let TxnResponse { revision, wrote, .. } = done;
                return match done.results() {
                    Ok([OpResult::Delete(deleted)]) => Ok(deleted.clone()),
                    Ok(_) => Err(Error::wrong_answer_to_write()),
                    Err(_) => Ok(Deleted { keys: wrote.into(), revision, is_complete: !wrote }),
                };
            }
            let operation = Operation::DeletePrefix { prefix: &prefix };
            deleted(client.transport.write(operation, options).await?)
        })
    }
}

/// Carries out one write as a transaction, if the condition holds of `key`. The future is boxed, so
/// that those of plain writes stay small.
fn as_txn(
    client: &Client,
    write: Op,
    key: &Bytes,
    condition: Condition<'_>,
    options: WriteOptions,
) -> Pending<TxnResponse> {
    let mut txn = client.txn().then(write);
    txn.options = options;
    let with_else = |txn: Txn| txn.otherwise(Op::get(key).keys_only());
    let txn = match condition {
        Condition::None => txn,
        Condition::Absent => with_else(txn).when(Compare::absent(key)),
        Condition::Value(value) => with_else(txn).when(Compare::value(key, Relation::Equal, value)),
        Condition::ModRevision(revision) => with_else(txn)
            .when(Compare::exists(key))
            .when(Compare::mod_revision(key, Relation::Equal, Revision(revision))),
    };
    let (client, key) = (client.clone(), key.clone());
    Box::pin(async move {
        let done = txn.await?;
        let found = match done.results() {
            _ if done.succeeded => return Ok(done),
            Ok([OpResult::Get(found)]) => found.clone(),
            _ => current(&client, &key).await,
        };
        Err(Error::condition_failed(found.map(|it| it.mod_revision)))
    })
}

/// Reads a key in place of the results of a transaction, which a compaction may have removed. The
/// outcome of the write is already known, so an error of this read must not replace it.
async fn current(client: &Client, key: &Bytes) -> Option<KeyValue> {
    client.get(key).await.ok().flatten()
}

/// The result of a set that was applied at `revision`, as far as the current key shows it.
fn written_at(revision: Revision, current: Option<KeyValue>) -> Written {
    let (create_revision, version, lease) = current
        .filter(|it| it.mod_revision == revision)
        .map(|it| (it.create_revision, it.version, it.lease))
        .unwrap_or_default();
    Written { revision, create_revision, version, lease, is_complete: version > 0 }
}

fn deleted(reply: Reply) -> Result<Deleted, Error> {
    match reply.outcome {
        Outcome::Deleted { keys } => {
            Ok(Deleted { keys, revision: reply.revision, is_complete: true })
        }
        _ => Err(refused(reply)),
    }
}

/// The error of a write that was not carried out.
fn refused(reply: Reply) -> Error {
    match reply.outcome {
        Outcome::ConditionFailed { found } => {
            Error::condition_failed(found.map(|found| found.mod_revision))
        }
        other => {
            Error::new(ErrorKind::Unknown, format!("unexpected response to a write: {other:?}"))
        }
    }
}
