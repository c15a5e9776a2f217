//! The plainest store there can be: a whole copy of all keys for each revision.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvstore::store::SetLease;
use kvstore::store::txn::{Comparison, Operand, TxnOperation};
use kvstore::store::watch::WatchFilter;
use kvstore::wire::request::{Content, Order};
use kvstore::{ChangeKind, Keys, Relation};

use crate::System;
use crate::step::{Answer, Entry, Event, Found, LeaseStep, Step, WatchStep};

type State = BTreeMap<Bytes, Entry>;

pub(crate) struct Model {
    states: BTreeMap<u64, State>,
    events: BTreeMap<u64, Vec<Event>>,
    /// The TTL of each lease, in seconds.
    leases: BTreeMap<u64, u64>,
    /// Each watch with the first revision that it has not read.
    watches: BTreeMap<u64, (WatchFilter, u64)>,
}

impl Default for Model {
    fn default() -> Model {
        let (events, leases, watches) = Default::default();
        Model { states: BTreeMap::from([(1, State::new())]), events, leases, watches }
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
        if let Some(refusal) = operations.iter().find_map(|it| self.refusal(before, it)) {
            return refusal;
        }
        let (mut state, mut events) = (before.clone(), Vec::new());
        let results =
            operations.iter().map(|it| execute(&mut state, &mut events, it, revision + 1));
        let results = results.collect();
        if !events.is_empty() {
            revision += 1;
            self.states.insert(revision, state);
            self.events.insert(revision, events);
        }
        Answer::Done { revision, succeeded, results }
    }

    fn refusal(&self, state: &State, operation: &TxnOperation) -> Option<Answer> {
        let TxnOperation::Set { key, lease, .. } = operation else { return None };
        match lease {
            SetLease::Existing(id) if !self.leases.contains_key(&id.get()) => {
                Some(Answer::NoSuchLease)
            }
            SetLease::Keep if !state.contains_key(key) => Some(Answer::NoLeaseToKeep),
            _ => None,
        }
    }

    fn lease(&mut self, id: u64, step: LeaseStep) -> Answer {
        let current = *self.readable().end();
        let keys =
            self.states[&current].values().filter(|it| it.lease == id).map(|it| it.key.clone());
        match (step, self.leases.get(&id).copied()) {
            (LeaseStep::Grant { ttl_seconds }, _) => {
                self.leases.insert(id, ttl_seconds);
                Answer::Accepted
            }
            (_, None) => Answer::NoSuchLease,
            (LeaseStep::KeepAlive, Some(ttl_seconds)) => {
                Answer::Lease { ttl_seconds, keys: Vec::new() }
            }
            (LeaseStep::Show, Some(ttl_seconds)) => {
                Answer::Lease { ttl_seconds, keys: keys.collect() }
            }
            (LeaseStep::Revoke, Some(_)) => {
                self.run(&Step::all(keys.map(Keys::Key).map(TxnOperation::Delete)));
                self.leases.remove(&id);
                Answer::Revoked { revision: *self.readable().end() }
            }
        }
    }

    fn watch(&mut self, number: u64, step: &WatchStep) -> Answer {
        let (oldest, current) = self.readable().into_inner();
        match step {
            WatchStep::Begin(filter, since) => {
                self.watches.insert(number, (filter.clone(), since.unwrap_or(current + 1)));
                Answer::Accepted
            }
            WatchStep::ReadThrough(last) => {
                let (filter, next) = self.watches.get_mut(&number).unwrap();
                if *next < oldest {
                    return Answer::WatchCompacted { oldest };
                }
                let revisions = self.events.range(std::mem::replace(next, last + 1)..=*last);
                let revisions = revisions.map(|(_, events)| filtered(events, filter));
                Answer::Events(revisions.filter(|events| !events.is_empty()).collect())
            }
            WatchStep::Cancel => {
                self.watches.remove(&number);
                Answer::Accepted
            }
        }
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
                self.events = self.events.split_off(at);
                Answer::Accepted
            }
            Step::Lease(id, step) => self.lease(id.get(), *step),
            Step::ListLeases => Answer::Leases(self.leases.keys().copied().collect()),
            Step::Watch(number, step) => self.watch(*number, step),
        }
    }
}

fn filtered(events: &[Event], filter: &WatchFilter) -> Vec<Event> {
    let wanted = events.iter().filter(|event| {
        let wants_kind = if event.kind == ChangeKind::Put { filter.puts } else { filter.deletes };
        wants_kind && filter.keys.contains(&event.entry.key)
    });
    wanted
        .cloned()
        .map(|it| Event { previous: it.previous.filter(|_| filter.previous), ..it })
        .collect()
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
            Operand::Lease(lease) => entry.lease.cmp(lease),
        };
        matches!(
            (relation, sign as i8),
            (Relation::Equal, 0)
                | (Relation::Less | Relation::NotEqual, -1)
                | (Relation::Greater | Relation::NotEqual, 1)
        )
    })
}

fn execute(
    state: &mut State,
    events: &mut Vec<Event>,
    operation: &TxnOperation,
    revision: u64,
) -> Found {
    match operation {
        TxnOperation::Set { key, value, lease } => {
            let previous = state.get(key).cloned();
            let new = Entry { key: key.clone(), create_revision: revision, ..Entry::default() };
            let entry = state.entry(key.clone()).or_insert(new);
            (entry.value, entry.mod_revision) = (value.clone(), revision);
            entry.version += 1;
            entry.lease = match lease {
                SetLease::None => 0,
                SetLease::Existing(id) => id.get(),
                SetLease::Keep => entry.lease,
                SetLease::New(_) => panic!("etcd has no put that grants a lease"),
            };
            events.push(Event { kind: ChangeKind::Put, entry: entry.clone(), previous });
            Found::Set
        }
        TxnOperation::Delete(keys) => {
            let before = events.len();
            for (key, previous) in state.extract_if(.., |key, _| keys.contains(key)) {
                let entry = Entry { key, mod_revision: revision, ..Entry::default() };
                events.push(Event { kind: ChangeKind::Delete, entry, previous: Some(previous) });
            }
            Found::Count((events.len() - before) as u64)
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
