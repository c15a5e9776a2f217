//! Every request of the binary protocol, in every version, as every caller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kvstore::store::auth::{Permission, PermissionKind};
use kvstore::store::command::{Body, Command, Decoded};
use kvstore::store::prefix_quota::{PrefixQuota, QuotaChange};
use kvstore::store::txn::{
    Branch, Comparison, Operand, Relation, Transaction, TxnOperation, TxnOutcome,
};
use kvstore::store::usage::UsageQuery;
use kvstore::store::watch::WatchFilter;
use kvstore::store::{
    Action, Condition, Content, FeatureLevel, Fence, Grant, HistoryPosition, Keys, LeaseId,
    Operation, Order, Revision, SetLease, Ttl,
};
use kvstore::wire::activity::ActivityRequest;
use kvstore::wire::admin::{Change, MemberChange, Transfer};
use kvstore::wire::auth::{AuthCall, AuthRequest, Secret};
use kvstore::wire::details::Details;
use kvstore::wire::diagnostics::DiagnosticRequest;
use kvstore::wire::feed::FeedRequest;
use kvstore::wire::lease::{LeaseRequest, LeaseSubject};
use kvstore::wire::query::{Features, PinnedRevision, Query, QuerySubject, ScanAt, Watch};
use kvstore::wire::quota::QuotaRequest;
use kvstore::wire::read_txn::ReadTxn;
use kvstore::wire::request::{Log, Scan, Selection, Status};
use kvstore::wire::snapshot::{ExportFormat, ExportRequest, SnapshotRequest};
use kvstore::wire::tls::Certificates;
use kvstore::wire::usage::UsageRequest;
use kvstore::wire::{
    Consistency, ErrorCode, Frame, Kind, Message, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN,
    Request, Response, Route,
};

use crate::permissions::binary::{Connection, TIMEOUT_MS, body_of, get, login, outcome, write};
use crate::permissions::etcd_matrix::{add_target, delete_target};
use crate::permissions::fixture::{Fixture, LEASE};
use crate::permissions::rules::Need::{Nothing, Read, ReadWrite, ReaderItself, Root, User, Write};
use crate::permissions::rules::Span::{Narrow, Wide};
use crate::permissions::rules::{Outcome, Rule, USERS, Who};

struct Case {
    label: String,
    frame: Frame,
    /// The first protocol version that has the request.
    since: u16,
    rule: Rule,
}

fn case<M: Message + std::fmt::Debug>(request: M, rule: impl Into<Rule>) -> Case {
    let frame = Frame { kind: M::KIND, request_id: 0, body: body_of(&request) };
    Case {
        label: format!("{request:?}").chars().take(200).collect(),
        frame,
        since: PROTOCOL_VERSION_MIN,
        rule: rule.into(),
    }
}

fn cases() -> Vec<Case> {
    [reads(), writes(), leases_and_cluster(), clients(), auth()].into_iter().flatten().collect()
}

fn all() -> Keys {
    Keys::Prefix("k/".into())
}

pub(crate) fn lease() -> LeaseId {
    LeaseId::new(LEASE).unwrap()
}

pub(crate) fn scan(selection: Selection, after: Option<Bytes>) -> Scan {
    let (consistency, route) = (Consistency::Linearizable, Route::Any);
    let (order, content, limit) = (Order::Ascending, Content::KeysAndValues, None);
    Scan { timeout_ms: TIMEOUT_MS, consistency, route, order, content, limit, selection, after }
}

pub(crate) fn query(subject: QuerySubject) -> Query {
    let (consistency, subject) = (Consistency::Linearizable, Box::new(subject));
    Query { timeout_ms: TIMEOUT_MS, consistency, route: Route::Any, subject }
}

pub(crate) fn watch(keys: Keys, from: Option<u64>) -> Watch {
    let filter = Box::new(WatchFilter { keys, puts: true, deletes: true, previous: false });
    let from = from.map(|revision| HistoryPosition::start_of(Revision(revision)));
    let consistency = Consistency::Linearizable;
    Watch { timeout_ms: TIMEOUT_MS, consistency, route: Route::Any, filter, from }
}

pub(crate) fn lease_request(subject: LeaseSubject) -> LeaseRequest {
    LeaseRequest { timeout_ms: TIMEOUT_MS, route: Route::Any, subject }
}

/// A transaction that reads these keys in the branch that does not run.
pub(crate) fn reading(keys: Keys) -> Transaction {
    let (order, content) = (Order::Ascending, Content::KeysAndValues);
    let otherwise = vec![TxnOperation::Get { keys, order, content, limit: None }];
    Transaction { otherwise, ..Transaction::default() }
}

