//! What protocol version 4 and feature levels 1 to 3 add.

use super::{Golden, Message, encoded, every, units};
use crate::inline::InlineStore;
use crate::store::auth::AuthChange;
use crate::store::codec;
use crate::store::txn::*;
use crate::store::watch::{WatchFilter, WatchItem, WatchPage};
use crate::store::*;
use crate::wire::lease::*;
use crate::wire::query::*;
use crate::wire::read_txn::ReadTxn;
use crate::wire::request::{Consistency, Route};
use bytes::BytesMut;
use serde::Serialize;
use serde::de::DeserializeOwned;

const STATE: KeyState =
    KeyState { create_revision: Revision(3), mod_revision: Revision(300), version: 2 };
const OUTCOME: TxnOutcome =
    TxnOutcome { revision: Revision(300), branch: Branch::Then, wrote: true };
const POSITION: HistoryPosition = HistoryPosition { revision: Revision(7), offset: 1 };

pub(super) fn query() -> Query {
    let subject = Box::new(QuerySubject::Key { key: "ana".into(), revision: Revision(7) });
    Query { timeout_ms: 5000, consistency: Consistency::Stale, route: Route::Any, subject }
}

pub(super) fn watch() -> Watch {
    let filter =
        Box::new(WatchFilter { keys: key("a"), puts: true, deletes: false, previous: true });
    let Query { timeout_ms, consistency, route, .. } = query();
    Watch { timeout_ms, consistency, route, filter, from: Some(POSITION) }
}

const TTL: Ttl = Ttl(std::num::NonZeroU32::new(30).unwrap());

fn lease() -> LeaseId {
    LeaseId::new(0x1234).unwrap()
}

fn grant() -> Grant {
    Grant { index: 9, id: lease() }
}

pub(super) fn keep_alive() -> LeaseRequest {
    LeaseRequest { timeout_ms: 5000, route: Route::Any, subject: LeaseSubject::KeepAlive(lease()) }
}

fn key(key: &'static str) -> Keys {
    Keys::Key(key.into())
}

fn set(key: &'static str, value: &'static str) -> TxnOperation {
    TxnOperation::Set { key: key.into(), value: value.into(), lease: SetLease::None }
}

fn txn() -> Transaction {
    let (relation, operand) = (Relation::Equal, Operand::Version(0));
    Transaction {
        comparisons: vec![Comparison { keys: key("a"), relation, operand }],
        then: vec![set("a", "1"), set("b", "2")],
        otherwise: vec![TxnOperation::Delete(key("a"))],
        fences: Vec::new(),
    }
}

pub(super) fn version() -> KeyVersion {
    KeyVersion { state: STATE, key: "ana".into(), value: "4".into(), lease: Some(lease()) }
}

/// Adds parts of messages, each of which must be read as what it was written from.
fn add_all<T>(golden: &mut Golden, group: &str, examples: Vec<(&str, T)>)
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    for (name, example) in examples {
        let mut bytes = BytesMut::new();
        codec::append(&mut bytes, &example);
        assert_eq!(codec::exact("an example", &bytes), Ok(example));
        golden.add(format!("version-4/{group}/{name}"), &bytes);
    }
}

fn transactions(golden: &mut Golden) {
    let keys = every!(Keys {
        "key" Keys::Key(_) => key("a"),
        "prefix" Keys::Prefix(_) => Keys::Prefix("a".into()),
        "range" Keys::Range(..) => Keys::Range("a".into(), Some("b".into())),
    });
    add_all(golden, "keys", keys);
    let relations = units!(Relation { "eq" Equal, "ne" NotEqual, "lt" Less, "gt" Greater, });
    add_all(golden, "relation", relations);
    add_all(golden, "branch", units!(Branch { "then" Then, "else" Else, }));
    let operands = every!(Operand {
        "value" Operand::Value(_) => Operand::Value("4".into()),
        "version" Operand::Version(_) => Operand::Version(300),
        "create" Operand::CreateRevision(_) => Operand::CreateRevision(Revision(300)),
        "mod" Operand::ModRevision(_) => Operand::ModRevision(Revision(300)),
        "lease" Operand::Lease(_) => Operand::Lease(300),
    });
    add_all(golden, "operand", operands);
    let (order, content) = (Order::Descending, Content::CountOnly);
    let operations = every!(TxnOperation {
        "get" TxnOperation::Get { .. } =>
            TxnOperation::Get { keys: key("a"), order, content, limit: Some(9) },
        "set" TxnOperation::Set { .. } => set("a", "1"),
        "delete" TxnOperation::Delete(_) => TxnOperation::Delete(key("a")),
    });
    add_all(golden, "operation", operations);
    let results = every!(OperationResult {
        "set" OperationResult::Set(..) => OperationResult::Set(STATE, Some(lease())),
        "keys" OperationResult::Keys { .. } =>
            OperationResult::Keys { entries: vec![version()], count: 5, has_more: true },
    });
    add_all(golden, "result", results);
}

