//! What the current keys take in memory, and what a command may add to that. The leader's quota
//! uses these numbers; they are not part of the replicated state.

use super::command::{LogBody, LogCommand, Operation};
use super::history::KEY_OVERHEAD_BYTES;
use super::nested::Step;
use super::txn::TxnOperation;
use super::{Action, Extension, Store};

impl Store {
    /// The memory of the current keys and values, with the overhead of each key.
    pub(crate) fn key_bytes(&self) -> u64 {
        self.keyspace.live_bytes() + self.keyspace.len() * KEY_OVERHEAD_BYTES
    }

    /// Whether a command, in any of its branches, creates a key or makes a value longer. A retry of
    /// a command that was applied does not.
    pub(crate) fn would_grow(&self, command: &LogCommand<'_>) -> bool {
        let mut grows = false;
        command.body.for_each_set(|key, value| {
            grows |= self.get(key).is_none_or(|entry| entry.value.len() < value.len());
        });
        grows && !command.session.is_some_and(|tag| self.sessions.has_reply(&tag))
    }
}

impl LogBody<'_> {
    /// The number of keys to which it may give a value.
    pub(crate) fn set_count(&self) -> u64 {
        let mut count = 0;
        self.for_each_set(|_, _| count += 1);
        count
    }

    fn for_each_set(&self, mut visit: impl FnMut(&[u8], &[u8])) {
        match self {
            LogBody::Operation(Operation::Set { key, value, .. }) => visit(key, value),
            LogBody::Action(action) if let Action::Txn(txn) = &**action => {
                for operation in txn.then.iter().chain(&txn.otherwise) {
                    if let TxnOperation::Set { key, value, .. } = operation {
                        visit(key, value);
                    }
                }
            }
            LogBody::Extension(extension) if let Extension::Txn(txn) = &**extension => {
                for step in txn.steps() {
                    if let Step::Put { key, value: Some(value), .. } = step {
                        visit(key, value);
                    }
                }
            }
            LogBody::Operation(_) | LogBody::Action(_) | LogBody::Extension(_) => {}
        }
    }
}

/// An upper bound of what a command of this length adds to [`Store::key_bytes`].
pub(crate) fn growth_max(command_bytes: usize, set_count: u64) -> u64 {
    command_bytes as u64 + set_count * KEY_OVERHEAD_BYTES
}
