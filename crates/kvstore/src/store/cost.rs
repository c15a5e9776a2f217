//! Estimates what a command costs before it is applied. The estimates are not replicated state.
//!
//! Its *work* decides on which thread a server applies it. One unit is a key that is deleted or
//! compared, or a page of memory that may be freed. This estimate also finds the records whose
//! values the command may read. If one of these is only on disk, the work exceeds every limit,
//! so the event loop does not wait for it.
//!
//! Its *growth* is the memory that it may add to the current keys, which the leader's quota needs.

use bytes::Bytes;

use super::command::CommandLimits;
use super::history::KEY_OVERHEAD_BYTES;
use super::keyspace::Keyspace;
use super::nested::{NestedTxn, SignedOperand, Step};
use super::txn::Transaction;
use super::upload::{LargeTxn, REQUEST_BYTES_MAX};
use super::{
    Compaction, Condition, FeatureLevel, KeyRange, Keys, LeaseId, LogCommand, Mutation, Record,
    Store, Txn, View,
};

const PAGE_BYTES: u64 = 4096;

/// A compaction frees a bounded amount of memory.
const COMPACTION_WORK: u64 = 1024;

/// A strict one also drops what its revision has replaced. This is about the size of one change.
const DROPPED_BYTES_PER_UNIT: u64 = 256;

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
            Mutation::Quota(change) => {
                let range = KeyRange::prefix(change.prefix().clone());
                sum_work(keyspace.range(&range).map(|it| (it, Access::Metadata)), limit)
            }
            Mutation::Txn(txn) => keyspace.txn_work(&txn.tree, limit),
            Mutation::Revoke(id, _) => keyspace.lease_work(*id, limit),
            Mutation::Expire(grant) => keyspace.lease_work(grant.id, limit),
            Mutation::Compact(revision, Compaction::Strict, _) => {
                let history = keyspace.history().filter(|_| self.level >= FeatureLevel::PURGE);
                let bytes = history.map_or(0, |history| history.replaced_bytes_max(*revision));
                COMPACTION_WORK + bytes / DROPPED_BYTES_PER_UNIT
            }
            Mutation::Compact(..) => COMPACTION_WORK,
            Mutation::LargeTxn(_) | Mutation::SkipTo(_) => UNKNOWN_WORK,
            Mutation::Put(..)
            | Mutation::Delete(..)
            | Mutation::UploadPart(_)
            | Mutation::Grant(..)
            | Mutation::CheckpointLeases(_)
            | Mutation::RaiseLevel(_)
            | Mutation::MarkMinute(_)
            | Mutation::SetAttributes(_)
            | Mutation::Auth(_)
            | Mutation::RaiseAlarm(_)
            | Mutation::ClearAlarm(_) => 0,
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
        let is_on_disk = self.stored_bytes() > 0 && self.get(key).is_some_and(Record::is_on_disk);
        if is_on_disk { UNKNOWN_WORK } else { 0 }
    }
}

fn sum_work<'a>(records: impl Iterator<Item = (&'a Record, Access)>, limit: u64) -> u64 {
    let mut work = 0;
    for (record, access) in records {
        work += match access == Access::Value && record.is_on_disk() {
            true => UNKNOWN_WORK,
            false => 1 + record.live_bytes() / PAGE_BYTES,
        };
        if work > limit {
            break;
        }
    }
    work
}

impl Store {
    /// The size of the current keys and values, with the overhead of each key.
    pub(crate) fn key_bytes(&self) -> u64 {
        self.keyspace.live_bytes() + self.keyspace.len() * KEY_OVERHEAD_BYTES
    }

    /// An upper bound of the size of a value, now and after the writes that are in flight.
    pub(crate) fn value_bytes_max(&self) -> u64 {
        let in_one_entry = CommandLimits::default().value_bytes_max;
        self.large_value_bytes_max.clamp(in_one_entry.into(), REQUEST_BYTES_MAX.into())
    }

    /// Whether a command, in any of its branches, creates a key or makes a value longer. A retry of
    /// a command that was applied does not.
    pub(crate) fn would_grow(&self, command: &LogCommand<'_>) -> bool {
        // The keys of a large transaction are not known before it is applied.
        let mut grows = command.mutation.large_txn().is_some_and(|txn| txn.set_count > 0);
        command.mutation.for_each_set(|key, value| {
            grows |= self.keyspace.get(key).is_none_or(|record| record.value_len() < value.len());
        });
        grows && !command.session.is_some_and(|tag| self.sessions.has_reply(&tag))
    }
}

