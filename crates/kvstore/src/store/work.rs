//! Estimates how long a command will take, before it is applied. The estimate decides only on which
//! thread a server applies the command, so it is no part of the replicated state.
//!
//! One unit of work is a key that is deleted or compared, or a page of memory that may be freed.
//! The estimate also finds the records whose values the command may read. If one of these values is
//! stored, the work exceeds every limit, so the event loop never waits for it.

use bytes::Bytes;

use super::keyspace::Keyspace;
use super::nested::{NestedTxn, SignedOperand, Step};
use super::txn::Transaction;
use super::{Condition, KeyRange, Keys, LeaseId, Mutation, Record, Store, Txn, View};

const PAGE_BYTES: u64 = 4096;

/// A compaction frees a bounded amount of memory.
const COMPACTION_WORK: u64 = 1024;

/// The work of a large transaction is unknown until it is decoded, which is itself slow. Loading a
/// value can take any time.
const UNKNOWN_WORK: u64 = 1 << 20;

/// What a command does with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Metadata,
    Value,
}

impl Store {
    /// The work of a command beyond what its size implies. Counting stops above `limit`.
    #[inline]
    pub(crate) fn work_of(&self, mutation: &Mutation<'_>, limit: u64) -> u64 {
        let keyspace = &self.keyspace;
        match mutation {
            Mutation::Put(key, _, Condition::Value(_))
            | Mutation::Delete(key, Condition::Value(_)) => keyspace.load_work(key),
            Mutation::DeletePrefix(prefix) => {
                let range = KeyRange::prefix(Bytes::copy_from_slice(prefix));
                sum_work(keyspace.range(&range).map(|it| (it, Access::Metadata)), limit)
            }
            Mutation::Txn(txn) => keyspace.txn_work(&txn.tree, limit),
            Mutation::Revoke(id) => keyspace.lease_work(*id, limit),
            Mutation::Expire(grant) => keyspace.lease_work(grant.id, limit),
            Mutation::Compact(..) => COMPACTION_WORK,
            Mutation::LargeTxn(_) => UNKNOWN_WORK,
            _ => 0,
        }
    }
}

impl View {
    /// The work of a transaction's comparisons. Counting stops above `limit`.
    pub(crate) fn comparison_work(&self, txn: &Transaction, limit: u64) -> u64 {
        self.keyspace.txn_work(&Txn::from(txn.clone()).tree, limit)
    }
}

impl Keyspace {
    /// Counts all branches, because choosing one is part of the work.
    fn txn_work(&self, txn: &NestedTxn, limit: u64) -> u64 {
        // Only nesting lets a transaction name more than a few hundred keys.
        let mut named = if txn.nested.is_empty() { 0 } else { txn.steps().count() as u64 };
        let compared = txn.conditions().filter_map(|condition| {
            let is_value = matches!(condition.operand, SignedOperand::Value(_));
            let access = if is_value { Access::Value } else { Access::Metadata };
            let Keys::Key(key) = &condition.keys else {
                return Some((condition.keys.to_range(), access));
            };
            named += if is_value { self.load_work(key) } else { 0 };
            None
        });
        let written = txn.steps().filter_map(|step| match step {
            Step::Delete(Keys::Key(_)) => None,
            Step::Delete(keys) => Some((keys.to_range(), Access::Metadata)),
            // A put that keeps its value copies it.
            Step::Put { key, value: None, .. } => {
                Some((Keys::Key(key.clone()).to_range(), Access::Value))
            }
            _ => None,
        });
        let records = compared
            .chain(written)
            .flat_map(|(range, access)| self.range(&range).map(move |record| (record, access)));
        sum_work(records, limit) + named
    }

    fn lease_work(&self, id: LeaseId, limit: u64) -> u64 {
        let keys = self.leases().keys_after(id, Bytes::new());
        1 + sum_work(keys.filter_map(|key| Some((self.get(key)?, Access::Metadata))), limit)
    }

    fn load_work(&self, key: &[u8]) -> u64 {
        if self.get(key).is_some_and(Record::is_stored) { UNKNOWN_WORK } else { 0 }
    }
}

fn sum_work<'a>(records: impl Iterator<Item = (&'a Record, Access)>, limit: u64) -> u64 {
    let mut work = 0;
    for (record, access) in records {
        work += match access == Access::Value && record.is_stored() {
            true => UNKNOWN_WORK,
            false => 1 + record.live_bytes() / PAGE_BYTES,
        };
        if work > limit {
            break;
        }
    }
    work
}