fn reads() -> Vec<Case> {
    let (timeout_ms, consistency, route) = (TIMEOUT_MS, Consistency::Linearizable, Route::Any);
    let prefix = || scan(Selection::Prefix("k/".into()), None);
    let usage = |prefix: &'static str| {
        let query = UsageQuery { prefix: prefix.into(), delimiter: "/".into(), depth: 1, limit: 9 };
        UsageRequest { timeout_ms, consistency, query }
    };
    let (revision, txn) = (Revision(2), reading(all()));
    let at = PinnedRevision { revision, cluster: None };
    let outcome = TxnOutcome { revision, branch: Branch::Else, wrote: false };
    let results = |txn| query(QuerySubject::TxnResults { txn, outcome, from: Default::default() });
    let deleting = Transaction { otherwise: vec![TxnOperation::Delete(all())], ..txn.clone() };
    vec![
        case(get("k/a", consistency), Read(Narrow)),
        case(get("k/b", Consistency::Stale), Read(Wide)),
        case(prefix(), Read(Wide)),
        case(scan(Selection::Range { from: "k/a".into(), to: None }, None), Root),
        case(ScanAt { at, scan: prefix().into() }, Read(Wide)),
        case(query(QuerySubject::Key { key: "k/a".into(), revision }), Read(Narrow)),
        case(query(QuerySubject::Changes { keys: all(), from: None, through: None }), Read(Wide)),
        case(results(txn.clone()), Read(Wide)),
        case(results(deleting), Read(Wide)),
        case(watch(all(), None), Read(Wide)),
        case(watch(all(), Some(2)), Read(Wide)),
        case(ReadTxn { timeout_ms, consistency, route, txn: txn.into() }, Read(Wide)),
        case(usage("k/"), Read(Wide)),
        case(usage(""), Root),
    ]
}

fn writes() -> Vec<Case> {
    let (key, keys) = (b"k/a".as_slice(), Fixture::put_keys);
    let command = |operation| write(Command { session: None, operation }.to_bytes());
    let action = |action: Action| write(action.to_bytes(None));
    let txn = |txn| action(Action::Txn(txn));
    let set = |lease| {
        let then = vec![TxnOperation::Set { key: "k/a".into(), value: Bytes::new(), lease }];
        Transaction { then, ..Transaction::default() }
    };
    let (relation, operand) = (Relation::Greater, Operand::Version(0));
    let comparisons = vec![Comparison { keys: all(), relation, operand }];
    let fences = vec![Fence::new("k/b", Revision(2))];
    let delete = Transaction { then: vec![TxnOperation::Delete(all())], ..Transaction::default() };
    let (none, absent) = (Condition::None, Condition::Absent);
    let reserved = Nothing.failing("only the leader can propose");
    vec![
        case(command(Operation::Set { key, value: b"", condition: none }), Write(Narrow)),
        case(command(Operation::Set { key, value: b"", condition: absent }), ReadWrite(Narrow)),
        case(command(Operation::Delete { key, condition: none }), Write(Narrow).after(keys)),
        case(command(Operation::Delete { key, condition: absent }), ReadWrite(Narrow)),
        case(command(Operation::DeletePrefix { prefix: b"k/" }), Write(Wide).after(keys)),
        case(txn(reading(all())), Read(Wide)),
        case(txn(delete), Write(Wide).after(keys)),
        case(txn(set(SetLease::None)), Write(Narrow)),
        case(txn(set(SetLease::Existing(lease()))), Write(Wide).after(keys)),
        case(txn(Transaction { comparisons, ..set(SetLease::None) }), ReadWrite(Wide)),
        case(txn(Transaction { fences: fences.clone(), ..set(SetLease::None) }), ReadWrite(Wide)),
        case(action(Action::Compact(Revision(2))), Root),
        case(action(Action::Grant(None, Ttl::at_least(Duration::from_hours(1)).unwrap())), User),
        case(action(Action::Revoke(lease())), Write(Wide).after(keys)),
        Case { since: 8, ..case(action(Action::FencedCompact(Revision(2), fences.clone())), Root) },
        Case {
            since: 8,
            ..case(action(Action::FencedRevoke(lease(), fences)), ReadWrite(Wide).after(keys))
        },
        case(action(Action::RaiseLevel(FeatureLevel::ETCD)), reserved),
        case(action(Action::CompactThrough(Revision(2))), reserved),
        case(action(Action::MarkMinute(1)), reserved),
        case(action(Action::Expire(Grant { index: 1, id: lease() })), reserved),
    ]
}