impl Mutation<'_> {
    /// The number of keys to which it may give a value.
    pub(crate) fn set_count(&self) -> u64 {
        let mut count = self.large_txn().map_or(0, |txn| txn.set_count.into());
        self.for_each_set(|_, _| count += 1);
        count
    }

    /// The number of puts that keep the value of their key. Each counts fully in the history.
    pub(crate) fn kept_value_count(&self) -> usize {
        match self {
            Mutation::Txn(txn) => {
                txn.tree.steps().filter(|it| matches!(it, Step::Put { value: None, .. })).count()
            }
            Mutation::LargeTxn(txn) => txn.kept_value_count as usize,
            _ => 0,
        }
    }

    /// Whether its result may depend on the current value of a key.
    pub(crate) fn may_compare_values(&self) -> bool {
        match self {
            Mutation::Put(_, _, condition) | Mutation::Delete(_, condition) => {
                matches!(condition, Condition::Value(_))
            }
            Mutation::Txn(txn) => {
                txn.tree.conditions().any(|it| matches!(it.operand, SignedOperand::Value(_)))
            }
            other => other.large_txn().is_some(),
        }
    }

    /// The size of the parts that it joins, in addition to its own bytes.
    pub(crate) fn uploaded_bytes(&self) -> u64 {
        self.large_txn().map_or(0, |txn| txn.last.offset)
    }

    fn large_txn(&self) -> Option<&LargeTxn> {
        if let Mutation::LargeTxn(txn) = self { Some(txn) } else { None }
    }

    #[inline]
    fn for_each_set(&self, mut visit: impl FnMut(&[u8], &[u8])) {
        match self {
            Mutation::Put(key, value, _) => visit(key, value),
            Mutation::Txn(txn) => {
                for step in txn.tree.steps() {
                    if let Step::Put { key, value: Some(value), .. } = step {
                        visit(key, value);
                    }
                }
            }
            // There is no wildcard, because a forgotten variant would bypass the quota.
            Mutation::Delete(..)
            | Mutation::DeletePrefix(_)
            | Mutation::LargeTxn(_)
            | Mutation::Revoke(..)
            | Mutation::Expire(_)
            | Mutation::Compact(..)
            | Mutation::UploadPart(_)
            | Mutation::Grant(..)
            | Mutation::CheckpointLeases(_)
            | Mutation::RaiseLevel(_)
            | Mutation::SkipTo(_)
            | Mutation::MarkMinute(_)
            | Mutation::SetAttributes(_)
            | Mutation::Auth(_)
            | Mutation::RaiseAlarm(_)
            | Mutation::ClearAlarm(_)
            | Mutation::Quota(_) => {}
        }
    }
}

/// An upper bound of what a command of this length adds to [`Store::key_bytes`].
pub(crate) fn growth_max(command_bytes: usize, set_count: u64) -> u64 {
    command_bytes as u64 + set_count * KEY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::inline::InlineStore;
    use crate::store::nested::{Block, NestedTxn};
    use crate::store::{
        Action, Extension, FeatureLevel, Keys, Revision, SessionId, SessionTag, SetLease,
        StoreLimits,
    };

    /// A transaction with one step, in a nested block of the branch that does not run.
    fn nested(step: Step) -> Extension {
        let mut txn = NestedTxn::default();
        txn.root.otherwise = vec![txn.nest(Block { then: vec![step], ..Block::default() })];
        Extension::Txn(txn)
    }

    fn put(key: &'static str, value: Option<&'static str>) -> Step {
        Step::Put { key: key.into(), value: value.map(Bytes::from), lease: SetLease::None }
    }

    #[test]
    fn only_new_keys_and_longer_values_grow_the_store() {
        let mut store = Store::new(StoreLimits::default());
        let root = Block { then: vec![put("a", Some("12"))], ..Block::default() };
        let session = SessionId { start: 1, nonce: 1 };
        let tag = Some(SessionTag { session, sequence: 1, lowest_unanswered: 1 });
        store.apply(1, &Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None)).unwrap();
        store.apply(2, &Extension::Txn(NestedTxn::new(root)).to_bytes(None)).unwrap();
        store.apply(3, &nested(put("b", Some(""))).to_bytes(tag)).unwrap();
        assert_eq!(store.key_bytes(), 123);
        for (extension, tag, grows) in [
            (nested(put("b", Some(""))), None, true),
            (nested(put("b", Some(""))), tag, false),
            (nested(put("a", Some("123"))), None, true),
            (nested(put("a", Some("34"))), None, false),
            (nested(put("a", None)), None, false),
            (nested(Step::Delete(Keys::Key("a".into()))), None, false),
            (Extension::Compact(Revision(2)), None, false),
        ] {
            let command = extension.to_bytes(tag);
            let command = LogCommand::from_bytes(&command).unwrap();
            assert_eq!(store.would_grow(&command), grows, "{extension}, {tag:?}");
        }
    }
}
