//! Keeps a damaged value from stopping a server, and salvages the other keys if it has.

use bytes::Bytes;

use super::auth::{Caller, Need};
use super::history::HistoryStart;
use super::nested::SignedOperand;
use super::{Condition, Keys, LoadError, LogCommand, Mutation, Record, Store, TreePath};

impl Store {
    /// Loads every value that a command may compare. All branches count, because the writes in
    /// flight can change which of them runs. It stops early when `is_wanted` returns false.
    ///
    /// Nothing is loaded for a caller who may not make the request, and must not learn of damage.
    pub(crate) fn load_compared(
        &self,
        caller: &Caller,
        mutation: &Mutation<'_>,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), LoadError> {
        if let Mutation::LargeTxn(large) = mutation {
            let Some(payload) = self.uploads.clone().finish(large) else { return Ok(()) };
            return self.load_compared(
                caller,
                &Mutation::Txn(Box::new(payload.txn.into())),
                is_wanted,
            );
        }
        if self.authorize(caller, Need::Command(mutation, &[])).is_err() {
            return Ok(());
        }
        for keys in compared_keys(mutation) {
            let records = self.keyspace.range(&keys.to_range()).take_while(|_| is_wanted());
            for record in records.filter(|record| record.is_on_disk()) {
                match keys {
                    Keys::Key(_) => record.load_and_cache()?,
                    _ => record.load()?,
                };
            }
        }
        Ok(())
    }

    /// Fails if the result of this command, as the next entry, depends on an unreadable value.
    pub(crate) fn check_decidable(&self, command: &LogCommand<'_>) -> Result<(), LoadError> {
        if command.mutation.may_compare_values() {
            let _ = self.clone().apply_decoded(self.applied + 1, command, &TreePath::default())?;
        }
        Ok(())
    }

    /// Discards the history, and removes the keys whose values are damaged. Returns those keys,
    /// and the first error.
    ///
    /// # Errors
    /// A value cannot be read for a reason other than damage.
    pub(crate) fn discard_unreadable(
        &mut self,
    ) -> Result<Option<(Vec<Bytes>, LoadError)>, LoadError> {
        let (mut keys, mut first_error) = (Vec::new(), None);
        for record in self.keyspace.records().iter().filter(|record| record.is_stored()) {
            let Err(error) = record.load() else { continue };
            if !Record::stored(record).is_some_and(|value| value.is_unreadable()) {
                return Err(error);
            }
            keys.push(Bytes::copy_from_slice(record.key()));
            first_error.get_or_insert(error);
        }
        keys.iter().for_each(|key| _ = self.keyspace.remove(key));
        if self.keyspace.history().is_some() {
            self.keyspace.begin_history(HistoryStart::after(self.revision()));
        }
        Ok(first_error.map(|error| (keys, error)))
    }
}

fn compared_keys(mutation: &Mutation<'_>) -> Vec<Keys> {
    match mutation {
        Mutation::Put(key, _, Condition::Value(_)) | Mutation::Delete(key, Condition::Value(_)) => {
            vec![Keys::Key(Bytes::copy_from_slice(key))]
        }
        Mutation::Txn(txn) => {
            let conditions = txn.tree.conditions();
            let of_values = conditions.filter(|it| matches!(it.operand, SignedOperand::Value(_)));
            of_values.map(|condition| condition.keys.clone()).collect()
        }
        _ => Vec::new(),
    }
}
