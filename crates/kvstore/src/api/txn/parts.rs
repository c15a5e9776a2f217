//! What transactions are made of: comparisons and operations.

use crate::api::bytes::{IntoBytes, IntoRange};
use crate::api::error::Error;
use crate::api::lease::check_ttl;
use crate::store::txn::{Comparison, Operand, Relation, TxnOperation};
use crate::store::{Keys, LeaseId, Revision, SetLease};
use crate::wire::request::{Content, Order};
use bytes::Bytes;
use std::time::Duration;

impl Keys {
    /// All keys that begin with a prefix; all keys there are, if it is empty.
    pub fn prefix(prefix: impl IntoBytes) -> Keys {
        Keys::Prefix(prefix.into_bytes())
    }

    /// The keys of a range, such as `"a".."f"` or `"a"..`.
    pub fn range(range: impl IntoRange) -> Keys {
        let (from, to) = range.into_range();
        Keys::Range(from, to)
    }
}

impl<K: IntoBytes> From<K> for Keys {
    fn from(key: K) -> Keys {
        Keys::Key(key.into_bytes())
    }
}

/// A condition of a transaction, on one key or on [many](Keys); then it must hold of each.
///
/// A missing key has version, revisions and lease 0, and no comparison of its value holds, not even
/// [`NotEqual`](Relation::NotEqual). A range without a key is compared like a missing key. All
/// comparisons of a transaction may cover 10,000 keys; [`exists`](Compare::exists) and
/// [`absent`](Compare::absent) take a range of any size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare(pub(super) Comparison);

impl Compare {
    fn new(keys: impl Into<Keys>, relation: Relation, operand: Operand) -> Compare {
        Compare(Comparison { keys: keys.into(), relation, operand })
    }

    /// Compares the value, byte by byte: `"10"` is less than `"9"`.
    pub fn value(keys: impl Into<Keys>, relation: Relation, value: impl IntoBytes) -> Compare {
        Compare::new(keys, relation, Operand::Value(value.into_bytes()))
    }

    /// Compares how often the key was written since it was created.
    pub fn version(keys: impl Into<Keys>, relation: Relation, version: u64) -> Compare {
        Compare::new(keys, relation, Operand::Version(version))
    }

    /// Compares the revision at which the key was created.
    pub fn create_revision(
        keys: impl Into<Keys>,
        relation: Relation,
        revision: Revision,
    ) -> Compare {
        Compare::new(keys, relation, Operand::CreateRevision(revision))
    }

    /// Compares the revision of the latest write to the key.
    pub fn mod_revision(keys: impl Into<Keys>, relation: Relation, revision: Revision) -> Compare {
        Compare::new(keys, relation, Operand::ModRevision(revision))
    }

    /// Compares the key's lease; `None` stands for a key without one.
    pub fn lease(keys: impl Into<Keys>, relation: Relation, lease: Option<LeaseId>) -> Compare {
        Compare::new(keys, relation, Operand::Lease(lease.map_or(0, LeaseId::get)))
    }

    /// The key exists; of many, at least one.
    pub fn exists(keys: impl Into<Keys>) -> Compare {
        Compare::version(keys, Relation::Greater, 0)
    }

    /// There is no such key; of many, none.
    pub fn absent(keys: impl Into<Keys>) -> Compare {
        Compare::version(keys, Relation::Equal, 0)
    }
}

/// An operation of a transaction. It sees what the operations before it wrote. For a list of
/// operations, a [`GetOp`] or a [`SetOp`] becomes one by `.into()`.
#[derive(Clone, Debug)]
pub struct Op(pub(super) Result<TxnOperation, Error>);

impl Op {
    /// Reads one key, or [many](Keys) in ascending order.
    pub fn get(keys: impl Into<Keys>) -> GetOp {
        let (order, content) = (Order::Ascending, Content::KeysAndValues);
        GetOp { keys: keys.into(), order, content, limit: None }
    }

    /// Gives a key a value. A branch may set a key once, and not also delete it.
    pub fn set(key: impl IntoBytes, value: impl IntoBytes) -> SetOp {
        SetOp { key: key.into_bytes(), value: value.into_bytes(), lease: Ok(SetLease::None) }
    }

    /// Deletes one key, or [many](Keys).
    pub fn delete(keys: impl Into<Keys>) -> Op {
        Op(Ok(TxnOperation::Delete(keys.into())))
    }
}

/// A read in a transaction, with its options: [`Op::get`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct GetOp {
    keys: Keys,
    order: Order,
    content: Content,
    limit: Option<u64>,
}

impl GetOp {
    /// At most so many keys.
    pub fn limit(self, keys: u64) -> GetOp {
        GetOp { limit: Some(keys), ..self }
    }

    /// In descending order.
    pub fn descending(self) -> GetOp {
        GetOp { order: Order::Descending, ..self }
    }

    /// Without values.
    pub fn keys_only(self) -> GetOp {
        GetOp { content: Content::KeysOnly, ..self }
    }

    /// Counts the keys instead of reading them: never more than the limit.
    pub fn count(self) -> GetOp {
        GetOp { content: Content::CountOnly, ..self }
    }
}

impl From<GetOp> for Op {
    fn from(GetOp { keys, order, content, limit }: GetOp) -> Op {
        Op(Ok(TxnOperation::Get { keys, order, content, limit }))
    }
}

/// A write in a transaction, with its options: [`Op::set`]. They are those of [`Set`](crate::Set).
#[derive(Clone, Debug)]
#[must_use]
pub struct SetOp {
    pub(in crate::api) key: Bytes,
    pub(in crate::api) value: Bytes,
    pub(in crate::api) lease: Result<SetLease, Error>,
}

impl SetOp {
    /// Puts the key on a new lease. The sets of a transaction that have the same TTL share it.
    pub fn ttl(self, ttl: Duration) -> SetOp {
        SetOp { lease: check_ttl(ttl).map(SetLease::New), ..self }
    }

    /// Puts the key on this lease.
    pub fn lease(self, id: LeaseId) -> SetOp {
        SetOp { lease: Ok(SetLease::Existing(id)), ..self }
    }

    /// Leaves the key on its lease.
    pub fn keep_lease(self) -> SetOp {
        SetOp { lease: Ok(SetLease::Keep), ..self }
    }
}

impl From<SetOp> for Op {
    fn from(SetOp { key, value, lease }: SetOp) -> Op {
        Op(lease.map(|lease| TxnOperation::Set { key, value, lease }))
    }
}
