//! A server must not act on old permissions after a restart or a snapshot install.

use kvstore::wire::Consistency;
use kvstore::wire::activity::ActivityRequest;
use kvstore::wire::admin::Transfer;
use kvstore::wire::request::Log;
use kvstore::wire::snapshot::SnapshotRequest;
use kvstore::wire::{Response, Route};
use serde_json::{Value, json};
use verify::cluster::eventually;

use crate::permissions::binary::{Connection, TIMEOUT_MS, get};
use crate::permissions::calls::Client;
use crate::permissions::fixture::{Fixture, LIMIT, SERVERS, base64, key, with};
use crate::permissions::rules::{Outcome, Who};

/// Writes enough for several snapshots.
fn outgrow_log(fixture: &Fixture) {
    for _ in 0..32 {
        fixture.admin("KV/Put", with(key("large"), "value", base64(vec![0; 128 << 10])));
    }
}

pub(crate) fn a_revocation_holds_after_a_restart_without_a_quorum(fixture: &mut Fixture) {
    fixture.add_user("operator", None);
    fixture.admin("Auth/UserGrantRole", json!({ "user": "operator", "role": "root" }));
    outgrow_log(fixture);
    let log = Log { timeout_ms: TIMEOUT_MS, from: 1, limit: 1 };
    let operator = |fixture: &Fixture| Connection::open(fixture, "s1", Some("operator"), 7);
    assert!(matches!(operator(fixture).response(fixture, &log), Response::LogEntries(_)));
    // The snapshot of s1 has the grant, and only its log has the revocation.
    fixture.admin("Auth/UserRevokeRole", json!({ "name": "operator", "role": "root" }));
    fixture.cluster.kill_all();

    fixture.cluster.start("s1");
    let (consistency, route) = (Consistency::Stale, Route::Any);
    let backup = SnapshotRequest { timeout_ms: TIMEOUT_MS, consistency, route };
    let activity = ActivityRequest { timeout_ms: TIMEOUT_MS };
    for mut connection in [operator(fixture), Connection::open(fixture, "s1", None, 7)] {
        assert_ne!(connection.outcome(fixture, &log), Outcome::Allowed);
        assert_ne!(connection.outcome(fixture, &activity), Outcome::Allowed);
        assert_ne!(connection.outcome(fixture, &backup), Outcome::Allowed);
        assert_ne!(connection.outcome(fixture, &get("k/a", consistency)), Outcome::Allowed);
    }
    fixture.start_servers();
    assert_eq!(operator(fixture).outcome(fixture, &log), Outcome::Denied);
}

pub(crate) fn a_revocation_holds_after_a_snapshot_install(fixture: &mut Fixture) {
    fixture.add_read_writer("revoked");
    let (token, (leader, follower)) = (fixture.log_in("revoked"), fixture.leader_and_follower());
    let client =
        |fixture: &Fixture| Client::connect(fixture, follower, None).with_header("token", &token);
    assert_eq!(client(fixture).grpc(fixture, "KV/Range", &key("k/a")), Outcome::Allowed);
    fixture.cluster.server_mut(follower).kill();
    fixture.revoke("revoked");
    fixture.add_read_writer("added");
    let added = fixture.log_in("added");
    // A leader keeps the entries that a follower lacks, so the third server must take over.
    let third = SERVERS.into_iter().find(|id| ![leader, follower].contains(id)).unwrap();
    let status = fixture.admin("Maintenance/Status", json!({}));
    let index: u64 = status["raftIndex"].as_str().unwrap().parse().unwrap();
    eventually("the log to be compacted", LIMIT, || {
        outgrow_log(fixture);
        let lines = fixture.cluster.server(third).events().lines();
        let mut events = lines.iter().flat_map(|line| serde_json::from_str::<Value>(line));
        events.find(|event| event["log_from"].as_u64() > Some(index))
    });
    let transfer = Transfer { timeout_ms: TIMEOUT_MS, to: Some(third.into()) };
    let mut root = Connection::of(fixture, leader, Who::Root);
    assert_eq!(root.outcome(fixture, &transfer), Outcome::Allowed);

    fixture.start_servers();
    fixture.cluster.server(follower).events().wait_for_event("received", LIMIT);
    let stale = with(key("k/a"), "serializable", true);
    assert_eq!(client(fixture).grpc(fixture, "KV/Range", &stale), Outcome::Denied);
    let added = Client::connect(fixture, follower, None).with_header("token", &added);
    for client in [added, Client::of(fixture, follower, Who::Reader)] {
        assert_eq!(client.grpc(fixture, "KV/Range", &stale), Outcome::Allowed);
    }
}