fn leases_and_cluster() -> Vec<Case> {
    let (timeout_ms, consistency, route) = (TIMEOUT_MS, Consistency::Linearizable, Route::Any);
    // There is no such server, so a permitted request fails.
    let (id, unknown) = (|| "s9".to_owned(), Root.failing("s9"));
    let change = |change| case(Change { timeout_ms, change }, unknown);
    let snapshot = SnapshotRequest { timeout_ms, consistency, route };
    let export = |format| case(ExportRequest(snapshot, format), Root);
    let renewal = lease_request(LeaseSubject::KeepAlive(lease()));
    vec![
        case(renewal, Write(Wide).after(Fixture::put_keys)),
        case(lease_request(LeaseSubject::Show(lease(), Bytes::new())), Read(Wide)),
        case(lease_request(LeaseSubject::without_keys(lease())), User),
        case(lease_request(LeaseSubject::List(None)), Read(Wide)),
        case(Status { timeout_ms }, User),
        case(Features { timeout_ms }, User),
        case(Certificates { timeout_ms }, User),
        case(Details { timeout_ms }, User),
        case(Log { timeout_ms, from: 1, limit: 1 }, Root),
        case(snapshot, Root),
        export(ExportFormat::Etcd),
        export(ExportFormat::Replica),
        case(FeedRequest { timeout_ms, after: 1, durable: 1 }, Root),
        case(Transfer { timeout_ms, to: Some(id()) }, unknown),
        change(MemberChange::AddVoter { id: id(), address: None }),
        change(MemberChange::AddLearner { id: id(), address: None }),
        change(MemberChange::Promote { id: id() }),
        change(MemberChange::Remove { id: id() }),
        change(MemberChange::Replace { old: id(), new: id(), address: None }),
    ]
}

fn clients() -> Vec<Case> {
    let quota = |change| QuotaRequest { timeout_ms: TIMEOUT_MS, change };
    // The writer may write to this prefix, but it may not change its quota.
    let prefix = || Bytes::from("k/");
    let limits =
        PrefixQuota { prefix: prefix(), bytes_max: None, keys_max: Some(1000), only_warns: false };
    let set = QuotaChange::Set(limits);
    vec![
        case(ActivityRequest { timeout_ms: TIMEOUT_MS }, Root),
        case(DiagnosticRequest { timeout_ms: TIMEOUT_MS }, Root),
        case(quota(None), User),
        case(quota(Some(set)), Root),
        case(quota(Some(QuotaChange::Remove("none/".into()))), Root.failing("has no quota")),
    ]
}

fn auth() -> Vec<Case> {
    let call = |request, rule| case(AuthCall { timeout_ms: TIMEOUT_MS, request }, rule);
    let (name, present, absent) =
        (|| "target".to_owned(), Root.after(add_target), Root.after(delete_target));
    let permission = Permission::new(PermissionKind::Read, &all());
    vec![
        call(AuthRequest::Status, User.into()),
        call(AuthRequest::ListUsers, Root.into()),
        call(AuthRequest::ListRoles, Root.into()),
        call(AuthRequest::GetUser("reader".into()), ReaderItself.into()),
        call(AuthRequest::GetRole("reader".into()), ReaderItself.into()),
        call(AuthRequest::AddUser(name(), None), absent),
        call(AuthRequest::AddRole(name()), absent),
        call(AuthRequest::SetPassword(name(), Secret("new".into())), present),
        call(AuthRequest::GrantRole(name(), "root".into()), present),
        call(AuthRequest::RevokeRole(name(), name()), present),
        call(AuthRequest::GrantPermission(name(), permission), present),
        call(AuthRequest::RevokePermission(name(), "t".into(), Bytes::new()), present),
        call(AuthRequest::DeleteUser(name()), present),
        call(AuthRequest::DeleteRole(name()), present),
        call(AuthRequest::Enable, Root.into()),
        call(AuthRequest::Disable, Root.into()),
        // It replaces the caller of each connection, so it comes last.
        case(login("reader", "reader"), Nothing.after(Fixture::enable_auth)),
    ]
}

/// Asserts that each variant is among the values. A new variant must be listed to compile.
macro_rules! assert_covered {
    ($values:expr, $name:ident: $($variant:ident)*) => {
        $values.iter().for_each(|value| match value { $($name::$variant { .. } => {})* });
        $(assert!(
            $values.iter().any(|value| matches!(value, $name::$variant { .. })),
            concat!("no case has ", stringify!($name), "::", stringify!($variant)),
        );)*
    };
}

