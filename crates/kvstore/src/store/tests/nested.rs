//! Nested transactions and strict compaction.

use proptest::prelude::*;

use super::super::command::{CommandLimits, Invalid, validate};
use super::super::nested::{Condition, *};
use super::super::txn::{Branch, Relation, TxnOutcome};
use super::{Log, *};
use crate::inline::InlineStore;

impl Log {
    pub(super) fn at_level_3() -> Log {
        let mut log = Log::new(StoreLimits::default());
        log.run(&Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None));
        log
    }

    pub(super) fn run(&mut self, command: &Bytes) -> Applied {
        self.next += 1;
        self.store.apply(self.next - 1, command).unwrap()
    }

    fn transact(&mut self, txn: &NestedTxn) -> Result<TxnOutcome, Rejection> {
        match self.run(&Extension::Txn(txn.clone()).to_bytes(None)) {
            Applied::Txn(outcome) => Ok(outcome),
            Applied::Rejected(rejection) => Err(rejection),
            other => panic!("{other:?}"),
        }
    }

    fn compact_strictly(&mut self, revision: u64) -> bool {
        let applied = self.run(&Extension::Compact(Revision(revision)).to_bytes(None));
        matches!(applied, Applied::Compacted(_))
    }
}

fn put(key: &str, value: &str) -> Step {
    let (key, value) = (key.to_owned().into(), Some(value.to_owned().into()));
    Step::Put { key, value, lease: SetLease::None }
}

fn all() -> Keys {
    Keys::Range(Bytes::new(), None)
}

fn get_all(revision: i64) -> Step {
    Step::Get { keys: all(), revision }
}

fn steps(then: Vec<Step>) -> Block {
    Block { then, ..Block::default() }
}

/// One line for each step: its revision, the number of keys that it changed, and what it saw.
fn describe(result: &BlockResult<'_>) -> Vec<String> {
    let line = |step: &StepResult<'_>| match step {
        StepResult::Txn(block) => format!("{:?} {}", block.branch, describe(block).join(", ")),
        StepResult::Keys { seen, changed, revision } => {
            let found = seen.select(&Selector::new(all()), &mut Work::unlimited()).unwrap();
            assert_eq!(seen.count(&all(), &mut Work::unlimited()), Ok(found.count));
            let text =
                found.records.iter().flat_map(|it| [it.key(), it.expect_entry().value].concat());
            format!("{revision} {changed} {}", String::from_utf8(text.collect()).unwrap())
        }
    };
    result.steps.iter().map(line).collect()
}

#[test]
fn conditions_see_the_state_before_and_steps_see_earlier_steps() {
    let mut log = Log::at_level_3();
    for (key, value) in [("a", "1"), ("b", "1"), ("c", "1")] {
        log.set(key, value);
    }
    let operand = SignedOperand::Value("1".into());
    let mut txn = NestedTxn::default();
    let nested = txn.nest(Block {
        conditions: vec![Condition { keys: "a".into(), relation: Relation::Equal, operand }],
        then: vec![Step::Delete("b".into()), Step::Delete(Keys::Range("b".into(), None))],
        otherwise: vec![put("d", "1")],
    });
    txn.root.then = vec![get_all(0), put("a", "2"), nested, get_all(0), get_all(2)];
    let outcome = log.transact(&txn).unwrap();
    log.set("a", "3");
    log.set("b", "3");
    let view = log.store.view();
    let results = view.nested_results(&txn, outcome, &mut Work::unlimited()).unwrap();
    let expected = ["4 0 a1b1c1", "5 1 a1b1c1", "Then 5 1 a2b1c1, 5 1 a2c1", "5 0 a2", "5 0 a1"];
    assert_eq!(describe(&results), expected);
    assert!(log.compact_strictly(3));
    let view = log.store.view();
    assert!(view.nested_results(&txn, outcome, &mut Work::unlimited()).is_err());
}

#[test]
fn a_failing_step_rejects_the_transaction_before_any_write() {
    let mut log = Log::at_level_3();
    log.set("a", "1");
    log.set("a", "2");
    assert!(log.compact_strictly(3));
    let lease = LeaseId::new(7).unwrap();
    let keep = |lease| Step::Put { key: "missing".into(), value: None, lease };
    for (step, expected) in [
        (get_all(4), Rejection::Future { revision: Revision(4), current: Revision(3) }),
        (get_all(2), Rejection::Compacted { revision: Revision(2), oldest: Revision(3) }),
        (get_all(-1), Rejection::Compacted { revision: Revision(0), oldest: Revision(3) }),
        (keep(SetLease::None), Rejection::NoLeaseToKeep),
        (keep(SetLease::Existing(lease)), Rejection::NoSuchLease(lease)),
    ] {
        let then = vec![put("a", "3"), step.clone()];
        assert_eq!(log.transact(&NestedTxn::new(steps(then))), Err(expected));
        let unchosen = NestedTxn::new(Block { otherwise: vec![step], ..Block::default() });
        assert_eq!(log.transact(&unchosen).map(|it| it.branch), Ok(Branch::Then));
        assert_eq!(log.value("a"), Some(&b"2"[..]));
    }
}

#[test]
fn each_revision_can_be_compacted_once() {
    let mut log = Log::at_level_3();
    assert_eq!(
        [0, 0, 2, 1, 1, 0].map(|it| log.compact_strictly(it)).map(u8::from),
        [1, 0, 0, 1, 0, 0]
    );
    log.set("a", "1");
    log.set("a", "2");
    log.run(&Action::Compact(Revision(2)).to_bytes(None));
    assert_eq!([2, 3, 3].map(|it| log.compact_strictly(it)), [false, true, false]);
}

