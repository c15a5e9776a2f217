//! A store whose values are all stored elsewhere, compared with one that has them inline.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use raft::StateMachine;
use raft::node::Index;

use super::*;
use crate::machine::observed::Machine;
use crate::store::nested::{self, Block, NestedTxn, SignedOperand, Step};
use crate::store::txn::{Comparison, Operand, Relation, Transaction, TxnOperation};

#[derive(Debug, Default)]
struct CountingValues {
    values: Mutex<Vec<Vec<u8>>>,
    reads: AtomicU64,
    fails: AtomicBool,
}

impl ValueStore for CountingValues {
    fn insert(&self, value: &[u8]) -> Option<ValueId> {
        let mut values = self.values.lock().unwrap();
        values.push(value.to_vec());
        Some(ValueId(values.len() as u64 - 1))
    }

    fn read(&self, id: ValueId, value: &mut [u8]) -> io::Result<()> {
        self.reads.fetch_add(1, Relaxed);
        if self.fails.load(Relaxed) {
            return Err(io::Error::other("the disk is broken"));
        }
        value.copy_from_slice(&self.values.lock().unwrap()[id.0 as usize]);
        Ok(())
    }
}

fn plain(operation: Operation<'_>) -> Bytes {
    Command { session: None, operation }.to_bytes()
}

fn txn(conditions: Vec<nested::Condition>, step: Step) -> Bytes {
    NestedTxn::new(Block { conditions, then: vec![step], otherwise: Vec::new() }).to_command()
}

fn put(key: &'static str, value: Option<&'static str>) -> Step {
    Step::Put { key: key.into(), value: value.map(Bytes::from), lease: SetLease::None }
}

fn all() -> Keys {
    Keys::Prefix(Bytes::new())
}

/// Commands that read a value, in a store with the keys `a` and `b`.
fn reading_commands() -> Vec<Bytes> {
    let compare = |keys, relation| {
        vec![nested::Condition { keys, relation, operand: SignedOperand::Value("2".into()) }]
    };
    let flat = Transaction {
        comparisons: vec![Comparison {
            keys: Keys::Key("b".into()),
            relation: Relation::Equal,
            operand: Operand::Value("1".into()),
        }],
        then: vec![TxnOperation::Delete(Keys::Key("c".into()))],
        ..Transaction::default()
    };
    vec![
        plain(set_if("a", "3", Condition::Value(b"2"))),
        plain(Operation::Delete { key: b"a", condition: Condition::Value(b"wrong") }),
        txn(compare(Keys::Key("a".into()), Relation::Greater), put("c", Some("4"))),
        txn(compare(all(), Relation::NotEqual), put("d", Some("5"))),
        txn(Vec::new(), put("b", None)),
        Action::Txn(flat).to_bytes(None),
    ]
}

/// Applies a command as a replica does. Returns its result, and whether it ran in the background.
fn apply(machine: &mut Machine, values: &CountingValues, command: &Bytes) -> (WriteResult, bool) {
    let (index, reads) = (Index(machine.store().applied() + 1), values.reads.load(Relaxed));
    let mut result = None;
    let slow = machine.apply_until_slow([(index, command)].into_iter(), |it| result = Some(it));
    assert_eq!(values.reads.load(Relaxed), reads, "the event loop has waited for a value");
    let Some(mut slow) = slow.unwrap() else { return (result.unwrap(), false) };
    slow.run();
    assert!(slow.failure().is_none());
    (slow.finish(machine), true)
}

/// A machine with stored values, and a store with the same state and inline values.
fn filled() -> (Machine, Arc<CountingValues>, Store) {
    let (values, mut inline) =
        (Arc::<CountingValues>::default(), Store::new(StoreLimits::default()));
    let mut machine = Machine::new(inline.clone().with_values(Some(values.clone())));
    let raise = Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None);
    for command in [raise, plain(set("a", "old")), plain(set("a", "2")), plain(set("b", "1"))] {
        inline.execute(inline.applied() + 1, &command).unwrap().unwrap();
        assert!(!apply(&mut machine, &values, &command).1);
    }
    (machine, values, inline)
}