fn assert_variants_covered(cases: &[Case]) {
    let requests: Vec<_> = cases.iter().filter_map(|it| Request::decode(&it.frame).ok()).collect();
    let (mut queries, mut leases, mut changes) = (Vec::new(), Vec::new(), Vec::new());
    let (mut operations, mut actions) = (Vec::new(), Vec::new());
    for request in &requests {
        match request {
            Request::Query(query) => queries.push(&*query.subject),
            Request::Lease(lease) => leases.push(&lease.subject),
            Request::Change(change) => changes.push(&change.change),
            Request::Write(write) => match Decoded::from_bytes(&write.command).unwrap().body {
                Body::Operation(operation) => operations.push(operation),
                Body::Action(action) => actions.push(*action),
            },
            _ => {}
        }
    }
    assert_covered!(requests, Request:
        Get Write Scan Status Log Change Transfer Snapshot Query ScanAt Features Watch Lease);
    assert_covered!(queries, QuerySubject: Key Changes TxnResults);
    assert_covered!(leases, LeaseSubject: KeepAlive Show List);
    assert_covered!(changes, MemberChange: AddVoter AddLearner Promote Remove Replace);
    assert_covered!(operations, Operation: Set Delete DeletePrefix);
    assert_covered!(actions, Action:
        RaiseLevel Txn Compact CompactThrough MarkMinute Grant Revoke Expire FencedCompact
        FencedRevoke);
    // `AuthRequest` cannot be matched exhaustively, so its variants are found by their tags.
    let decode =
        |body: Bytes| Some(std::mem::discriminant(&AuthCall::decode_body(&body).ok()?.request));
    let auth = cases.iter().filter(|it| it.frame.kind == Kind::AUTH);
    let covered: Vec<_> = auth.filter_map(|it| decode(it.frame.body.clone())).collect();
    for (tag, zeros) in (0..128).flat_map(|tag| (0..16).map(move |zeros| (tag, zeros))) {
        let variant = decode([vec![0, tag], vec![0; zeros]].concat().into());
        assert!(variant.is_none_or(|it| covered.contains(&it)), "no case has AuthRequest {tag}");
    }
}

pub(crate) fn every_frame_kind_and_variant_has_a_case(fixture: &mut Fixture) {
    let cases = cases();
    assert_variants_covered(&cases);
    let mut known = BTreeSet::new();
    for version in PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION_MAX {
        let connect = || Connection::open(fixture, "s1", Some("root"), version);
        let mut connection = connect();
        for kind in (0..=u8::MAX).map(Kind) {
            match connection.exchange(fixture, kind, &[]).map(|it| Response::decode(&it)) {
                None => connection = connect(),
                Some(Ok(Response::Error(error))) if error.code == ErrorCode::UnknownKind => {}
                Some(_) => drop(known.insert(kind)),
            }
        }
    }
    assert_eq!(known, cases.iter().map(|case| case.frame.kind).collect());
}

pub(crate) fn each_protocol_version_allows_exactly_the_permitted_callers(fixture: &mut Fixture) {
    let mut mismatches = Vec::new();
    for version in PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION_MAX {
        let (leader, follower) = fixture.leader_and_follower();
        let mut callers = [[Who::Anonymous, Who::Stranger].as_slice(), &USERS].concat();
        // One version has its callers log in, and the other identifies them by certificates.
        let logs_in = version == PROTOCOL_VERSION_MIN;
        callers.extend(logs_in.then_some(Who::Invalid));
        let mut connections = BTreeMap::new();
        for Case { label, frame, since, rule } in cases() {
            let needs_leader =
                matches!(frame.kind, Kind::WRITE | Kind::LEASE | Kind::CHANGE | Kind::TRANSFER);
            let id = if needs_leader { leader } else { follower };
            let mut send = |who| {
                let connect = || match logs_in {
                    true => Connection::logged_in(fixture, id, who, version),
                    false => Connection::of(fixture, id, who),
                };
                let connection = connections.entry((id, who)).or_insert_with(connect);
                outcome(&connection.exchange(fixture, frame.kind, &frame.body).unwrap())
            };
            let found = match version >= since {
                true => rule.check(fixture, &callers, send),
                false => {
                    let served =
                        callers.iter().filter(|who| !matches!(send(**who), Outcome::Failed(_)));
                    served.map(|who| format!("{who:?} was served")).collect()
                }
            };
            mismatches.extend(found.iter().map(|it| format!("version {version} {label}: {it}")));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
