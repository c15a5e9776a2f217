//! Random steps over few keys and leases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvstore::store::SetLease;
use kvstore::store::txn::{Comparison, Operand, Transaction, TxnOperation};
use kvstore::store::watch::WatchFilter;
use kvstore::wire::request::{Content, Order};
use kvstore::{Keys, LeaseId, Relation, Revision};
use wal::sim_disk::Random;

use crate::step::{LeaseStep, Step, WatchStep};

/// No lease of a random step expires during a run.
const TTL_SECONDS_MIN: u64 = 1_000_000;

/// Steps use so many of the latest leases, revoked or not.
const LEASES_IN_USE: u64 = 4;

/// A watch begins at most so many revisions in the future.
const WATCH_AHEAD_MAX: u64 = 2;

pub(crate) struct Program {
    random: Random,
    last_lease: u64,
    last_watch: u64,
    watches: BTreeMap<u64, OpenWatch>,
}

struct OpenWatch {
    filter: WatchFilter,
    is_compacted: bool,
}

impl Program {
    pub(crate) fn new(seed: u64) -> Program {
        Program {
            random: Random::new(seed),
            last_lease: 0,
            last_watch: 0,
            watches: BTreeMap::new(),
        }
    }

    /// The next steps for a store in which these revisions can be read.
    pub(crate) fn next(&mut self, readable: RangeInclusive<u64>) -> Vec<Step> {
        vec![match self.random.below(560) {
            _ if self.last_lease == 0 => self.grant(),
            0..150 => Step::Write(self.set()),
            150..175 => Step::Write(TxnOperation::Delete(Keys::Key(self.key()))),
            175..180 => Step::Write(TxnOperation::Delete(Keys::Prefix(self.key()))),
            180..230 => Step::Read(self.get(), None),
            230..350 => Step::Read(self.get(), Some(self.revision(&readable))),
            350..352 => return self.compaction(readable),
            352..362 => self.grant(),
            362..372 => Step::Lease(self.lease(), LeaseStep::Revoke),
            372..380 => Step::Lease(self.lease(), LeaseStep::KeepAlive),
            380..404 => Step::Lease(self.lease(), LeaseStep::Show),
            404..407 => Step::ListLeases,
            407..410 => {
                let future = readable.end() + 1 + self.random.below(WATCH_AHEAD_MAX);
                let since = self.pick(&[None, None, Some(future)]);
                self.watch(since, &readable)
            }
            _ => Step::Txn(Transaction {
                fences: Vec::new(),
                comparisons: self.some(2, |program| program.comparison(*readable.end())),
                then: self.some(6, Program::operation),
                otherwise: self.some(3, Program::operation),
            }),
        }]
    }

    /// Reads all watches to their end. A key of each is first put and deleted: every filter passes
    /// one of the two, so a reader knows its last event and never waits for silence. Also returns
    /// the revision afterwards.
    pub(crate) fn read_watches(&mut self, current: u64) -> (Vec<Step>, u64) {
        let lowest = |watch: &OpenWatch| match &watch.filter.keys {
            Keys::Key(key) | Keys::Prefix(key) | Keys::Range(key, _) => key.clone(),
            other => panic!("{other}"),
        };
        let mut keys: BTreeSet<Bytes> = self.watches.values().map(lowest).collect();
        // Without any key the transactions would not raise the revision.
        keys.insert(self.key());
        let set = |key| TxnOperation::Set { key, value: "end".into(), lease: SetLease::None };
        let mut steps = vec![Step::all(keys.iter().cloned().map(set)); WATCH_AHEAD_MAX as usize];
        steps.push(Step::all(keys.into_iter().map(Keys::Key).map(TxnOperation::Delete)));
        let deleted_at = current + steps.len() as u64;
        self.watches.retain(|&number, watch| {
            let last = if watch.filter.deletes { deleted_at } else { deleted_at - 1 };
            steps.push(Step::Watch(number, WatchStep::ReadThrough(last)));
            let stays = !watch.is_compacted && self.random.below(4) == 0;
            steps.extend((!stays).then_some(Step::Watch(number, WatchStep::Cancel)));
            stays
        });
        (steps, deleted_at)
    }

    /// Watches are read before it, or timing would decide which of them it overtakes. Those from
    /// old revisions begin right after it, long before they are read: etcd serves them only every
    /// 100 ms.
    fn compaction(&mut self, readable: RangeInclusive<u64>) -> Vec<Step> {
        let (mut steps, last) = self.read_watches(*readable.end());
        let readable = *readable.start()..=last;
        let at = self.revision(&readable);
        steps.push(Step::Compact(at));
        let readable = if readable.contains(&at) { at..=last } else { readable };
        let first = *readable.start();
        for since in [(first - 1).max(1), first, self.revision(&readable)] {
            steps.push(self.watch(Some(since), &readable));
        }
        steps
    }