fn commands(golden: &mut Golden) {
    let fences = || vec![Fence::new("a", Revision(7))];
    let actions = every!(Action {
        "raise-level" Action::RaiseLevel(_) => Action::RaiseLevel(FeatureLevel::HISTORY),
        "txn" Action::Txn(_) => Action::Txn(txn()),
        "compact" Action::Compact(_) => Action::Compact(Revision(300)),
        "compact-through" Action::CompactThrough(_) => Action::CompactThrough(Revision(300)),
        "mark-minute" Action::MarkMinute(_) => Action::MarkMinute(30_000_000),
        "grant" Action::Grant(..) => Action::Grant(Some(lease()), TTL),
        "revoke" Action::Revoke(_) => Action::Revoke(lease()),
        "expire" Action::Expire(_) => Action::Expire(grant()),
        "fenced-compact" Action::FencedCompact(..) =>
            Action::FencedCompact(Revision(300), fences()),
        "fenced-revoke" Action::FencedRevoke(..) => Action::FencedRevoke(lease(), fences()),
    });
    for (name, action) in actions {
        let version = if action.level() == FeatureLevel::FENCES { 8 } else { 4 };
        golden.add(format!("version-{version}/command/{name}"), &action.to_bytes(None));
    }
    let revision = Revision(7);
    let rejections = every!(Rejection {
        "compacted" Rejection::Compacted { .. } =>
            Rejection::Compacted { revision, oldest: Revision(9) },
        "future" Rejection::Future { .. } => Rejection::Future { revision, current: Revision(5) },
        "too-many-keys" Rejection::TooManyKeysCompared => Rejection::TooManyKeysCompared,
        "level" Rejection::LevelTooLow => Rejection::LevelTooLow,
        "fence" Rejection::FenceFailed(_) => Rejection::FenceFailed(1),
        "no-such-lease" Rejection::NoSuchLease(_) => Rejection::NoSuchLease(lease()),
        "no-lease-to-keep" Rejection::NoLeaseToKeep => Rejection::NoLeaseToKeep,
        "lease-exists" Rejection::LeaseExists(_) => Rejection::LeaseExists(lease()),
        "too-many-leases" Rejection::TooManyLeases => Rejection::TooManyLeases,
    });
    add_all(golden, "rejection", rejections);
    let reply = Reply { revision, outcome: Outcome::Set(STATE) };
    let applied = every!(Applied {
        "reply" Applied::Reply(_) => Applied::Reply(reply),
        "txn" Applied::Txn(_) => Applied::Txn(OUTCOME),
        "compacted" Applied::Compacted(_) => Applied::Compacted(revision),
        "recorded" Applied::Recorded => Applied::Recorded,
        "granted" Applied::Granted(_) => Applied::Granted(lease()),
        "revoked" Applied::Revoked { .. } => Applied::Revoked { revision, keys: 2 },
        "rejected" Applied::Rejected(_) => Applied::Rejected(Rejection::LevelTooLow),
    });
    add_all(golden, "applied", applied);
}

