//! Transactions that take several log entries, and the other limits that feature level 4 lifts.

use super::super::nested::{Block, Condition, NestedTxn, SignedOperand, Step, StepResult};
use super::super::txn::{COMPARED_KEYS_MAX, Relation, TXN_LIST_MAX};
use super::super::upload::{PART_BYTES, TxnPayload, UPLOADS_MAX, UploadId};
use super::super::watch::{WatchFilter, WatchItem};
use super::{Log, *};
use crate::inline::{InlineStore, InlineView, InlineWatch};
use crate::store::SetLease;

fn at_level_4() -> Log {
    let mut log = Log::at_level_3();
    log.run(&Action::RaiseLevel(FeatureLevel::LARGE).to_bytes(None));
    log
}

fn puts(count: usize) -> NestedTxn {
    let (value, lease) = (Some(Bytes::from("v")), SetLease::None);
    let put = |key: usize| Step::Put { key: key.to_string().into(), value: value.clone(), lease };
    NestedTxn::new(Block { then: (0..count).map(put).collect(), ..Block::default() })
}

fn split(txn: NestedTxn, id: u128, part_bytes: usize) -> (Vec<Extension>, Extension) {
    TxnPayload { txn, reads: Vec::new() }.split(UploadId(id.to_be_bytes()), part_bytes)
}

impl Log {
    fn upload<'a>(&mut self, parts: impl IntoIterator<Item = &'a Extension>) {
        for part in parts {
            assert_eq!(self.run(&part.to_bytes(None)), Applied::Recorded);
        }
    }

    fn finishes(&mut self, last: &Extension) -> bool {
        matches!(self.run(&last.to_bytes(None)), Applied::Txn(_))
    }

    fn reload(&mut self) {
        let mut state = Vec::new();
        self.store.write_snapshot(&mut state).unwrap();
        assert!(state.len() as u64 <= self.store.records_bytes_max());
        self.store = Store::from_snapshot(&mut &state[..]).unwrap();
    }
}

#[test]
fn interleaved_uploads_survive_snapshots_and_take_one_revision_each() {
    let (mut log, uploads) = (at_level_4(), [split(puts(300), 1, 500), split(puts(200), 2, 500)]);
    for position in 0..uploads[0].0.len() {
        log.upload(uploads.iter().filter_map(|(parts, _)| parts.get(position)));
        log.reload();
    }
    assert_eq!((log.store.size().keys, log.store.revision()), (0, Revision(1)));
    assert!(log.finishes(&uploads[1].1) && log.finishes(&uploads[0].1));
    assert_eq!((log.store.size().keys, log.store.revision()), (300, Revision(3)));
    assert_eq!(log.store.uploads.records().count(), 0);
}

#[test]
fn a_missing_repeated_or_misplaced_part_prevents_the_transaction() {
    // The parts of this value are equal, so only their offsets tell them apart.
    let mut txn = puts(1);
    txn.root.then[0] =
        Step::Put { key: "k".into(), value: Some(vec![0; 350].into()), lease: SetLease::None };
    let (parts, last) = split(txn, 1, 100);
    for order in [&[1, 2][..], &[0, 2], &[0, 1], &[0, 1, 1], &[0, 2, 1], &[]] {
        let mut log = at_level_4();
        log.upload(order.iter().map(|position| &parts[*position]));
        assert!(!log.finishes(&last), "{order:?}");
        assert_eq!((log.store.size().keys, log.store.uploads.records().count()), (0, 0));
    }
}

#[test]
fn a_retry_gets_the_first_result_although_the_parts_are_gone() {
    let (mut log, (parts, last)) = (at_level_4(), split(puts(200), 1, 500));
    let session = SessionId { start: 1, nonce: 1 };
    let last = last.to_bytes(Some(SessionTag { session, sequence: 1, lowest_unanswered: 1 }));
    log.upload(&parts);
    let first = log.run(&last);
    assert!(matches!(first, Applied::Txn(_)));
    assert_eq!((log.run(&last), log.store.revision()), (first, Revision(2)));
}

