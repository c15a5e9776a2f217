//! A store whose values are all in files, compared with one that has them inline.

use std::io;
use std::sync::Arc;

use raft::StateMachine;
use raft::node::{
    Configuration, Incarnation, Index, Member, NodeId, Position, SnapshotPoint, Term, Voter,
};
use wal::sim_disk::OperationKind;

use super::*;
use crate::etcd_file::EtcdBackup;
use crate::inline::{InlineStore, InlineView};
use crate::machine::observed::Machine;
use crate::store::auth::Caller;
use crate::store::damage::Cached;
use crate::store::nested::{self, Block, NestedTxn, SignedOperand, Step};
use crate::store::txn::{Comparison, Operand, Relation, Transaction, TxnOperation};
use crate::value_files::tests::Directory;
use crate::value_files::{ValueFiles, ValueOptions};

fn reads(store: &Store) -> u64 {
    store.value_files().unwrap().usage().file_reads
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
        Action::Txn(flat).to_bytes(None),
    ]
}

/// Applies a command as a replica does. Returns its result, and whether it ran in the background.
fn apply(machine: &mut Machine, command: &Bytes) -> (WriteResult, bool) {
    machine.store().value_files().unwrap().flush().unwrap();
    let (index, before) = (Index(machine.store().applied() + 1), reads(machine.store()));
    let mut result = None;
    let slow = machine.apply_until_slow([(index, command)].into_iter(), |it| result = Some(it));
    assert_eq!(reads(machine.store()), before, "the event loop has waited for a value");
    let Some(mut slow) = slow.unwrap() else { return (result.unwrap(), false) };
    slow.run();
    assert!(slow.failure().is_none());
    (slow.finish(machine), true)
}

/// A machine with stored values, and a store with the same state and inline values.
fn filled() -> (Machine, Directory, Store) {
    let (directory, mut inline) = (Directory::new(1000, 0), Store::new(StoreLimits::default()));
    let mut machine = Machine::new(inline.clone().with_value_files(directory.files()));
    let raise = Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None);
    for command in [raise, plain(set("a", "old")), plain(set("a", "2")), plain(set("b", "1"))] {
        inline.execute(inline.applied() + 1, &command).unwrap().unwrap();
        assert!(!apply(&mut machine, &command).1);
    }
    machine.store().value_files().unwrap().flush().unwrap();
    (machine, directory, inline)
}

fn snapshot(store: &Store) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    store.write_snapshot(&mut out).map(|()| out)
}

#[test]
fn commands_that_read_stored_values_run_in_the_background_with_the_same_results() {
    let (mut machine, _, mut inline) = filled();
    for command in reading_commands() {
        let expected = inline.execute(inline.applied() + 1, &command).unwrap();
        assert_eq!(apply(&mut machine, &command), (expected, true));
    }
    assert_eq!(machine.store().try_hash(), Ok(inline.hash()));
    assert_eq!(snapshot(machine.store()).unwrap(), snapshot(&inline).unwrap());
}

#[test]
fn a_command_whose_value_cannot_be_read_has_no_result() {
    let (mut machine, directory, inline) = filled();
    directory.flip_last_bits();
    for command in reading_commands() {
        let next = [(Index(inline.applied() + 1), &command)].into_iter();
        let mut slow = machine.apply_until_slow(next, |it| panic!("{it:?}")).unwrap().unwrap();
        slow.run();
        assert!(slow.must_run_again());
        assert!(slow.failure().unwrap().to_string().contains("checksum mismatch"));
    }
    assert!(machine.store().try_hash().is_err() && snapshot(machine.store()).is_err());
    directory.flip_last_bits();
    assert_eq!(machine.store().try_hash(), Ok(inline.hash()));
}