fn queries(golden: &mut Golden) {
    let from = ResultsPosition { operation: 2, after: Some("a".into()), count: 5 };
    let page = ResultsPage {
        results: vec![OperationResult::Set(STATE, Some(lease()))],
        next: Some(from.clone()),
    };
    let (oldest, through) = (Revision(2), Revision(300));
    let subjects = every!(QuerySubject {
        "key" QuerySubject::Key { .. } => *query().subject,
        "changes" QuerySubject::Changes { .. } =>
            QuerySubject::Changes { keys: key("a"), from: Some(POSITION), through: Some(through) },
        "txn-results" QuerySubject::TxnResults { .. } =>
            QuerySubject::TxnResults { txn: txn(), outcome: OUTCOME, from },
    });
    add_all(golden, "query", subjects);
    let changes = vec![(version(), Some(30_000_000))];
    let report = FeatureReport {
        supported: FeatureLevel(2),
        level: FeatureLevel(1),
        compacted: Some(Revision(7)),
        history_changes: 3,
        history_bytes: 400,
    };
    let items = every!(WatchItem {
        "previous" WatchItem::Previous(_) => WatchItem::Previous(version()),
        "change" WatchItem::Change(..) => WatchItem::Change(version(), Some(9)),
    });
    let items = items.into_iter().map(|(_, item)| item).collect();
    let leases = vec![LeaseStatus { grant: grant(), ttl: TTL, remaining_ms: 900 }];
    let answers = every!(StoreAnswer {
        "rejected" StoreAnswer::Rejected(_) => StoreAnswer::Rejected(Rejection::LevelTooLow),
        "txn" StoreAnswer::Txn(..) => StoreAnswer::Txn(OUTCOME, Ok(page.clone())),
        "txn-results" StoreAnswer::TxnResults(_) => StoreAnswer::TxnResults(page),
        "compacted" StoreAnswer::Compacted(_) => StoreAnswer::Compacted(through),
        "changes" StoreAnswer::Changes(_) =>
            StoreAnswer::Changes(HistoryPage { oldest, through, changes, next: Some(POSITION) }),
        "events" StoreAnswer::Events(_) => StoreAnswer::Events(WatchPage { next: POSITION, items }),
        "features" StoreAnswer::Features(_) => StoreAnswer::Features(report),
        "leased-key" StoreAnswer::LeasedKey(..) => StoreAnswer::LeasedKey(through, version()),
        "granted" StoreAnswer::Granted(_) => StoreAnswer::Granted(lease()),
        "revoked" StoreAnswer::Revoked(..) => StoreAnswer::Revoked(through, 2),
        "leases" StoreAnswer::Leases(_) =>
            StoreAnswer::Leases(LeasePage { leases, keys: vec!["a".into()], has_more: true }),
    });
    add_all(golden, "answer", answers);
}

fn leases(golden: &mut Golden) {
    let choices = every!(SetLease {
        "none" SetLease::None => SetLease::None,
        "existing" SetLease::Existing(_) => SetLease::Existing(lease()),
        "keep" SetLease::Keep => SetLease::Keep,
        "new" SetLease::New(_) => SetLease::New(TTL),
    });
    add_all(golden, "set-lease", choices);
    let subjects = every!(LeaseSubject {
        "keep-alive" LeaseSubject::KeepAlive(_) => keep_alive().subject,
        "show" LeaseSubject::Show(..) => LeaseSubject::Show(lease(), "a".into()),
        "list" LeaseSubject::List(_) => LeaseSubject::List(Some(grant())),
    });
    add_all(golden, "lease", subjects);
    let fenced = Transaction { fences: vec![Fence::new("a", Revision(7))], ..txn() };
    add_all(golden, "txn", vec![("fenced", fenced)]);
    let Query { timeout_ms, consistency, route, .. } = query();
    let txn = Box::new(Transaction { comparisons: txn().comparisons, ..Transaction::default() });
    let read = ReadTxn { timeout_ms, consistency, route, txn };
    golden.add_frame("request/read-txn", &encoded(1, &read), &read, |frame| {
        ReadTxn::decode_body(&frame.body)
    });
}