#[test]
fn an_upload_is_dropped_after_two_idle_minutes_also_across_a_snapshot() {
    let (parts, last) = split(puts(200), 1, 500);
    for (minutes, is_kept) in [([7, 8], true), ([7, 9], false), ([7, 5], false)] {
        let mut log = at_level_4();
        log.upload(&parts[..1]);
        log.run(&Action::MarkMinute(1).to_bytes(None));
        log.upload(&parts[1..]);
        for minute in minutes {
            log.run(&Action::MarkMinute(minute).to_bytes(None));
            log.reload();
        }
        assert_eq!(log.finishes(&last), is_kept, "{minutes:?}");
    }
}

#[test]
fn too_many_uploads_displace_the_oldest() {
    let mut log = at_level_4();
    let uploads: Vec<_> = (0..=UPLOADS_MAX).map(|id| split(puts(2), id as u128, 10)).collect();
    uploads.iter().for_each(|(parts, _)| log.upload(parts));
    assert!(!log.finishes(&uploads[0].1) && log.finishes(&uploads[1].1));
}

#[test]
fn a_backup_has_no_uploads() {
    let mut log = at_level_4();
    log.upload(&split(puts(200), 1, 500).0);
    assert_eq!(log.store.into_backup(FeatureLevel::LARGE).uploads.records().count(), 0);
}

#[test]
fn level_3_has_neither_uploads_nor_long_lists() {
    let (mut log, (parts, last)) = (Log::at_level_3(), split(puts(2), 1, 10));
    for command in [&parts[0], &last, &split(puts(2), 2, PART_BYTES).1] {
        assert_eq!(log.run(&command.to_bytes(None)), Applied::Rejected(Rejection::LevelTooLow));
    }
    assert!(log.store.apply(log.next, &puts(TXN_LIST_MAX + 1).to_command()).is_err());
}

#[test]
fn an_invalid_transaction_is_not_executed() {
    let mut twice = puts(2);
    twice.root.then.push(twice.root.then[0].clone());
    let mut cyclic = puts(2);
    cyclic.root.then.push(Step::Txn(0));
    for txn in [twice, cyclic] {
        assert!(!at_level_4().finishes(&split(txn, 1, PART_BYTES).1));
    }
}

#[test]
fn level_4_lets_a_condition_cover_more_keys() {
    let (keys, target) = (Keys::Prefix(Bytes::new()), SignedOperand::ModRevision(i64::MAX));
    let mut txn = puts(1);
    txn.root.conditions.push(Condition { keys, relation: Relation::Less, operand: target });
    let mut log = Log::at_level_3();
    (0..=COMPARED_KEYS_MAX).for_each(|key| _ = log.set(&key.to_string(), ""));
    assert_eq!(log.run(&txn.to_command()), Applied::Rejected(Rejection::TooManyKeysCompared));
    log.run(&Action::RaiseLevel(FeatureLevel::LARGE).to_bytes(None));
    assert!(matches!(log.run(&txn.to_command()), Applied::Txn(outcome) if outcome.wrote));
}

#[test]
fn the_bound_on_values_covers_an_upload_before_it_is_executed() {
    let mut txn = puts(1);
    let (value, lease) = (Some(vec![0; 3 << 20].into()), SetLease::None);
    txn.root.then[0] = Step::Put { key: "k".into(), value, lease };
    let (mut log, (parts, last)) = (at_level_4(), split(txn, 1, PART_BYTES));
    log.upload(&parts);
    assert!(log.store.value_bytes_max() >= 3 << 20);
    log.reload();
    assert!(log.store.value_bytes_max() >= 3 << 20 && log.finishes(&last));
    log.reload();
    assert_eq!(log.store.value_bytes_max(), 3 << 20);
}

#[test]
fn a_put_that_keeps_its_lease_does_not_conflict_with_the_other_branch() {
    let put = |lease| Step::Put { key: "1".into(), value: Some("v".into()), lease };
    let delete = Step::Delete(Keys::Range("0".into(), None));
    let mut txn = NestedTxn::default();
    txn.root.then = vec![put(SetLease::None), delete.clone()];
    txn.root.otherwise = vec![put(SetLease::Keep)];
    assert!(txn.check_structure().is_ok());
    txn.root.otherwise.insert(0, delete);
    assert!(txn.check_structure().is_err());
}

