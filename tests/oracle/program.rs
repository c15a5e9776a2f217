//! Random steps over few keys, and the form in which all answers are compared.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvstore::store::txn::{Comparison, Operand, Transaction, TxnOperation};
use kvstore::wire::request::{Content, Order};
use kvstore::{Keys, Relation, Revision};
use wal::sim_disk::Random;

#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A set, or a delete of a key or a prefix, outside a transaction.
    Write(TxnOperation),
    /// A get outside a transaction, perhaps at a revision.
    Read(TxnOperation, Option<u64>),
    Txn(Transaction),
    Compact(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// With the revision that was read, or that the store has afterwards.
    Done {
        revision: u64,
        succeeded: bool,
        results: Vec<Found>,
    },
    CompactionDone,
    Compacted,
    Future,
    WrittenTwice,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Entries {
        entries: Vec<Entry>,
        has_more: bool,
    },
    /// Keys that were counted or deleted.
    Count(u64),
    Set,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) create_revision: u64,
    pub(crate) mod_revision: u64,
    pub(crate) version: u64,
}

impl Answer {
    /// The answer to an operation outside a transaction.
    pub(crate) fn single(revision: u64, found: Found) -> Answer {
        Answer::Done { revision, succeeded: true, results: vec![found] }
    }
}

pub(crate) struct Program {
    random: Random,
}

impl Program {
    pub(crate) fn new(seed: u64) -> Program {
        Program { random: Random::new(seed) }
    }

    /// The next step for a store in which these revisions can be read.
    pub(crate) fn next(&mut self, readable: RangeInclusive<u64>) -> Step {
        match self.random.below(500) {
            0..150 => Step::Write(self.set()),
            150..175 => Step::Write(TxnOperation::Delete(Keys::Key(self.key()))),
            175..180 => Step::Write(TxnOperation::Delete(Keys::Prefix(self.key()))),
            180..230 => Step::Read(self.get(), None),
            230..350 => Step::Read(self.get(), Some(self.revision(&readable))),
            350..352 => Step::Compact(self.revision(&readable)),
            _ => Step::Txn(Transaction {
                fences: Vec::new(),
                comparisons: self.some(2, |program| program.comparison(*readable.end())),
                then: self.some(6, Program::operation),
                otherwise: self.some(3, Program::operation),
            }),
        }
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
        TxnOperation::Set {
            key: self.key(),
            value: self.value(),
            lease: kvstore::store::SetLease::None,
        }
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
        let operand = match self.random.below(9) {
            0..3 => Operand::Value(self.value()),
            3..5 => Operand::Version(self.random.below(3)),
            5 => Operand::CreateRevision(revision),
            6 => Operand::Lease(self.random.below(2)),
            _ => Operand::ModRevision(revision),
        };
        let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
        Comparison { keys: self.keys(), relation: self.pick(&relations), operand }
    }
}