    fn watch(&mut self, since: Option<u64>, readable: &RangeInclusive<u64>) -> Step {
        let keys = match self.random.below(4) {
            0 => Keys::Range(self.key(), None),
            1 => Keys::Prefix(self.key().slice(..1)),
            _ => self.keys(),
        };
        let (puts, deletes) =
            self.pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let filter = WatchFilter { keys, puts, deletes, previous: self.pick(&[false, true]) };
        let is_compacted = since.is_some_and(|since| since < *readable.start());
        let number = self.new_watch();
        self.watches.insert(number, OpenWatch { filter: filter.clone(), is_compacted });
        Step::Watch(number, WatchStep::Begin(filter, since))
    }

    pub(crate) fn new_watch(&mut self) -> u64 {
        self.last_watch += 1;
        self.last_watch
    }

    pub(crate) fn new_lease(&mut self) -> LeaseId {
        self.last_lease += 1;
        LeaseId::new(self.last_lease).unwrap()
    }

    fn grant(&mut self) -> Step {
        let ttl_seconds = TTL_SECONDS_MIN + self.random.below(100);
        Step::Lease(self.new_lease(), LeaseStep::Grant { ttl_seconds })
    }

    fn lease(&mut self) -> LeaseId {
        let age = self.random.below(LEASES_IN_USE.min(self.last_lease));
        LeaseId::new(self.last_lease - age).unwrap()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn some<T>(&mut self, most: u64, draw: impl Fn(&mut Program) -> T) -> Vec<T> {
        (0..self.random.below(most + 1)).map(|_| draw(self)).collect()
    }

    /// Often at an end of the history, or just beyond it.
    fn revision(&mut self, readable: &RangeInclusive<u64>) -> u64 {
        let (first, last) = (*readable.start(), *readable.end());
        match self.random.below(4) {
            0 => self.pick(&[first - 1, first, last, last + 1]).max(1),
            _ => first + self.random.below(last - first + 1),
        }
    }

    fn key(&mut self) -> Bytes {
        let first = self.pick(b"abc");
        [vec![first], self.some(2, |program| program.pick(b"\0a\xff"))].concat().into()
    }

    fn value(&mut self) -> Bytes {
        self.pick(&["", "1", "10", "9"]).into()
    }

    fn keys(&mut self) -> Keys {
        let (one, other) = (self.key(), self.key());
        match self.random.below(6) {
            0 => Keys::Prefix(one),
            1 if one < other => Keys::Range(one, Some(other)),
            _ => Keys::Key(one),
        }
    }

    fn set(&mut self) -> TxnOperation {
        let lease = match self.random.below(8) {
            0..3 => SetLease::Existing(self.lease()),
            3 => SetLease::Keep,
            _ => SetLease::None,
        };
        TxnOperation::Set { key: self.key(), value: self.value(), lease }
    }

    fn get(&mut self) -> TxnOperation {
        let keys = match self.random.below(8) {
            0 => Keys::Range(self.key(), None),
            _ => self.keys(),
        };
        let whole = Content::KeysAndValues;
        let content = match keys {
            Keys::Key(_) => whole,
            _ => self.pick(&[whole, whole, Content::KeysOnly, Content::CountOnly]),
        };
        // etcd counts all keys, whatever the limit.
        let limit = self.pick(&[None, Some(1), Some(3)]).filter(|_| content != Content::CountOnly);
        let order = self.pick(&[Order::Ascending, Order::Descending]);
        TxnOperation::Get { keys, order, content, limit }
    }

    fn operation(&mut self) -> TxnOperation {
        match self.random.below(6) {
            0 => TxnOperation::Delete(self.keys()),
            1 | 2 => self.set(),
            _ => self.get(),
        }
    }

    fn comparison(&mut self, current: u64) -> Comparison {
        let recent = current.saturating_sub(self.random.below(20));
        let revision = Revision(self.pick(&[0, recent, recent]));
        let operand = match self.random.below(11) {
            0..3 => Operand::Value(self.value()),
            3..5 => Operand::Version(self.random.below(3)),
            5 => Operand::CreateRevision(revision),
            6 => Operand::Lease(0),
            7..9 => Operand::Lease(self.lease().get()),
            _ => Operand::ModRevision(revision),
        };
        let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
        let relation = match operand {
            // The ids that a server chooses are in no order.
            Operand::Lease(1..) => self.pick(&relations[..2]),
            _ => self.pick(&relations),
        };
        Comparison { keys: self.keys(), relation, operand }
    }
}
