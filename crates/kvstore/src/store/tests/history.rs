//! The feature level, the history and transactions: the cases that random operations rarely reach.

use super::*;
use crate::inline::InlineView;
use crate::store::command::{CommandLimits, Invalid, validate};
use crate::store::txn::*;

impl Log {
    pub(super) fn with_history(limits: StoreLimits) -> Log {
        let mut log = Log::new(limits);
        log.act(None, &Action::RaiseLevel(FeatureLevel::HISTORY));
        log
    }

    pub(super) fn act(&mut self, session: Option<SessionTag>, action: &Action) -> Applied {
        self.next += 1;
        self.store.apply(self.next - 1, &action.to_bytes(session)).unwrap()
    }

    fn compact(&mut self, revision: u64) -> Applied {
        self.act(None, &Action::Compact(Revision(revision)))
    }

    fn value_at(&self, key: &str, revision: u64) -> Result<Option<Vec<u8>>, Rejection> {
        let view = self.store.view().at(Revision(revision))?;
        Ok(view.get(key.as_bytes()).map(|found| found.value.to_vec()))
    }

    /// Revision, version and minute of all changes.
    fn changes(&self) -> Vec<(u64, u64, Option<u32>)> {
        let page = self.store.view().changes(&Keys::prefix(""), None, PageBudget::default());
        let changes = page.unwrap().changes.into_iter();
        changes.map(|(it, minute)| (it.state.mod_revision.0, it.state.version, minute)).collect()
    }

    /// Another server, which has started from a snapshot of this one.
    pub(super) fn restored(&self) -> Log {
        let bytes = written(&self.store);
        assert!(bytes.len() as u64 <= self.store.records_bytes_max());
        let store = Store::from_snapshot(&mut &bytes[..]).unwrap();
        assert!(written(&store) == bytes, "equal states must give equal bytes");
        Log { store, next: self.next }
    }
}

fn written(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.write_snapshot(&mut bytes).unwrap();
    bytes
}

fn compacted<T>(revision: u64, oldest: u64) -> Result<T, Rejection> {
    Err(Rejection::Compacted { revision: Revision(revision), oldest: Revision(oldest) })
}

pub(super) fn tag(sequence: u64) -> Option<SessionTag> {
    Some(SessionTag { session: SessionId { start: 0, nonce: 7 }, sequence, lowest_unanswered: 0 })
}

pub(super) fn put(key: &'static str, value: &'static str) -> TxnOperation {
    TxnOperation::Set { key: key.into(), value: value.into(), lease: SetLease::None }
}

fn get_all() -> TxnOperation {
    let (order, content) = (Order::Ascending, Content::KeysAndValues);
    TxnOperation::Get { keys: Keys::prefix(""), order, content, limit: None }
}

pub(super) fn txn(then: &[TxnOperation]) -> Transaction {
    Transaction { then: then.to_vec(), ..Transaction::default() }
}

#[test]
fn the_first_write_of_a_new_cluster_gets_revision_2() {
    let mut log = Log::with_history(StoreLimits::default());
    log.act(None, &Action::RaiseLevel(FeatureLevel::HISTORY));
    assert_eq!(log.set("a", "1").revision, Revision(2));
    assert_eq!(log.value_at("a", 1), Ok(None));
}

#[test]
fn an_action_before_the_level_leaves_the_state_of_the_first_release() {
    let (mut log, mut idle) =
        (Log::new(StoreLimits::default()), Store::new(StoreLimits::default()));
    let applied = log.act(tag(0), &Action::Txn(txn(&[put("a", "1")])));
    assert_eq!(applied, Applied::Rejected(Rejection::LevelTooLow));
    idle.advance(1);
    assert_eq!(written(&log.store), written(&idle));
}

#[test]
fn history_begins_at_the_raised_level_whatever_a_server_has_replayed() {
    let mut replayed = Log::new(StoreLimits::default());
    replayed.set("a", "1");
    replayed.set("a", "2");
    for mut log in [replayed.restored(), replayed] {
        log.act(None, &Action::RaiseLevel(FeatureLevel::HISTORY));
        assert_eq!(log.set("a", "3").revision, Revision(3));
        assert_eq!(log.value_at("a", 1), compacted(1, 2));
        assert_eq!(log.restored().value_at("a", 2), Ok(Some("2".into())));
        assert_eq!(log.changes(), [(3, 3, None)]);
    }
}