/// A snapshot with every kind of record that this level has.
fn state(golden: &mut Golden, level: FeatureLevel) {
    let mut store = Store::new(StoreLimits::default());
    let mut actions = vec![Action::RaiseLevel(level), Action::MarkMinute(9)];
    actions.extend(std::iter::repeat_n(Action::Txn(txn()), 4));
    actions.push(Action::Compact(Revision(3)));
    if level >= FeatureLevel::LEASES {
        let then = vec![TxnOperation::Set {
            key: "c".into(),
            value: "3".into(),
            lease: SetLease::New(TTL),
        }];
        let set = Action::Txn(Transaction { then, ..Transaction::default() });
        actions.extend([Action::Grant(None, TTL), set.clone(), set]);
    }
    for (action, index) in actions.iter().zip(1..) {
        let session = SessionId { start: 1, nonce: 2 };
        let tag = SessionTag { session, sequence: index, lowest_unanswered: 3 };
        store.apply(index, &action.to_bytes((index >= 3).then_some(tag))).unwrap();
    }
    if level >= FeatureLevel::ETCD {
        let remaining_ms = store.leases().granted_after(None).map(|it| (it.grant, 900)).collect();
        let checkpoint = LeaseCheckpoint { clock_ms: 500, resets: vec![grant()], remaining_ms };
        let commands = every!(Extension {
            "checkpoint-leases" Extension::CheckpointLeases(_) =>
                Extension::CheckpointLeases(checkpoint),
            "nested-txn" Extension::Txn(_) => Extension::Txn(super::nested::txn()),
            "compact" Extension::Compact(_) => Extension::Compact(Revision(3)),
            "set-client-urls" Extension::SetClientUrls(..) => super::forwarding::set_client_urls(),
            "auth" Extension::Auth(_) => Extension::Auth(AuthChange::Enable),
            "set-attributes" Extension::SetAttributes(..) => super::forwarding::set_attributes(),
            "upload-part" Extension::UploadPart(_) => super::nested::uploaded().0.remove(0),
            "large-txn" Extension::LargeTxn(_) => super::nested::uploaded().1,
            "raise-alarm" Extension::RaiseAlarm(_) => Extension::RaiseAlarm(ALARM),
            "clear-alarm" Extension::ClearAlarm(_) => Extension::ClearAlarm(ALARM),
            "quota" Extension::Quota(_) => Extension::Quota(super::clients::set_quota()),
            "skip-to" Extension::SkipTo(_) => Extension::SkipTo(Revision(300)),
        });
        for (name, command) in commands {
            // The name contains the level, so the level of a released command cannot change.
            golden
                .add(format!("level-{}/command/{name}", command.level()), &command.to_bytes(None));
            if matches!(command, Extension::CheckpointLeases(_)) {
                store.apply(store.applied() + 1, &command.to_bytes(None)).unwrap();
            }
        }
    }
    let mut state = Vec::new();
    store.write_snapshot(&mut state).unwrap();
    assert_eq!(Store::from_snapshot(&mut &state[..]).unwrap().hash(), store.hash());
    golden.add(format!("level-{level}/snapshot"), &state);
}

const ALARM: Alarm = Alarm { kind: AlarmKind::Corrupt, member: 300 };

fn state_with_alarms(golden: &mut Golden) {
    let (mut store, mut state) = (Store::new(StoreLimits::default()), Vec::new());
    store.apply(1, &Action::RaiseLevel(FeatureLevel::LARGE).to_bytes(None)).unwrap();
    for (index, kind) in [(2, AlarmKind::Corrupt), (3, AlarmKind::NoSpace)] {
        store.apply(index, &Extension::RaiseAlarm(Alarm { kind, ..ALARM }).to_bytes(None)).unwrap();
    }
    store.write_snapshot(&mut state).unwrap();
    let restored = Store::from_snapshot(&mut &state[..]).unwrap();
    assert_eq!(restored.alarms(), store.alarms());
    golden.add("level-4/snapshot-with-alarms", &state);
}

pub(super) fn add(golden: &mut Golden) {
    transactions(golden);
    commands(golden);
    queries(golden);
    leases(golden);
    state(golden, FeatureLevel::HISTORY);
    state(golden, FeatureLevel::LEASES);
    state(golden, FeatureLevel::ETCD);
    super::nested::add_snapshot(golden);
    super::nested::add_snapshot_with_upload(golden);
    state_with_alarms(golden);
}

#[test]
fn a_snapshot_preserves_every_supported_feature_level() {
    for level in (1..=FeatureLevel::SUPPORTED.0).map(FeatureLevel) {
        let (mut store, mut state) = (Store::new(StoreLimits::default()), Vec::new());
        store.apply(1, &Action::RaiseLevel(level).to_bytes(None)).unwrap();
        store.write_snapshot(&mut state).unwrap();
        assert_eq!(Store::from_snapshot(&mut &state[..]).unwrap().level(), level);
    }
}