#[test]
fn metadata_never_needs_a_value() {
    let (mut machine, _, mut inline) = filled();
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
        assert_eq!(apply(&mut machine, &command), (expected, false));
    }
    let (store, view) = (machine.store(), machine.store().view());
    assert_eq!((store.size(), store.history_size()), (inline.size(), inline.history_size()));
    let (past, work) = (view.reading(Some(Revision(4))).unwrap(), &mut Work::inline(100));
    assert_eq!(past.count(&all(), work), Ok(2));
    let newest_first = Selector { sort_by: SortKey::ModRevision, ..Selector::new(all()) };
    let found = past.select(&newest_first, work).unwrap().records;
    assert_eq!(Vec::from_iter(found.iter().map(Record::value_len)), [1, 1]);
    let page = view.select_changes(&all(), None, PageBudget::default()).unwrap();
    assert_eq!(reads(machine.store()), 0);
    assert_eq!(page.load().ok(), inline.view().changes(&all(), None, PageBudget::default()).ok());
}

#[test]
fn the_hash_of_the_keys_covers_the_values_and_reads_them_only_below_level_6() {
    let (machine, _, mut inline) = filled();
    let hash = |store: &Store, level| store.view().hash_keys(level).unwrap();
    let stored = machine.store();
    assert_eq!(hash(stored, FeatureLevel::FENCES), hash(&inline, FeatureLevel::FENCES));
    assert_eq!(reads(stored), 0);
    assert_eq!(hash(stored, FeatureLevel::PURGE), hash(&inline, FeatureLevel::PURGE));
    assert_eq!(reads(stored), 2);

    let mut other = inline.clone();
    for (store, value) in [(&mut inline, "x"), (&mut other, "y")] {
        store.execute(store.applied() + 1, &plain(set("a", value))).unwrap().unwrap();
    }
    assert_ne!(hash(&inline, FeatureLevel::FENCES), hash(&other, FeatureLevel::FENCES));
}

#[test]
fn a_backup_in_the_format_of_etcd_reads_adjacent_values_at_once() {
    let directory = Directory::new(1 << 30, 0);
    let mut inline = Store::new(StoreLimits::default());
    let mut stored = inline.clone().with_value_files(directory.files());
    let key = |number: u64| (number * 7919 % 3000).to_string();
    let puts = (0..5000).map(|number| plain(set(&key(number), &number.to_string())));
    let raise = Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None);
    for (index, command) in (1..).zip([raise].into_iter().chain(puts).chain([plain(delete("0"))])) {
        for store in [&mut stored, &mut inline] {
            store.execute(index, &command).unwrap().unwrap();
        }
    }
    stored.value_files().unwrap().flush().unwrap();
    let member = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(1) };
    let configuration = Configuration::new(vec![Voter { member, address: "a:1".into() }]).unwrap();
    let position = Position { index: Index(1), term: Term(1) };
    let point = SnapshotPoint { position, configuration };
    let backup = |store: &Store| {
        let mut out = Vec::new();
        EtcdBackup::new(&point, store).unwrap().write(&mut out).map(|()| out).unwrap()
    };
    let before = directory.disk.count(Some(OperationKind::Read));
    assert!(backup(&stored) == backup(&inline));
    assert_eq!(
        (reads(&stored), directory.disk.count(Some(OperationKind::Read)) - before),
        (5000, 2)
    );
}

#[test]
fn a_single_server_does_not_compare_a_value_of_an_open_file_that_was_removed() {
    let (machine, directory, _) = filled();
    let command = plain(set_if("b", "2", Condition::Value(b"1")));
    let mutation = LogCommand::from_bytes(&command).unwrap().mutation;
    let check = |cached| machine.store().load_compared(&Caller::Server, &mutation, cached, || true);
    assert_eq!(check(Cached::Verify), Ok(()));
    directory.disk.files().iter().for_each(|name| directory.disk.disk().remove(name).unwrap());
    assert!(check(Cached::Trust).is_ok() && check(Cached::Verify).is_err());
}