#[test]
fn a_put_can_keep_its_value_before_a_delete_but_not_after_it() {
    let mut log = at_level_4();
    log.set("k", "kept");
    let all = Keys::Range("0".into(), None);
    let put = Step::Put { key: "k".into(), value: None, lease: SetLease::None };
    let mut txn = NestedTxn::default();
    txn.root.then = vec![Step::Delete(all.clone()), put];
    assert!(!log.finishes(&split(txn.clone(), 1, PART_BYTES).1));
    txn.root.then.reverse();
    assert!(log.finishes(&split(txn, 2, PART_BYTES).1));
    log.reload();
    let (view, from) = (log.store.view(), HistoryPosition::start_of(Revision(3)));
    let changes = view.changes(&all, Some(from), PageBudget::default()).unwrap().changes;
    let changes = changes.iter().map(|(it, _)| (it.state.version, it.value.to_vec()));
    assert_eq!(Vec::from_iter(changes), [(2, b"kept".to_vec()), (0, Vec::new())]);
    assert_eq!(log.value("k"), None);
}

#[test]
fn only_the_conflicts_that_etcd_overlooks_are_valid() {
    let put = |lease| Step::Put { key: "1".into(), value: Some("v".into()), lease };
    let (all, one) = (Keys::Range("0".into(), None), Keys::Key("1".into()));
    let is_valid = |steps: [Step; 2], is_nested: bool| {
        let mut txn = NestedTxn::default();
        let nest = |step| match is_nested {
            true => txn.nest(Block { then: vec![step], ..Block::default() }),
            false => step,
        };
        txn.root.then = steps.map(nest).into();
        txn.check_structure().is_ok()
    };
    for is_nested in [false, true] {
        assert!(is_valid([Step::Delete(all.clone()), put(SetLease::None)], is_nested));
        assert!(!is_valid([Step::Delete(all.clone()), put(SetLease::Keep)], is_nested));
        assert!(!is_valid([Step::Delete(one.clone()), put(SetLease::None)], is_nested));
        assert!(!is_valid([put(SetLease::None), put(SetLease::None)], is_nested));
        for lease in [SetLease::None, SetLease::Keep] {
            assert!(is_valid([put(lease), Step::Delete(all.clone())], is_nested));
            assert_eq!(is_valid([put(lease), Step::Delete(one.clone())], is_nested), is_nested);
        }
    }
}

#[test]
fn a_revision_can_delete_a_key_put_it_and_delete_it_again() {
    let mut log = at_level_4();
    assert!(log.finishes(&split(puts(3), 1, PART_BYTES).1));
    let (mut txn, all) = (puts(2), Keys::Range("0".into(), None));
    txn.root.then.insert(0, Step::Delete(all.clone()));
    txn.root.then.push(Step::Delete(Keys::Range("1".into(), None)));
    assert!(txn.may_change_a_key_twice());
    let Applied::Txn(outcome) = log.run(&split(txn.clone(), 2, PART_BYTES).1.to_bytes(None)) else {
        panic!("the transaction was not executed");
    };
    log.reload();
    let view = log.store.view();
    let results = view.nested_results(&txn, outcome, &mut Work::unlimited()).unwrap().steps;
    let changed = results.iter().map(|result| match result {
        StepResult::Keys { changed, .. } => *changed,
        StepResult::Txn(_) => unreachable!(),
    });
    assert_eq!(Vec::from_iter(changed), [3, 1, 1, 1]);
    let from = HistoryPosition::start_of(outcome.revision);
    let changes = view.changes(&all, Some(from), PageBudget::default()).unwrap().changes;
    let changes = changes.iter().map(|(it, _)| (it.key[0] - b'0', it.state.version));
    assert_eq!(Vec::from_iter(changes), [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (1, 0)]);
    let filter = WatchFilter { keys: all.clone(), puts: true, deletes: true, previous: true };
    let reader = view.watch_reader(outcome.revision);
    let items = reader.page(&filter, from, PageBudget::default()).unwrap().items;
    let previous = items.iter().filter_map(|item| match item {
        WatchItem::Previous(it) => Some((it.key[0] - b'0', it.state.mod_revision.0)),
        WatchItem::Change(..) => None,
    });
    assert_eq!(Vec::from_iter(previous), [(0, 2), (1, 2), (2, 2), (1, 2)]);
    assert_eq!(view.count(&all.to_range()), 1);
    assert_eq!(view.at(Revision(2)).unwrap().count(&all.to_range()), 3);
}
