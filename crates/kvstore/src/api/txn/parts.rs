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
    /// Selects all keys with a prefix. An empty prefix matches all keys.
    pub fn prefix(prefix: impl IntoBytes) -> Keys {
        Keys::Prefix(prefix.into_bytes())
    }

    /// Selects the keys in a range, such as `"a".."f"` or `"a"..`.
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

/// A condition of a transaction. On a [prefix or range](Keys), it must be true for every key.
///
/// A missing key has a version, revisions and lease of 0. Every comparison of its value is false,
/// even [`NotEqual`](Relation::NotEqual). An empty range is compared like a missing key. The
/// comparisons of one transaction may cover up to 10,000 keys in total; [`exists`](Compare::exists)
/// and [`absent`](Compare::absent) accept a range of any size.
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

    /// Compares the number of writes to the key since it was created.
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

    /// Compares the key's lease. `None` means no lease.
    pub fn lease(keys: impl Into<Keys>, relation: Relation, lease: Option<LeaseId>) -> Compare {
        Compare::new(keys, relation, Operand::Lease(lease.map_or(0, LeaseId::get)))
    }

    /// True if the key exists, or if a range contains at least one key.
    pub fn exists(keys: impl Into<Keys>) -> Compare {
        Compare::version(keys, Relation::Greater, 0)
    }

    /// True if the key does not exist, or if a range is empty.
    pub fn absent(keys: impl Into<Keys>) -> Compare {
        Compare::version(keys, Relation::Equal, 0)
    }
}

/// An operation in a transaction. It sees the writes of earlier operations. Convert a [`GetOp`] or
/// [`SetOp`] with `.into()` to keep different operations in one list.
#[derive(Clone, Debug)]
pub struct Op(pub(super) Result<TxnOperation, Error>);

impl Op {
    /// Reads a key, or a [prefix or range](Keys) in ascending order.
    pub fn get(keys: impl Into<Keys>) -> GetOp {
        let (order, content) = (Order::Ascending, Content::KeysAndValues);
        GetOp { keys: keys.into(), order, content, limit: None }
    }

    /// Sets the value of a key. A branch may set each key only once, and may not also delete it.
    pub fn set(key: impl IntoBytes, value: impl IntoBytes) -> SetOp {
        SetOp { key: key.into_bytes(), value: value.into_bytes(), lease: Ok(SetLease::None) }
    }

    /// Deletes a key, or a [prefix or range](Keys).
    pub fn delete(keys: impl Into<Keys>) -> Op {
        Op(Ok(TxnOperation::Delete(keys.into())))
    }
}

/// A read in a transaction. Created by [`Op::get`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct GetOp {
    keys: Keys,
    order: Order,
    content: Content,
    limit: Option<u64>,
}

impl GetOp {
    /// Returns at most this many keys.
    pub fn limit(self, keys: u64) -> GetOp {
        GetOp { limit: Some(keys), ..self }
    }

    /// Returns the keys in descending order.
    pub fn descending(self) -> GetOp {
        GetOp { order: Order::Descending, ..self }
    }

    /// Omits the values.
    pub fn keys_only(self) -> GetOp {
        GetOp { content: Content::KeysOnly, ..self }
    }

    /// Counts the keys, up to the limit, instead of reading them.
    pub fn count(self) -> GetOp {
        GetOp { content: Content::CountOnly, ..self }
    }
}

impl From<GetOp> for Op {
    fn from(GetOp { keys, order, content, limit }: GetOp) -> Op {
        Op(Ok(TxnOperation::Get { keys, order, content, limit }))
    }
}

/// A write in a transaction. Created by [`Op::set`]. Its options match those of
/// [`Set`](crate::Set).
#[derive(Clone, Debug)]
#[must_use]
pub struct SetOp {
    pub(in crate::api) key: Bytes,
    pub(in crate::api) value: Bytes,
    pub(in crate::api) lease: Result<SetLease, Error>,
}

impl SetOp {
    /// Attaches the key to a new lease. Sets with the same TTL in one transaction share the lease.
    pub fn ttl(self, ttl: Duration) -> SetOp {
        SetOp { lease: check_ttl(ttl).map(SetLease::New), ..self }
    }

    /// Attaches the key to a lease.
    pub fn lease(self, id: LeaseId) -> SetOp {
        SetOp { lease: Ok(SetLease::Existing(id)), ..self }
    }

    /// Keeps the key's current lease.
    pub fn keep_lease(self) -> SetOp {
        SetOp { lease: Ok(SetLease::Keep), ..self }
    }
}

impl From<SetOp> for Op {
    fn from(SetOp { key, value, lease }: SetOp) -> Op {
        Op(lease.map(|lease| TxnOperation::Set { key, value, lease }))
    }
}
