//! What the current keys take in memory, and what a command may add to that. The leader's quota
//! uses these numbers; they are not part of the replicated state.

use super::command::CommandLimits;
use super::history::{History, KEY_OVERHEAD_BYTES};
use super::nested::Step;
use super::upload::{LargeTxn, REQUEST_BYTES_MAX};
use super::{LogCommand, Mutation, Store};

impl Store {
    /// The memory of the current keys and values, with the overhead of each key.
    pub(crate) fn key_bytes(&self) -> u64 {
        self.keyspace.live_bytes() + self.keyspace.len() * KEY_OVERHEAD_BYTES
    }

    /// The memory of the keys and the history, including compacted changes that are not freed yet.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.key_bytes() + self.keyspace.history().map_or(0, History::memory_bytes)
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

    /// The number of puts that keep the value of their key. Each adds a copy of it to the history.
    pub(crate) fn kept_value_count(&self) -> usize {
        match self {
            Mutation::Txn(txn) => {
                txn.tree.steps().filter(|it| matches!(it, Step::Put { value: None, .. })).count()
            }
            Mutation::LargeTxn(txn) => txn.kept_value_count as usize,
            _ => 0,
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
            _ => {}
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