#[test]
fn a_malformed_tree_is_neither_proposed_nor_applied() {
    let mut deep = NestedTxn::default();
    for _ in 0..10_000 {
        let inner = std::mem::take(&mut deep.root);
        deep.root.then = vec![deep.nest(inner)];
    }
    let mut too_deep = deep.clone();
    too_deep.nested.truncate(NESTED_DEPTH_MAX + 1);
    too_deep.root = too_deep.nested.pop().unwrap();
    let with = |nested, then| NestedTxn { nested, root: steps(then) };
    for txn in [
        deep,
        too_deep,
        with(vec![steps(vec![Step::Txn(0)])], vec![Step::Txn(0)]),
        with(vec![Block::default()], vec![Step::Txn(0), Step::Txn(0)]),
        with(vec![Block::default()], vec![]),
        with(vec![], vec![Step::Txn(u32::MAX)]),
    ] {
        let command = Extension::Txn(txn).to_bytes(None);
        assert!(validate(&command, &CommandLimits::default()).is_err());
        assert!(Log::at_level_3().store.apply(2, &command).is_err());
    }
}

#[derive(Clone, Debug)]
enum Shape {
    Put(u8),
    Delete(u8, u8),
    Txn(Vec<Shape>, Vec<Shape>),
}

fn shapes() -> impl Strategy<Value = Vec<Shape>> {
    let leaf = prop_oneof![
        3 => (0..12_u8).prop_map(Shape::Put),
        1 => (0..12_u8, 0..12_u8).prop_map(|(from, to)| Shape::Delete(from, to)),
    ];
    let list = |shape| prop::collection::vec(shape, 0..3);
    let shape = leaf.prop_recursive(3, 12, 4, move |inner| {
        (list(inner.clone()), list(inner)).prop_map(|(then, other)| Shape::Txn(then, other))
    });
    prop::collection::vec(shape, 0..4)
}

fn build(txn: &mut NestedTxn, shapes: &[Shape]) -> Vec<Step> {
    let step = |shape: &Shape| match shape {
        Shape::Put(key) => put(&char::from(*key).to_string(), ""),
        Shape::Delete(from, to) => {
            Step::Delete(Keys::Range(vec![*from].into(), Some(vec![*to].into())))
        }
        Shape::Txn(then, otherwise) => {
            let (then, otherwise) = (build(txn, then), build(txn, otherwise));
            txn.nest(Block { conditions: Vec::new(), then, otherwise })
        }
    };
    shapes.iter().map(step).collect()
}

/// The writes of every choice of branches.
fn paths(shapes: &[Shape]) -> Vec<Vec<&Shape>> {
    shapes.iter().fold(vec![Vec::new()], |heads, shape| {
        let tails = match shape {
            Shape::Txn(then, otherwise) => [paths(then), paths(otherwise)].concat(),
            write => vec![vec![write]],
        };
        let joined = heads.iter().flat_map(|head| tails.iter().map(|it| [&head[..], it].concat()));
        joined.collect()
    })
}

proptest! {
    #[test]
    fn a_transaction_is_invalid_exactly_if_some_path_writes_a_key_twice(shapes in shapes()) {
        let writes = |shape: &Shape, key: &u8| match shape {
            Shape::Put(own) => own == key,
            Shape::Delete(from, to) => (from..to).contains(&key),
            Shape::Txn(..) => false,
        };
        let has_conflict = paths(&shapes).iter().any(|path| path.iter().any(|shape| {
            matches!(shape, Shape::Put(key) if path.iter().filter(|it| writes(it, key)).count() > 1)
        }));
        let mut txn = NestedTxn::default();
        txn.root.otherwise = build(&mut txn, &shapes);
        match txn.validate(&CommandLimits::default()) {
            Ok(()) => prop_assert!(!has_conflict && txn.check_structure().is_ok()),
            Err(Invalid::WrittenTwice { .. }) => prop_assert!(has_conflict),
            Err(other) => prop_assert!(false, "{other}"),
        }
    }
}

#[test]
fn numbers_are_unsigned_only_in_a_flat_transaction() {
    use super::super::txn::{Comparison, Operand, Transaction};
    let mut log = Log::at_level_3();
    let (keys, relation) = (Keys::Key("a".into()), Relation::Less);
    let condition = Condition { keys: keys.clone(), relation, operand: SignedOperand::Version(-1) };
    let nested = NestedTxn::new(Block { conditions: vec![condition], ..Block::default() });
    assert_eq!(log.transact(&nested).unwrap().branch, Branch::Else);
    let comparisons = vec![Comparison { keys, relation, operand: Operand::Version(u64::MAX) }];
    let flat = Action::Txn(Transaction { comparisons, ..Transaction::default() });
    let applied = log.run(&flat.to_bytes(None));
    assert!(matches!(applied, Applied::Txn(TxnOutcome { branch: Branch::Then, .. })));
}

#[test]
fn no_encoding_of_a_nested_transaction_creates_a_lease() {
    use super::super::upload::{TxnPayload, UploadId};
    let lease = SetLease::New(Ttl(9.try_into().unwrap()));
    let txn = NestedTxn::new(steps(vec![Step::Put { key: "a".into(), value: None, lease }]));
    assert!(LogCommand::from_bytes(&txn.to_command()).is_err());
    let (_, last) = TxnPayload { txn, reads: Vec::new() }.split(UploadId([0; 16]), 1 << 20);
    let Extension::LargeTxn(large) = last else { panic!("{last}") };
    assert_eq!(TxnPayload::from_bytes(&large.last.bytes), None);
}