#[test]
fn a_transaction_that_a_full_store_has_refused_never_happens() {
    let mut log = Log::with_history(StoreLimits { live_bytes_max: 6, ..StoreLimits::default() });
    log.set("a", "123");
    let action = Action::Txn(txn(&[put("b", "1"), put("c", "1")]));
    let refused = log.act(tag(0), &action);
    assert!(matches!(refused.reply().unwrap().outcome, Outcome::Refused(Refusal::Full { .. })));
    assert_eq!((log.value("b"), log.changes().len()), (None, 1), "no part of it is left");
    let replace = txn(&[put("d", "12345"), TxnOperation::Delete("a".into())]);
    assert!(matches!(log.act(None, &Action::Txn(replace)), Applied::Txn(_)), "its end counts");
    log.apply(None, delete("d"));
    let mut other = log.restored();
    assert_eq!((other.act(tag(0), &action), other.value("b")), (refused, None));
}

#[test]
fn a_retry_reads_what_the_first_attempt_read_until_that_is_compacted() {
    let mut log = Log::with_history(StoreLimits::default());
    log.set("a", "old");
    let txn = txn(&[get_all(), TxnOperation::Delete("a".into()), put("b", "new"), get_all()]);
    let attempt = |log: &mut Log| {
        let Applied::Txn(outcome) = log.act(tag(0), &Action::Txn(txn.clone())) else { panic!() };
        assert_eq!(outcome.revision, Revision(3));
        let (view, budget) = (log.store.view(), PageBudget { steps: 1, bytes: 1 });
        let mut all = view.txn_results(&txn, outcome, ResultsPosition::default(), budget)?;
        for page in 1.. {
            let Some(from) = all.next.take() else { break };
            assert!(page < 1000, "the results have no last page");
            all.append(view.txn_results(&txn.for_results(), outcome, from, budget)?);
        }
        let values = all.results.into_iter().filter_map(|result| match result {
            OperationResult::Keys { entries, count, .. } => {
                Some((entries.into_iter().flat_map(|it| it.value).collect::<Vec<u8>>(), count))
            }
            OperationResult::Set(..) => None,
        });
        Ok(values.collect::<Vec<_>>())
    };
    let expected = Ok(vec![("old".into(), 1), (Vec::new(), 1), ("new".into(), 1)]);
    assert_eq!(attempt(&mut log), expected);
    log.set("b", "later");
    // The deletes of the revision stay, and the values before it.
    log.compact(3);
    assert_eq!(log.restored().changes(), [(3, 0, None), (3, 1, None), (4, 2, None)]);
    assert_eq!(attempt(&mut log.restored()), expected);
    log.compact(4);
    assert_eq!(attempt(&mut log), compacted(3, 4));
}

#[test]
fn a_key_that_is_written_all_the_time_can_be_read_at_every_revision() {
    let mut log = Log::with_history(StoreLimits::default());
    let value = |revision: u64| (!revision.is_multiple_of(7)).then(|| revision.to_string());
    for revision in 2..2000 {
        let reply = match value(revision) {
            Some(value) => log.set("hot", &value),
            None => log.apply(None, delete("hot")),
        };
        assert_eq!(reply.revision.0, revision);
    }
    let view = log.store.view().at(Revision(5)).unwrap();
    log.compact(300);
    for log in [log.restored(), log] {
        for revision in 300..2000 {
            assert_eq!(log.value_at("hot", revision), Ok(value(revision).map(Vec::from)));
        }
    }
    assert_eq!(view.get(b"hot").unwrap().value, b"5", "a view outlives the compaction");
}

#[test]
fn memory_that_is_not_freed_yet_is_no_part_of_the_state() {
    let mut log = Log::with_history(StoreLimits::default());
    for number in 0..10_000 {
        log.set(&format!("{number:04}"), "1");
    }
    let revision = log.apply(None, delete_prefix("")).revision;
    log.act(None, &Action::CompactThrough(revision));
    let size = log.store.history_size().unwrap();
    assert!(size.unfreed > 0 && (size.changes, size.bytes) == (0, 0), "{size:?}");
    let [one, other] = [log.restored(), log].map(|mut log| {
        log.set("9998", "2");
        log.set("9999", "2");
        log.apply(None, delete("9999"));
        let before = written(&log.store);
        assert_eq!(log.compact(1), Applied::Compacted(revision));
        assert_eq!(log.store.history_size().unwrap().unfreed, 0);
        assert_eq!(log.value_at("9999", revision.0), Ok(None));
        assert_eq!(log.value_at("9999", revision.0 + 2), Ok(Some("2".into())));
        (before, written(&log.store))
    });
    assert_eq!(one, other);
}

#[test]
fn changes_keep_their_minutes_through_compaction_and_snapshot() {
    let mut log = Log::with_history(StoreLimits::default());
    for minute in [10, 11, 9] {
        log.act(None, &Action::MarkMinute(minute));
        log.set("a", "1");
        log.set("a", "1");
    }
    log.compact(5);
    assert_eq!(log.restored().changes(), [(5, 4, Some(11)), (6, 5, Some(9)), (7, 6, Some(9))]);
}

