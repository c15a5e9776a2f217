//! The entries that a replay refuses. The interop suite `takeover` compares the results of all
//! others with a real etcd.

use kvstore::store::{HistoryImport, ImportedState};

use super::*;
use crate::etcd::DeepTxn;
use crate::pb::authpb;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;

const OLD: Rules = Rules { is_current: false, ttl_min: Ttl(NonZeroU32::MIN), alarm: None };
const CURRENT: Rules = Rules { is_current: true, ..OLD };

fn replay(
    to: &mut Conversion,
    user: (&str, u64),
    body: Body,
    rules: Rules,
) -> Result<(), ReplayError> {
    let header = Some(Header { username: user.0.to_owned(), auth_revision: user.1 });
    match Logged::decode(&RaftRequest { header, body: Some(body) }.encode_to_vec().into())? {
        Logged::Request(request) => request.apply(to, rules),
        other => panic!("{other:?}"),
    }
}

/// A store in which `ana` may write `a`, and its auth revision.
fn with_auth() -> (Conversion, u64) {
    let mut store = HistoryImport::new(ImportedState::default(), None).finish().unwrap();
    let permission = authpb::Permission { perm_type: 1, key: "a".into(), range_end: Bytes::new() };
    let permission = crate::etcd::auth::parse(permission).unwrap();
    for change in [
        AuthChange::AddUser("root".into(), None),
        AuthChange::GrantRole("root".into(), "root".into()),
        AuthChange::AddUser("ana".into(), None),
        AuthChange::AddRole("writer".into()),
        AuthChange::GrantPermission("writer".into(), permission),
        AuthChange::GrantRole("ana".into(), "writer".into()),
        AuthChange::Enable,
    ] {
        store.change_auth(&change).unwrap();
    }
    let revision = store.store().auth().revision();
    (store, revision)
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

fn txn(operation: Op) -> TxnRequest {
    TxnRequest { success: vec![RequestOp { request: Some(operation) }], ..Default::default() }
}

#[test]
fn a_write_needs_its_permission_and_the_current_auth_revision() {
    let (mut store, current) = with_auth();
    for (user, key, revision) in [
        (("ana", current), "b", 1),
        (("ana", current - 1), "a", 1),
        (("root", current - 1), "a", 1),
        (("", 0), "a", 1),
        (("ana", current), "a", 2),
        (("root", current), "b", 3),
    ] {
        replay(&mut store, user, Body::Put(put(key)), OLD).unwrap();
        assert_eq!(store.store().revision(), Revision(revision), "{user:?} {key}");
    }
}

#[test]
fn a_request_that_only_some_releases_permit_is_not_guessed() {
    let (mut store, current) = with_auth();
    let nested = || Body::Txn(DeepTxn(txn(Op::RequestTxn(txn(Op::RequestPut(put("b")))))));
    assert_eq!(replay(&mut store, ("ana", current), nested(), OLD), Err(ReplayError::Ambiguous));
    assert_eq!(replay(&mut store, ("ana", current), nested(), CURRENT), Ok(()));
    assert_eq!(store.store().revision(), Revision(1));
}

#[test]
fn a_deeply_nested_transaction_is_replayed() {
    let (mut store, current) = with_auth();
    let deep = (1..128).fold(txn(Op::RequestPut(put("b"))), |inner, _| txn(Op::RequestTxn(inner)));
    assert_eq!(replay(&mut store, ("root", current), Body::Txn(DeepTxn(deep)), CURRENT), Ok(()));
    assert_eq!(store.store().revision(), Revision(2));
}

fn v2_request(method: &'static str, path: &'static str) -> V2Request {
    V2Request { method: method.into(), path: path.into(), value: "{}".into(), ..Default::default() }
}

#[test]
fn writes_of_v2_keys_are_recognized_in_both_encodings() {
    for (method, path, is_key_write) in [
        ("PUT", "/1/key", true),
        ("POST", "/1", true),
        ("QGET", "/1/key", false),
        ("PUT", "/0/version", false),
    ] {
        let nested = RaftRequest { header: None, body: Some(Body::V2(v2_request(method, path))) };
        for data in [v2_request(method, path).encode_to_vec(), nested.encode_to_vec()] {
            assert_eq!(V2Request::key_write(&data.into()).is_some(), is_key_write, "{path}");
        }
    }
}

#[test]
fn unknown_requests_are_errors() {
    let v2 = |method, path| v2_request(method, path).encode_to_vec();
    let alarm = pb::AlarmRequest { action: AlarmAction::Activate.into(), member_id: 1, alarm: 1 };
    let alarm = RaftRequest { header: None, body: Some(Body::Alarm(alarm)) }.encode_to_vec();
    for (data, error) in [
        (vec![0x62, 0], Some(ReplayError::Unknown)),
        (vec![0xff], Some(ReplayError::Unknown)),
        (alarm, None),
        (v2("PUT", "/1/key"), None),
        (v2("PUT", "/0/members/8e9e05c52164694d/attributes"), None),
        (v2("SYNC", ""), None),
    ] {
        assert_eq!(Logged::decode(&data.into()).err(), error);
    }
}

#[test]
fn an_alarm_refuses_what_it_refuses_in_etcd() {
    let mut store = HistoryImport::new(ImportedState::default(), None).finish().unwrap();
    let mut keys_after = |body, rules: Rules, alarm| {
        replay(&mut store, ("", 0), body, Rules { alarm, ..rules })
            .map(|()| store.store().size().keys)
    };
    let delete =
        || Body::DeleteRange(pb::DeleteRangeRequest { key: "a".into(), ..Default::default() });
    let nested = || Body::Txn(DeepTxn(txn(Op::RequestTxn(txn(Op::RequestPut(put("b")))))));
    let (no_space, corrupt) = (Some(AlarmKind::NoSpace), Some(AlarmKind::Corrupt));
    assert_eq!(keys_after(Body::Put(put("a")), OLD, None), Ok(1));
    assert_eq!(keys_after(Body::Put(put("b")), OLD, no_space), Ok(1));
    assert_eq!(keys_after(nested(), CURRENT, no_space), Ok(1));
    assert_eq!(keys_after(nested(), OLD, no_space), Err(ReplayError::Ambiguous));
    assert_eq!(keys_after(delete(), OLD, corrupt), Ok(1));
    assert_eq!(keys_after(delete(), OLD, no_space), Ok(0));
}
