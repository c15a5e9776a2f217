//! Runs the steps of a program on the reference model, which the simulator uses too.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use ::model::StoreModel;
use kvstore::store::txn::{Branch, OperationResult, Transaction, TxnOperation};
use kvstore::store::watch::WatchFilter;
use kvstore::store::{Action, Applied, FeatureLevel, KeyVersion, Rejection, Ttl};
use kvstore::wire::request::Content;
use kvstore::{ChangeKind, Keys, LeaseId, Revision};

use crate::System;
use crate::step::{Answer, Entry, Event, Found, LeaseStep, Step, WatchStep};

pub(crate) struct Model {
    store: StoreModel,
    /// Each watch with the first revision that it has not read.
    watches: BTreeMap<u64, (WatchFilter, u64)>,
}

impl Default for Model {
    fn default() -> Model {
        let mut store = StoreModel::new(u64::MAX);
        store.act(&Action::RaiseLevel(FeatureLevel::SUPPORTED), &mut None);
        Model { store, watches: BTreeMap::new() }
    }
}

impl Model {
    pub(crate) fn readable(&self) -> RangeInclusive<u64> {
        let bounds = self.store.bounds();
        bounds.compacted.0..=bounds.current.0
    }

    fn transact(&mut self, txn: &Transaction) -> Answer {
        if writes_twice(&txn.then) || writes_twice(&txn.otherwise) {
            return Answer::WrittenTwice;
        }
        let mut results = None;
        match self.store.act(&Action::Txn(txn.clone()), &mut results) {
            Applied::Txn(outcome) => {
                let results = results.unwrap();
                let results = txn.operations(outcome.branch).iter().zip(results.iter());
                Answer::Done {
                    revision: outcome.revision.0,
                    succeeded: outcome.branch == Branch::Then,
                    results: results.map(|(operation, result)| found(operation, result)).collect(),
                }
            }
            Applied::Rejected(Rejection::NoSuchLease(_)) => Answer::NoSuchLease,
            Applied::Rejected(Rejection::NoLeaseToKeep) => Answer::NoLeaseToKeep,
            other => panic!("unexpected result of a transaction: {other:?}"),
        }
    }

    fn lease(&mut self, id: LeaseId, step: LeaseStep) -> Answer {
        let ttl = self.store.leases.live.get(&id).map(|lease| lease.ttl.duration().as_secs());
        match (step, ttl) {
            (LeaseStep::Grant { ttl_seconds }, _) => {
                let ttl = Ttl::at_least(Duration::from_secs(ttl_seconds)).unwrap();
                let applied = self.store.act(&Action::Grant(Some(id), ttl), &mut None);
                assert_eq!(applied, Applied::Granted(id));
                Answer::Accepted
            }
            (_, None) => Answer::NoSuchLease,
            (LeaseStep::KeepAlive, Some(ttl_seconds)) => {
                Answer::Lease { ttl_seconds, keys: Vec::new() }
            }
            (LeaseStep::Show, Some(ttl_seconds)) => {
                Answer::Lease { ttl_seconds, keys: self.store.keys_on(id).cloned().collect() }
            }
            (LeaseStep::Revoke, Some(_)) => {
                self.store.act(&Action::Revoke(id), &mut None);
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
                let first = Revision(std::mem::replace(next, last + 1));
                let changes = self.store.changes(&filter.keys, first, Revision(*last));
                let events = changes.filter_map(|(it, _)| event(&self.store, it, filter));
                let same = |a: &Event, b: &Event| a.entry.mod_revision == b.entry.mod_revision;
                Answer::Events(Vec::from_iter(events).chunk_by(same).map(Vec::from).collect())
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
        let (oldest, current) = self.readable().into_inner();
        match step {
            Step::Read(_, Some(at)) | Step::Compact(at) if *at > current => Answer::Future,
            Step::Read(_, Some(at)) if *at < oldest => Answer::Compacted,
            Step::Read(get, at) => {
                let at = at.unwrap_or(current);
                Answer::single(at, found(get, &self.store.get(get, Revision(at))))
            }
            Step::Write(write) => self.run(&Step::all([write.clone()])),
            Step::Txn(txn) => self.transact(txn),
            Step::Compact(at) => {
                self.store.act(&Action::Compact(Revision(*at)), &mut None);
                Answer::Accepted
            }
            Step::Lease(id, step) => self.lease(*id, *step),
            Step::ListLeases => {
                Answer::Leases(self.store.leases.live.keys().map(|id| id.get()).collect())
            }
            Step::Watch(number, step) => self.watch(*number, step),
        }
    }
}

/// The event for a change, if the filter selects it.
fn event(store: &StoreModel, change: &KeyVersion, filter: &WatchFilter) -> Option<Event> {
    let (kind, is_wanted) = match change.state.version {
        0 => (ChangeKind::Delete, filter.deletes),
        _ => (ChangeKind::Put, filter.puts),
    };
    let (key, before) = (Keys::Key(change.key.clone()), Revision(change.state.mod_revision.0 - 1));
    let previous = store.range(&key, before).next().filter(|_| filter.previous).map(entry);
    is_wanted.then(|| Event { kind, entry: entry(change), previous })
}

fn writes_twice(operations: &[TxnOperation]) -> bool {
    operations.iter().enumerate().any(|(at, operation)| {
        let TxnOperation::Set { key, .. } = operation else { return false };
        operations[..at].iter().chain(&operations[at + 1..]).any(|other| other.writes(key))
    })
}

fn found(operation: &TxnOperation, result: &OperationResult) -> Found {
    let OperationResult::Keys { entries, count, has_more } = result else { return Found::Set };
    match operation {
        TxnOperation::Get { content: Content::KeysOnly | Content::KeysAndValues, .. } => {
            Found::Entries { entries: entries.iter().map(entry).collect(), has_more: *has_more }
        }
        _ => Found::Count(*count),
    }
}

fn entry(KeyVersion { key, value, state, lease }: &KeyVersion) -> Entry {
    Entry {
        key: key.clone(),
        value: value.clone(),
        create_revision: state.create_revision.0,
        mod_revision: state.mod_revision.0,
        version: state.version,
        lease: lease.map_or(0, LeaseId::get),
    }
}
