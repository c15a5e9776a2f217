//! Ways to read or write around a permission.

use bytes::{Bytes, BytesMut};
use kvstore::forward;
use kvstore::service::{Attempt, ForwardMessage, ForwardedOperation};
use kvstore::store::auth::{Caller, Envelope};
use kvstore::store::command::Command;
use kvstore::store::txn::{Branch, TxnOutcome};
use kvstore::store::{Condition, Keys, Operation, Revision};
use kvstore::wire::admin::{Change, MemberChange, Transfer};
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::wire::lease::LeaseSubject;
use kvstore::wire::peer::Recipient;
use kvstore::wire::query::{QuerySubject, StoreAnswer};
use kvstore::wire::request::{Selection, Status};
use kvstore::wire::{Kind, Response};
use raft::node::{Boot, Incarnation};
use serde_json::json;
use verify::cluster::eventually;

use crate::permissions::binary::{Connection, TIMEOUT_MS, set, write};
use crate::permissions::binary_matrix::{lease, lease_request, query, reading, scan, watch};
use crate::permissions::calls::{Client, Protocol, outcome};
use crate::permissions::fixture::{Fixture, LEASE, LIMIT, key, range, with};
use crate::permissions::rules::{Outcome, Who};

/// The matrix sends these requests only with arguments that have no effect.
pub(crate) fn calls_that_change_the_cluster_are_checked_before_they_start(fixture: &mut Fixture) {
    let (leader, follower) = fixture.leader_and_follower();
    let list = || fixture.admin("Cluster/MemberList", json!({ "linearizable": true }));
    let (members, state) = (list()["members"].clone(), fixture.state());
    let target = members.as_array().unwrap().iter().find(|it| it["name"] == follower).unwrap();
    let client = Client::of(fixture, leader, Who::ReadWriter);
    for (method, request) in [
        ("Maintenance/MoveLeader", json!({ "targetID": target["ID"] })),
        ("KV/Compact", json!({ "revision": fixture.revision() })),
    ] {
        assert_eq!(client.grpc(fixture, method, &request), Outcome::Denied);
    }
    let (timeout_ms, change) = (TIMEOUT_MS, MemberChange::Remove { id: follower.into() });
    let mut connection = Connection::of(fixture, leader, Who::ReadWriter);
    assert_eq!(connection.outcome(fixture, &Change { timeout_ms, change }), Outcome::Denied);
    assert_eq!(connection.outcome(fixture, &Transfer { timeout_ms, to: None }), Outcome::Denied);
    assert_eq!((&list()["members"], fixture.state()), (&members, state));
    assert_eq!(fixture.leader_and_follower().0, leader);
}

pub(crate) fn nested_transactions_are_checked_in_branches_that_do_not_run(fixture: &mut Fixture) {
    fixture.put_keys();
    let (follower, state) = (fixture.leader_and_follower().1, fixture.state());
    let previous = |request| with(request, "prev_kv", true);
    for (who, inner) in [
        (Who::Partial, json!({ "compare": [key("k/b")] })),
        (Who::Partial, json!({ "failure": [{ "request_range": key("k/b") }] })),
        (Who::Partial, json!({ "failure": [{ "request_put": key("k/b") }] })),
        (Who::Partial, json!({ "failure": [{ "request_delete_range": key("k/b") }] })),
        (Who::Partial, json!({ "failure": [{ "request_put": with(key("k/a"), "lease", LEASE) }] })),
        (Who::Writer, json!({ "failure": [{ "request_put": previous(key("k/a")) }] })),
        (Who::Writer, json!({ "failure": [{ "request_delete_range": previous(key("k/a")) }] })),
    ] {
        let nest = |txn| json!({ "failure": [{ "request_txn": txn }] });
        let hidden = nest(nest(inner));
        let writing = with(hidden.clone(), "success", [json!({ "request_put": key("k/aa") })]);
        let client = Client::of(fixture, follower, who);
        for txn in [hidden, writing] {
            assert_eq!(client.grpc(fixture, "KV/Txn", &txn), Outcome::Denied, "{txn}");
        }
    }
    assert_eq!(fixture.state(), state);
}