#[test]
fn only_a_read_that_may_wait_sorts_by_stored_values() {
    let (machine, directory, _) = filled();
    let view = machine.store().view();
    let select = |mut work| {
        let by_value = Selector { sort_by: SortKey::Value, ..Selector::new(all()) };
        let found = view.reading(None).unwrap().select(&by_value, &mut work)?;
        Ok(Vec::from_iter(found.records.iter().map(|record| record.key()[0])))
    };
    assert_eq!(select(Work::inline(100)), Err(ReadError::TooMuchWork));
    assert_eq!(reads(machine.store()), 0);
    assert_eq!(select(Work::blocking(100)), Ok(b"ba".to_vec()));
    directory.flip_last_bits();
    assert!(matches!(select(Work::blocking(100)), Err(ReadError::Load(_))));
}

#[test]
fn a_command_runs_in_the_background_and_writes_a_file_while_too_much_is_pending() {
    let (mut machine, ..) = filled();
    let (value, mut slow_count) = ("x".repeat(400), 0);
    for _ in 0..100 {
        let (index, command) = (Index(machine.store().applied() + 1), plain(set("a", &value)));
        if let Some(mut slow) =
            machine.apply_until_slow([(index, &command)].into_iter(), drop).unwrap()
        {
            slow.run();
            slow.finish(&mut machine).unwrap();
            slow_count += 1;
        }
        assert!(machine.store().value_files().unwrap().pending_bytes() < 4000);
    }
    assert!((10..50).contains(&slow_count), "{slow_count}");
}

#[test]
fn a_large_result_does_not_enter_the_cache() {
    let mut store = Store::new(StoreLimits::default());
    let files = Directory::new(1 << 20, 50_000).files();
    store = store.with_value_files(files.clone());
    for (index, key) in (1..).zip(["a", "b", "c", "d"]) {
        store.execute(index, &plain(set(key, &key.repeat(40_000)))).unwrap().unwrap();
    }
    files.flush().unwrap();
    let (view, read_twice) = (store.view(), |view: &View, keys: &[&str]| {
        let records = || keys.iter().map(|key| view.record(key.as_bytes()).unwrap().clone());
        (0..2).for_each(|_| drop(Unloaded::records(records().collect()).load().unwrap()));
        keys.iter().any(|key| !view.record(key.as_bytes()).unwrap().is_on_disk())
    });
    assert!(!read_twice(&view, &["a", "b"]) && read_twice(&view, &["a"]));
}

#[test]
fn an_import_through_a_scratch_file_has_the_same_state_in_bounded_memory() {
    let options = ValueOptions { file_bytes: 4000, cache_bytes: 0, ..ValueOptions::default() };
    let scratch = ValueFiles::scratch_with(tempfile::tempfile().unwrap(), options);
    let import = |files: Option<&Arc<ValueFiles>>, last_byte| {
        let mut state = ImportedState::default();
        state.raise_revision(Revision(201));
        let import = HistoryImport::new(state, Some(Revision(50)));
        let mut import = files.into_iter().cloned().fold(import, HistoryImport::with_value_files);
        for number in 0..200 {
            let (key, version) = (number % 20, number / 20 + 1);
            let (create_revision, mod_revision) = (Revision(key + 2), Revision(number + 2));
            let state = KeyState { create_revision, mod_revision, version };
            let value = &[&[number as u8; 999][..], &[last_byte]].concat();
            // These leases do not exist, so the end of the import rewrites their keys.
            let lease = LeaseId::new(key % 2);
            import.add(EntryRef { key: &[key as u8], value, state, lease }).unwrap();
            assert!(scratch.memory_bytes() < 20_000);
        }
        import.finish().unwrap().finish(0)
    };
    let (inline, stored) = (import(None, 0), import(Some(&scratch), 0));
    assert_eq!(stored.hash(), inline.hash());
    assert!(reads(&stored) > 100);
    assert_eq!(stored.checksum_digest(), inline.checksum_digest());
    assert_ne!(import(None, 1).checksum_digest(), inline.checksum_digest());
}
