//! The plainest store there can be: a whole copy of all keys for each revision.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvstore::Relation;
use kvstore::store::txn::{Comparison, Operand, TxnOperation};
use kvstore::wire::request::{Content, Order};

use crate::System;
use crate::program::{Answer, Entry, Found, Step};

type State = BTreeMap<Bytes, Entry>;

pub(crate) struct Model {
    states: BTreeMap<u64, State>,
}

impl Default for Model {
    fn default() -> Model {
        Model { states: BTreeMap::from([(1, State::new())]) }
    }
}

impl Model {
    pub(crate) fn readable(&self) -> RangeInclusive<u64> {
        *self.states.keys().next().unwrap()..=*self.states.keys().next_back().unwrap()
    }

    /// Runs operations on the state of a revision.
    fn run_at(
        &mut self,
        mut revision: u64,
        operations: &[TxnOperation],
        succeeded: bool,
    ) -> Answer {
        let Some(before) = self.states.get(&revision) else { return Answer::Compacted };
        let mut state = before.clone();
        let results = operations.iter().map(|it| execute(&mut state, it, revision + 1)).collect();
        if state != *before {
            revision += 1;
            self.states.insert(revision, state);
        }
        Answer::Done { revision, succeeded, results }
    }
}

impl System for Model {
    fn run(&mut self, step: &Step) -> Answer {
        let current = *self.readable().end();
        match step {
            Step::Read(_, Some(at)) | Step::Compact(at) if *at > current => Answer::Future,
            Step::Write(write) => self.run_at(current, std::slice::from_ref(write), true),
            Step::Read(get, at) => {
                self.run_at(at.unwrap_or(current), std::slice::from_ref(get), true)
            }
            Step::Txn(txn) if writes_twice(&txn.then) || writes_twice(&txn.otherwise) => {
                Answer::WrittenTwice
            }
            Step::Txn(txn) => {
                match txn.comparisons.iter().all(|it| holds(&self.states[&current], it)) {
                    true => self.run_at(current, &txn.then, true),
                    false => self.run_at(current, &txn.otherwise, false),
                }
            }
            Step::Compact(at) => {
                self.states = self.states.split_off(at);
                Answer::CompactionDone
            }
        }
    }
}

fn writes_twice(operations: &[TxnOperation]) -> bool {
    operations.iter().enumerate().any(|(at, operation)| {
        let TxnOperation::Set { key, .. } = operation else { return false };
        operations[..at].iter().chain(&operations[at + 1..]).any(|other| other.writes(key))
    })
}

fn holds(state: &State, Comparison { keys, relation, operand }: &Comparison) -> bool {
    let mut entries: Vec<Entry> =
        state.values().filter(|it| keys.contains(&it.key)).cloned().collect();
    if entries.is_empty() {
        if let Operand::Value(_) = operand {
            return false;
        }
        entries.push(Entry::default());
    }
    entries.iter().all(|entry| {
        let sign = match operand {
            Operand::Value(value) => entry.value.cmp(value),
            Operand::Version(version) => entry.version.cmp(version),
            Operand::CreateRevision(revision) => entry.create_revision.cmp(&revision.0),
            Operand::ModRevision(revision) => entry.mod_revision.cmp(&revision.0),
            Operand::Lease(lease) => 0.cmp(lease),
        };
        matches!(
            (relation, sign as i8),
            (Relation::Equal, 0)
                | (Relation::Less | Relation::NotEqual, -1)
                | (Relation::Greater | Relation::NotEqual, 1)
        )
    })
}

fn execute(state: &mut State, operation: &TxnOperation, revision: u64) -> Found {
    match operation {
        TxnOperation::Set { key, value, .. } => {
            let new = Entry { key: key.clone(), create_revision: revision, ..Entry::default() };
            let entry = state.entry(key.clone()).or_insert(new);
            (entry.value, entry.mod_revision) = (value.clone(), revision);
            entry.version += 1;
            Found::Set
        }
        TxnOperation::Delete(keys) => {
            Found::Count(state.extract_if(.., |key, _| keys.contains(key)).count() as u64)
        }
        TxnOperation::Get { keys, order, content, limit } => {
            let mut entries: Vec<Entry> =
                state.values().filter(|it| keys.contains(&it.key)).cloned().collect();
            let count = entries.len() as u64;
            if *order == Order::Descending {
                entries.reverse();
            }
            entries.truncate(limit.unwrap_or(count) as usize);
            match content {
                Content::CountOnly => return Found::Count(count),
                Content::KeysOnly => entries.iter_mut().for_each(|entry| entry.value.clear()),
                Content::KeysAndValues => {}
            }
            Found::Entries { has_more: count > entries.len() as u64, entries }
        }
    }
}
