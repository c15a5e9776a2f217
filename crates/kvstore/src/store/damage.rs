//! Keeps a damaged value from stopping a server, and salvages the other keys if it has.
//!
//! A salvage stops at the first command that needs a damaged value, and removes the unreadable keys
//! only afterwards. In the other order, a comparison that had succeeded could fail, and its other
//! branch would write something that the cluster never wrote.

use bytes::Bytes;

use super::auth::{Caller, Need};
use super::history::HistoryStart;
use super::nested::{SignedOperand, Step};
use super::{Condition, Keys, LoadError, LogCommand, Mutation, Record, Store, TreePath};

/// What the check of a command does with a compared value that is in the cache, or whose file is
/// open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cached {
    /// If its file is damaged, a replay of the command gets the value from another member.
    Trust,
    /// There is no other member, so a replay needs the copy in the file.
    Verify,
}

impl Store {
    /// Whether a command may compare a value that a file has, or keep one that is known as damaged.
    /// It takes little time, so it assumes the worst of a range.
    pub(crate) fn may_depend_on_damage(&self, mutation: &Mutation<'_>, cached: Cached) -> bool {
        let is_in_file = |keys: Keys| match keys {
            Keys::Key(key) => {
                self.keyspace.get(&key).and_then(Record::stored).is_some_and(|it| it.is_in_file())
            }
            _ => true,
        };
        cached == Cached::Verify && compared_keys(mutation).into_iter().any(is_in_file)
            || self.unreadable_kept_values(mutation).next().is_some()
    }

    fn unreadable_kept_values(&self, mutation: &Mutation<'_>) -> impl Iterator<Item = &Record> {
        let txn = if let Mutation::Txn(txn) = mutation { Some(&txn.tree) } else { None };
        let kept = txn.into_iter().flat_map(|txn| txn.steps()).filter_map(|step| match step {
            Step::Put { key, value: None, .. } => self.keyspace.get(key),
            _ => None,
        });
        kept.filter(|record| Record::stored(record).is_some_and(|value| value.is_unreadable()))
    }

    /// Loads every value that a command may compare. All branches count, because the writes in
    /// flight can change which of them runs. It stops early when `is_wanted` returns false.
    ///
    /// Nothing is loaded for a caller who may not make the request, and must not learn of damage.
    pub(crate) fn load_compared(
        &self,
        caller: &Caller,
        mutation: &Mutation<'_>,
        cached: Cached,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), LoadError> {
        if let Mutation::LargeTxn(large) = mutation {
            let Some(payload) = self.uploads.clone().finish(large) else { return Ok(()) };
            return self.load_compared(
                caller,
                &Mutation::Txn(Box::new(payload.txn.into())),
                cached,
                is_wanted,
            );
        }
        if self.authorize(caller, Need::Command(mutation, &[])).is_err() {
            return Ok(());
        }
        // A put that keeps a lost value would be acknowledged, but could never be read.
        self.unreadable_kept_values(mutation).try_for_each(|record| record.load().map(drop))?;
        for keys in compared_keys(mutation) {
            for record in self.keyspace.range(&keys.to_range()).take_while(|_| is_wanted()) {
                match (record.is_on_disk(), &keys) {
                    (true, Keys::Key(_)) => drop(record.load_and_cache()?),
                    (true, _) => drop(record.load()?),
                    (false, _) => {}
                }
                if cached == Cached::Verify {
                    record.verify_file_copy()?;
                }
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