pub(crate) fn an_open_ended_watch_is_not_checked_as_one_key(fixture: &mut Fixture) {
    let client = Client::of(fixture, "s2", Who::Reader);
    let create = |keys| client.grpc(fixture, "Watch/Watch", &json!({ "create_request": keys }));
    assert_eq!(create(key("k/a")), Outcome::Allowed);
    for keys in [range("k/a", "\0"), range("", "\0"), range("k/a", "k0\0")] {
        assert_eq!(create(keys), Outcome::Denied);
    }
    let open_ended = watch(Keys::Range("k/a".into(), None), Some(2));
    let mut connection = Connection::of(fixture, "s2", Who::Reader);
    assert_eq!(connection.outcome(fixture, &open_ended), Outcome::Denied);
}

pub(crate) fn leases_do_not_reveal_key_names(fixture: &mut Fixture) {
    fixture.put_keys();
    let (leader, follower) = fixture.leader_and_follower();
    let (client, method) = (Client::of(fixture, follower, Who::Partial), "Lease/LeaseTimeToLive");
    let shown = client.call(fixture, Protocol::Grpc, method, &json!({ "ID": LEASE })).unwrap();
    assert!(shown["grantedTTL"] == "3600" && shown["keys"].is_null(), "{shown}");
    let with_keys = json!({ "ID": LEASE, "keys": true });
    assert_eq!(client.grpc(fixture, method, &with_keys), Outcome::Denied);
    // A cursor must not allow a search for the names.
    let mut connection = Connection::of(fixture, leader, Who::Partial);
    for after in ["", "k/a", "k/b"] {
        let show = lease_request(LeaseSubject::Show(lease(), after.into()));
        assert_eq!(connection.outcome(fixture, &show), Outcome::Denied);
    }
}

pub(crate) fn no_member_or_gateway_lends_its_identity(fixture: &mut Fixture) {
    let ((leader, follower), state) = (fixture.leader_and_follower(), fixture.state());
    let put =
        |client: &Client, protocol| outcome(client.call(fixture, protocol, "KV/Put", &key("x")));
    assert_eq!(
        put(&Client::of(fixture, follower, Who::ReadWriter), Protocol::Grpc),
        Outcome::Denied
    );
    let root = Client::connect(fixture, follower, Some("root"));
    assert_eq!(put(&root, Protocol::Gateway("/v3/kv/put")), Outcome::LoginRequired);
    let proxied = root.with_header("grpcgateway-accept", "*/*");
    assert_eq!(put(&proxied, Protocol::Grpc), Outcome::LoginRequired);
    // A server's certificate is not a user.
    assert_eq!(
        put(&Client::connect(fixture, leader, Some("server")), Protocol::Grpc),
        Outcome::Denied
    );

    let (attempt, mut out) = (Attempt { request: 1, number: 1 }, BytesMut::new());
    let (caller, operation) = (Caller::Server, ForwardedOperation::Write(set("x", None).command));
    let message = ForwardMessage::Request { attempt, caller, timeout_ms: TIMEOUT_MS, operation };
    let mut connection = Connection::of(fixture, leader, Who::ReadWriter);
    let response = connection.response(fixture, &Status { timeout_ms: TIMEOUT_MS });
    let Response::Status(status) = response else { panic!("{response:?}") };
    let to = Recipient { incarnation: Incarnation(status.incarnation), boot: Boot(status.boot) };
    forward::encode(&mut out, to, &message).unwrap();
    let forged = frame::decode(&mut out, FRAME_BYTES_MAX).unwrap().unwrap();
    let response = connection.exchange(fixture, forged.kind, &forged.body);
    assert!(response.is_none_or(|it| it.kind == Kind::ERROR));
    assert_eq!(fixture.state(), state);
}

