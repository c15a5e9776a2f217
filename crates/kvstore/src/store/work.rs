//! Estimates how long a command will take, before it is applied. The estimate decides only on which
//! thread a server applies the command, so it is no part of the replicated state.
//!
//! One unit of work is a key that is deleted or compared, or a page of memory that may be freed.

use bytes::Bytes;

use super::command::{LogBody, LogCommand, Operation};
use super::nested::{NestedTxn, Step};
use super::txn::{Transaction, TxnOperation};
use super::{Action, EntryRef, Extension, KeyRange, Keys, LeaseId, Store, View};

const PAGE_BYTES: usize = 4096;

/// A compaction frees a bounded amount of memory.
const COMPACTION_WORK: u64 = 1024;

/// The work of a large transaction is unknown until it is decoded, which is itself slow.
const LARGE_TXN_WORK: u64 = 1 << 20;

impl Store {
    /// The work of a command beyond what its size implies. Counting stops above `limit`.
    #[inline]
    pub(crate) fn work_of(&self, command: &LogCommand<'_>, limit: u64) -> u64 {
        match &command.body {
            LogBody::Operation(Operation::Set { .. } | Operation::Delete { .. }) => 0,
            LogBody::Operation(Operation::DeletePrefix { prefix }) => {
                let range = KeyRange::prefix(Bytes::copy_from_slice(prefix));
                sum_work(self.keyspace.range(&range), limit)
            }
            LogBody::Action(action) => match &**action {
                Action::Txn(txn) => self.txn_work(txn, limit),
                Action::Revoke(id) => self.lease_work(*id, limit),
                Action::Expire(grant) => self.lease_work(grant.id, limit),
                Action::Compact(_) | Action::CompactThrough(_) => COMPACTION_WORK,
                Action::RaiseLevel(_) | Action::Grant(..) | Action::MarkMinute(_) => 0,
            },
            LogBody::Extension(extension) => match &**extension {
                Extension::Txn(txn) => self.nested_work(txn, limit),
                Extension::Compact(_) => COMPACTION_WORK,
                Extension::LargeTxn(_) => LARGE_TXN_WORK,
                _ => 0,
            },
        }
    }

    /// Counts all branches. A put that keeps its value copies it.
    fn nested_work(&self, txn: &NestedTxn, limit: u64) -> u64 {
        let is_range = |keys: &&Keys| !matches!(keys, Keys::Key(_));
        let compared = txn.conditions().map(|it| &it.keys).filter(is_range).map(Keys::to_range);
        let written = txn.steps().filter_map(|step| match step {
            Step::Delete(keys) if is_range(&keys) => Some(keys.to_range()),
            Step::Put { key, value: None, .. } => Some(Keys::Key(key.clone()).to_range()),
            _ => None,
        });
        let entries = compared.chain(written).flat_map(|range| self.keyspace.range(&range));
        // Only nesting lets a transaction name more than a few hundred keys.
        let named = if txn.nested.is_empty() { 0 } else { txn.steps().count() as u64 };
        named + sum_work(entries, limit)
    }

    /// Counts both branches, because choosing one is part of the work.
    fn txn_work(&self, txn: &Transaction, limit: u64) -> u64 {
        let deleted = txn.then.iter().chain(&txn.otherwise).filter_map(|it| match it {
            TxnOperation::Delete(keys) => Some(keys),
            TxnOperation::Get { .. } | TxnOperation::Set { .. } => None,
        });
        let selections = txn.comparisons.iter().map(|it| &it.keys).chain(deleted);
        let ranges = selections.filter(|keys| !matches!(keys, Keys::Key(_)));
        sum_work(ranges.flat_map(|keys| self.keyspace.range(&keys.to_range())), limit)
    }

    fn lease_work(&self, id: LeaseId, limit: u64) -> u64 {
        let keys = self.leases().keys_after(id, Bytes::new());
        1 + sum_work(keys.filter_map(|key| self.get(key)), limit)
    }
}

impl View {
    /// The work of a transaction's comparisons of ranges. Counting stops above `limit`.
    pub(crate) fn comparison_work(&self, txn: &Transaction, limit: u64) -> u64 {
        let selections = txn.comparisons.iter().map(|it| &it.keys);
        let ranges = selections.filter(|keys| !matches!(keys, Keys::Key(_)));
        sum_work(ranges.flat_map(|keys| self.keyspace.range(&keys.to_range())), limit)
    }
}

fn sum_work<'a>(entries: impl Iterator<Item = EntryRef<'a>>, limit: u64) -> u64 {
    let mut work = 0;
    for entry in entries {
        work += 1 + ((entry.key.len() + entry.value.len()) / PAGE_BYTES) as u64;
        if work > limit {
            break;
        }
    }
    work
}