#[test]
fn a_backup_has_no_history_and_applies_no_transaction_twice() {
    let mut log = Log::with_history(StoreLimits::default());
    log.set("a", "secret");
    let action = Action::Txn(txn(&[put("a", "new")]));
    log.act(tag(0), &action);
    let mut log = Log { store: log.store.into_backup(FeatureLevel::SUPPORTED), ..log }.restored();
    assert_eq!((log.store.level(), log.value("a")), (FeatureLevel::HISTORY, Some(&b"new"[..])));
    assert!(!written(&log.store).windows(6).any(|it| it == b"secret"));
    log.act(tag(0), &action);
    assert_eq!(log.store.revision(), Revision(3));
}

#[test]
fn a_snapshot_with_any_byte_changed_is_refused() {
    let mut log = Log::with_history(StoreLimits::default());
    log.act(None, &Action::MarkMinute(9));
    for sequence in 0..3 {
        log.act(tag(sequence), &Action::Txn(txn(&[put("a", "1"), put("b", "2")])));
        log.apply(None, delete("a"));
    }
    log.compact(3);
    let whole = written(&log.store);
    for at in 0..whole.len() {
        for bit in sweep::size(0..8, at % 8..at % 8 + 1) {
            let mut bytes = whole.clone();
            bytes[at] ^= 1 << bit;
            assert!(Store::from_snapshot(&mut &bytes[..]).is_err(), "bit {bit} of byte {at}");
        }
    }
}

#[test]
fn a_server_proposes_no_invalid_action_of_a_client() {
    let check = |action: Action| validate(&action.to_bytes(None), &CommandLimits::default());
    let level = Action::RaiseLevel(FeatureLevel::HISTORY);
    for action in [level, Action::MarkMinute(1), Action::CompactThrough(Revision(1))] {
        assert_eq!(check(action), Err(Invalid::NotForClients));
    }
    let delete = TxnOperation::Delete;
    assert_eq!(check(Action::Txn(txn(&vec![delete("a".into()); TXN_LIST_MAX]))), Ok(()));
    for operations in [
        vec![delete("a".into()); TXN_LIST_MAX + 1],
        vec![put("a", "1"), put("a", "2")],
        vec![delete(Keys::prefix("a")), put("ab", "2")],
        vec![delete(Keys::range("b".."a"))],
        vec![put("", "1")],
    ] {
        assert!(check(Action::Txn(txn(&operations))).is_err(), "{operations:?}");
    }
}

#[test]
fn a_long_history_is_read_in_portions_and_freed_by_writes() {
    let mut log = Log::with_history(StoreLimits::default());
    let write =
        |log: &mut Log, count| (0..count).for_each(|at| _ = log.set(&format!("{}", at % 600), ""));
    write(&mut log, 18_000);
    let view = log.store.view().at(Revision(601)).unwrap();
    let passed = view.scan_records(&KeyRange::all(), Order::Ascending).map(|it| it.later_versions);
    assert_eq!(passed.sum::<u64>(), 18_000 - 600, "a server measures its portions by this");
    log.compact(18_001);
    let unfreed = log.store.history_size().unwrap().unfreed;
    assert!(unfreed > 1024);
    write(&mut log, unfreed);
    assert_eq!(log.store.history_size().unwrap().unfreed, 0);
}

#[test]
fn comparisons_of_too_many_keys_are_rejected() {
    let mut log = Log::with_history(StoreLimits::default());
    (0..COMPARED_KEYS_MAX / 100).for_each(|number| _ = log.set(&number.to_string(), ""));
    let (relation, operand) = (Relation::Equal, Operand::Version(1));
    let comparisons = vec![Comparison { keys: Keys::prefix(""), relation, operand }; 100];
    let action = Action::Txn(Transaction { comparisons, ..txn(&[put("one more", "")]) });
    assert!(matches!(log.act(None, &action), Applied::Txn(TxnOutcome { wrote: true, .. })));
    assert_eq!(log.act(None, &action), Applied::Rejected(Rejection::TooManyKeysCompared));
}

#[test]
fn after_a_restore_every_earlier_revision_is_compacted() {
    for mut log in [Log::new(StoreLimits::default()), Log::with_history(StoreLimits::default())] {
        let saved = log.set("a", "1").revision.0;
        log.store.skip_ahead(1000);
        let mut log = Log { next: log.next + 1000, ..log }.restored();
        log.act(None, &Action::RaiseLevel(FeatureLevel::HISTORY));
        log.set("a", "2");
        assert_eq!(log.value_at("a", saved), compacted(saved, saved + 1000));
        assert_eq!(log.value_at("a", saved + 1000), Ok(Some("1".into())));
    }
}
