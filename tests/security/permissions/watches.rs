//! Requests that wait must end when their caller loses its permission.

use kvstore::store::Keys;
use kvstore::wire::Kind;
use serde_json::{Value, json};
use verify::cluster::eventually;

use crate::permissions::binary::{self, Connection, body_of, login};
use crate::permissions::binary_matrix::watch;
use crate::permissions::calls::{Client, Exchange, Protocol, outcome};
use crate::permissions::fixture::{Fixture, LIMIT, base64, key, range, with};
use crate::permissions::rules::{Outcome, Who};

fn open_watch(fixture: &Fixture, client: &Client, name: &str) -> (Exchange, Value) {
    let request = json!({ "create_request": key(name) });
    let mut stream = client.open(fixture, Protocol::Grpc, "Watch/Watch", &request);
    let created = stream.next(fixture).unwrap();
    (stream, created)
}

/// Starts watches of `k/busy` and `k/idle` in both protocols, revokes, and writes `k/busy`.
fn assert_ended(fixture: &Fixture, user: Option<&str>, revoke: impl Fn(), expected: &Outcome) {
    let (_, follower) = fixture.leader_and_follower();
    let mut client = Client::connect(fixture, follower, None);
    if let Some(user) = user {
        client = client.with_header("token", &fixture.log_in(user));
    }
    let from = Some(fixture.revision() + 1);
    let watches = ["k/busy", "k/idle"].map(|name| {
        let (stream, created) = open_watch(fixture, &client, name);
        assert_eq!(outcome(Ok(created)), Outcome::Allowed);
        let mut connection = Connection::open(fixture, follower, None, 7);
        if let Some(user) = user {
            assert_eq!(connection.outcome(fixture, &login(user, user)), Outcome::Allowed);
        }
        (stream, connection, watch(Keys::Key(name.into()), from))
    });
    let watches = watches.map(|(stream, mut connection, request)| {
        connection.send(fixture, Kind::WATCH, &body_of(&request));
        (stream, connection, request)
    });
    // This watcher shares its page with the revoked one.
    let mut permitted = Connection::of(fixture, follower, Who::Reader);
    permitted.send(fixture, Kind::WATCH, &body_of(&watches[0].2));

    revoke();
    fixture.admin("KV/Put", key("k/busy"));
    assert_eq!(binary::outcome(&permitted.receive(fixture).unwrap()), Outcome::Allowed);
    for (mut stream, mut connection, request) in watches {
        let error = stream.next(fixture).unwrap_err();
        assert!(error.starts_with("a watch is no longer authorized"), "{error}");
        let mut response = connection.receive(fixture).unwrap();
        // On a slow machine, the wait may have ended with an empty page before the revocation.
        if binary::outcome(&response) == Outcome::Allowed {
            assert!(!response.body.windows(2).any(|it| it == b"k/"), "{response:?}");
            response = connection.call(fixture, &request);
        }
        assert_eq!(binary::outcome(&response), *expected);
    }
    assert_eq!(outcome(Ok(open_watch(fixture, &client, "k/busy").1)), *expected);
}

pub(crate) fn every_kind_of_revocation_ends_idle_and_busy_watches(fixture: &mut Fixture) {
    let name = || json!({ "name": "watcher" });
    for (method, request, expected) in [
        ("Auth/RoleRevokePermission", with(range("k/", "k0"), "role", "watcher"), Outcome::Denied),
        ("Auth/UserDelete", name(), Outcome::InvalidLogin),
        ("Auth/UserChangePassword", name(), Outcome::InvalidLogin),
    ] {
        fixture.add_read_writer("watcher");
        let revoke = || drop(fixture.admin(method, request.clone()));
        assert_ended(fixture, Some("watcher"), revoke, &expected);
    }
    fixture.admin("Auth/UserDelete", name());
    fixture.admin("Auth/AuthDisable", json!({}));
    assert_ended(fixture, None, || fixture.enable_auth(), &Outcome::LoginRequired);
}

pub(crate) fn a_stream_without_a_login_reveals_nothing_and_ends(fixture: &mut Fixture) {
    let client = Client::of(fixture, "s2", Who::Anonymous);
    let progress = json!({ "progress_request": {} });
    let mut silent = client.open(fixture, Protocol::Grpc, "Watch/Watch", &progress);
    let (_, refusal) = open_watch(fixture, &client, "k/a");
    let reason = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    assert_eq!((&refusal["cancel_reason"], &refusal["header"]), (&json!(reason), &json!({})));
    assert_eq!(outcome(silent.next(fixture)), Outcome::LoginRequired);
}

pub(crate) fn a_revocation_ends_the_waits_of_locks_and_elections(fixture: &mut Fixture) {
    fixture.put_keys();
    fixture.add_read_writer("waiter");
    let name = || json!({ "name": base64("k/lock") });
    fixture.admin("KV/Put", key("k/lock/holder"));
    fixture.ensure("Lease/LeaseGrant", json!({ "ID": 9, "TTL": 3600 }));
    let client =
        Client::connect(fixture, "s2", None).with_header("token", &fixture.log_in("waiter"));
    let open = |method, request| client.open(fixture, Protocol::Grpc, method, &request);
    let mut observer = open("Election/Observe", name());
    observer.next(fixture).unwrap();
    let mut candidate = open("Election/Campaign", with(name(), "lease", 9));
    let mut without_lease = open("Lock/Lock", name());
    let count = || fixture.admin("KV/Range", range("k/lock/", "k/lock0"))["count"].clone();
    eventually("both to wait", LIMIT, || (count() == "3").then_some(()));

    fixture.admin("Auth/UserDelete", json!({ "name": "waiter" }));
    fixture.admin("KV/Put", key("k/lock/holder"));
    assert_eq!(outcome(observer.next(fixture)), Outcome::InvalidLogin);
    assert_eq!(outcome(candidate.next(fixture)), Outcome::InvalidLogin);
    // A retry of this call would wait behind the key of its first attempt.
    let error = without_lease.next(fixture).unwrap_err();
    assert!(error.starts_with("the login ended while the call waited"), "{error}");
    fixture.put_keys();
}