/// The matrix has the history, conditions and fences. These requests hide what they read.
pub(crate) fn indirect_reads_reveal_nothing(fixture: &mut Fixture) {
    fixture.put_keys();
    let (leader, _) = fixture.leader_and_follower();
    let mut writer = Connection::of(fixture, leader, Who::Writer);
    for condition in [Condition::Absent, Condition::ModRevision(1), Condition::Value(b"guess")] {
        let operation = Operation::Set { key: b"k/b", value: b"", condition };
        let request = write(Command { session: None, operation }.to_bytes());
        assert_eq!(writer.outcome(fixture, &request), Outcome::Denied);
    }
    let mut partial = Connection::of(fixture, leader, Who::Partial);
    let revision = Revision(fixture.revision());
    let outcome = TxnOutcome { revision, branch: Branch::Else, wrote: false };
    let results = |key: &'static str, after: Option<Bytes>| {
        let from = kvstore::store::txn::ResultsPosition { after, ..Default::default() };
        query(QuerySubject::TxnResults { txn: reading(Keys::Prefix(key.into())), outcome, from })
    };
    assert_eq!(partial.outcome(fixture, &results("k/b", None)), Outcome::Denied);
    // A cursor outside the permitted range must not widen it.
    for after in ["", "k/", "k/a", "k/aa", "k/b"] {
        let scan = scan(Selection::Prefix("k/a".into()), Some(after.into()));
        let results = results("k/a", (!after.is_empty()).then(|| after.into()));
        for response in [partial.response(fixture, &scan), partial.response(fixture, &results)] {
            let shown = format!("{response:?}");
            assert!(!matches!(response, Response::Error(_)) && !shown.contains("k/b"), "{shown}");
        }
    }
}

pub(crate) fn a_client_cannot_send_an_envelope(fixture: &mut Fixture) {
    let ((leader, _), state) = (fixture.leader_and_follower(), fixture.state());
    let envelope = Envelope { caller: Caller::Server, ..Envelope::default() };
    let request = write(envelope.wrap(&set("x", None).command));
    for who in [Who::Anonymous, Who::ReadWriter, Who::Root] {
        let found = Connection::of(fixture, leader, who).outcome(fixture, &request);
        assert!(
            matches!(&found, Outcome::Failed(it) if it.contains("only the leader")),
            "{found:?}"
        );
    }
    assert_eq!(fixture.state(), state);
}

pub(crate) fn a_denied_keep_alive_changes_no_timer(fixture: &mut Fixture) {
    fixture.put_keys();
    let (leader, follower) = fixture.leader_and_follower();
    let mut root = Connection::of(fixture, leader, Who::Root);
    let mut remaining_ms = || {
        let response = root.response(fixture, &lease_request(LeaseSubject::without_keys(lease())));
        let Response::Store(answer) = response else { panic!("{response:?}") };
        let StoreAnswer::Leases(page) = *answer else { panic!("{answer:?}") };
        page.leases[0].remaining_ms
    };
    let elapsed = || Some(remaining_ms()).filter(|it| *it < 3_599_000);
    let before = eventually("a second to pass", LIMIT, elapsed);
    let renewal = lease_request(LeaseSubject::KeepAlive(lease()));
    for who in [Who::Anonymous, Who::Reader, Who::Partial] {
        let mut connection = Connection::of(fixture, leader, who);
        assert_ne!(connection.outcome(fixture, &renewal), Outcome::Allowed);
        let client = Client::of(fixture, follower, who);
        let found = client.grpc(fixture, "Lease/LeaseKeepAlive", &json!({ "ID": LEASE }));
        assert_ne!(found, Outcome::Allowed);
        assert!(remaining_ms() <= before, "{who:?} has renewed the lease");
    }
}