fn snapshot(store: &Store) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    <Store as StateMachine>::write(store.clone(), &mut out).map(|()| out)
}

#[test]
fn commands_that_read_stored_values_run_in_the_background_with_the_same_results() {
    let (mut machine, values, mut inline) = filled();
    for command in reading_commands() {
        let expected = inline.execute(inline.applied() + 1, &command).unwrap();
        assert_eq!(apply(&mut machine, &values, &command), (expected, true));
    }
    assert_eq!(machine.store().try_hash(), Ok(inline.hash()));
    assert_eq!(snapshot(machine.store()).unwrap(), snapshot(&inline).unwrap());
}

#[test]
fn a_command_whose_value_cannot_be_read_has_no_result() {
    let (mut machine, values, inline) = filled();
    values.fails.store(true, Relaxed);
    for command in reading_commands() {
        let next = [(Index(inline.applied() + 1), &command)].into_iter();
        let mut slow = machine.apply_until_slow(next, |it| panic!("{it:?}")).unwrap().unwrap();
        slow.run();
        assert!(slow.failure().unwrap().to_string().contains("the disk is broken"));
    }
    assert!(machine.store().try_hash().is_err() && snapshot(machine.store()).is_err());
    values.fails.store(false, Relaxed);
    assert_eq!(machine.store().try_hash(), Ok(inline.hash()));
}

#[test]
fn metadata_never_needs_a_value() {
    let (mut machine, values, mut inline) = filled();
    let is_new = SignedOperand::Version(0);
    let is_new = nested::Condition { keys: all(), relation: Relation::Greater, operand: is_new };
    for command in [
        plain(set("a", "longer")),
        plain(set_if("b", "x", Condition::Absent)),
        txn(vec![is_new], put("c", Some("3"))),
        plain(delete("b")),
        Action::Compact(Revision(3)).to_bytes(None),
    ] {
        let decoded = LogCommand::from_bytes(&command).unwrap();
        assert_eq!(machine.store().would_grow(&decoded), inline.would_grow(&decoded));
        let expected = inline.execute(inline.applied() + 1, &command).unwrap();
        assert_eq!(apply(&mut machine, &values, &command), (expected, false));
    }
    let (store, view) = (machine.store(), machine.store().view());
    assert_eq!((store.size(), store.history_size()), (inline.size(), inline.history_size()));
    let (past, work) = (view.reading(Some(Revision(4))).unwrap(), &mut Work::inline(100));
    assert_eq!(past.count(&all(), work), Ok(2));
    let newest_first = Selector { sort_by: SortKey::ModRevision, ..Selector::new(all()) };
    let found = past.select(&newest_first, work).unwrap().records;
    assert_eq!(Vec::from_iter(found.iter().map(Record::value_len)), [1, 1]);
    let page = view.select_changes(&all(), None, PageBudget::default()).unwrap();
    assert_eq!(values.reads.load(Relaxed), 0);
    assert_eq!(page.load().ok(), inline.view().changes(&all(), None, PageBudget::default()).ok());
}

#[test]
fn only_a_read_that_may_wait_sorts_by_stored_values() {
    let (machine, values, _) = filled();
    let view = machine.store().view();
    let select = |mut work| {
        let by_value = Selector { sort_by: SortKey::Value, ..Selector::new(all()) };
        let found = view.reading(None).unwrap().select(&by_value, &mut work)?;
        Ok(Vec::from_iter(found.records.iter().map(|record| record.key()[0])))
    };
    assert_eq!(select(Work::inline(100)), Err(ReadError::TooMuchWork));
    assert_eq!(values.reads.load(Relaxed), 0);
    assert_eq!(select(Work::blocking(100)), Ok(b"ba".to_vec()));
    values.fails.store(true, Relaxed);
    assert!(matches!(select(Work::blocking(100)), Err(ReadError::Load(_))));
}
