//! Sessions keep the results of writes, so they must not cross users or hide an applied write.

use std::path::Path;

use kvstore::store::auth::AuthError;
use kvstore::store::command::EncodedCommand;
use kvstore::store::{Outcome, Refusal, Reply, SessionId, SessionTag};
use kvstore::wire::auth::AuthFailure;
use kvstore::wire::request::Status;
use kvstore::wire::{Message, RequestOutcome, Response};
use serde_json::json;

use crate::permissions::binary::{Connection, TIMEOUT_MS, set};
use crate::permissions::calls::Client;
use crate::permissions::fixture::{Fixture, key};
use crate::permissions::rules::{self, Who};

fn first_tag(fixture: &Fixture, connection: &mut Connection, nonce: u64) -> SessionTag {
    let response = connection.response(fixture, &Status { timeout_ms: TIMEOUT_MS });
    let Response::Status(status) = response else { panic!("{response:?}") };
    let session = SessionId { start: status.applied, nonce };
    SessionTag { session, sequence: 1, lowest_unanswered: 1 }
}

/// Tries to read the result of `tag`, and to take the sequence number after it.
fn assert_foreign(fixture: &Fixture, connection: &mut Connection, key: &str, tag: SessionTag) {
    let revision = fixture.revision();
    for tag in [tag, SessionTag { sequence: tag.sequence + 1, ..tag }] {
        let response = connection.response(fixture, &set(key, Some(tag)));
        let Response::Written(Reply { outcome, .. }) = response else { panic!("{response:?}") };
        assert!(matches!(outcome, Outcome::Refused(Refusal::SessionExpired { .. })), "{outcome:?}");
    }
    assert_eq!(fixture.revision(), revision);
}

pub(crate) fn a_user_cannot_replay_the_session_of_another(fixture: &mut Fixture) {
    let (leader, _) = fixture.leader_and_follower();
    let mut owner = Connection::of(fixture, leader, Who::ReadWriter);
    let tag = first_tag(fixture, &mut owner, 1);
    let first = owner.response(fixture, &set("k/a", Some(tag)));
    for who in [Who::Unprivileged, Who::Writer, Who::Root] {
        assert_foreign(fixture, &mut Connection::of(fixture, leader, who), "k/a", tag);
    }
    assert_eq!(owner.response(fixture, &set("k/a", Some(tag))), first);
}

/// Finds the tag of the forwarded put of an empty value in a data directory.
fn forwarded_tag(path: &Path, key: &str) -> Option<SessionTag> {
    if path.is_dir() {
        let mut entries = path.read_dir().ok()?.flatten();
        return entries.find_map(|entry| forwarded_tag(&entry.path(), key));
    }
    let bytes = std::fs::read(path).ok()?;
    let at = bytes.windows(key.len()).position(|window| window == key.as_bytes())?;
    // The length of the value and the condition follow the key.
    let candidates =
        (at.saturating_sub(128)..at).filter_map(|it| bytes.get(it..at + key.len() + 2));
    candidates.flat_map(EncodedCommand::from_bytes).find(EncodedCommand::is_forwarded)?.session
}

pub(crate) fn a_user_cannot_use_the_forwarding_session_of_a_member(fixture: &mut Fixture) {
    let (leader, follower) = fixture.leader_and_follower();
    let (client, name) = (Client::of(fixture, follower, Who::ReadWriter), "k/forwarded");
    assert_eq!(client.grpc(fixture, "KV/Put", &key(name)), rules::Outcome::Allowed);
    let tag = fixture.cluster.servers().iter().find_map(|it| forwarded_tag(it.data(), name));
    let mut same_user = Connection::of(fixture, leader, Who::ReadWriter);
    assert_foreign(fixture, &mut same_user, name, tag.expect("the log has the put"));

    let revision = fixture.revision();
    assert_eq!(client.grpc(fixture, "KV/Put", &key(name)), rules::Outcome::Allowed);
    assert_eq!(fixture.revision(), revision + 1);
}

pub(crate) fn a_retry_after_a_revocation_is_not_reported_as_not_applied(fixture: &mut Fixture) {
    fixture.add_read_writer("retrier");
    let (leader, _) = fixture.leader_and_follower();
    let mut connection = Connection::open(fixture, leader, Some("retrier"), 7);
    let tag = first_tag(fixture, &mut connection, 2);
    let (applied, next) =
        (set("k/a", Some(tag)), set("k/a", Some(SessionTag { sequence: 2, ..tag })));
    let first = connection.response(fixture, &applied);
    assert!(
        matches!(first, Response::Written(Reply { outcome: Outcome::Set(_), .. })),
        "{first:?}"
    );

    fixture.revoke("retrier");
    assert_eq!(connection.response(fixture, &applied), first);
    let denied = AuthFailure::decode_body(&connection.call(fixture, &next).body).unwrap();
    assert_eq!(denied.outcome, RequestOutcome::NothingHappened);

    fixture.admin("Auth/UserDelete", json!({ "name": "retrier" }));
    let retry = AuthFailure::decode_body(&connection.call(fixture, &applied).body).unwrap();
    assert_eq!((retry.error, retry.outcome), (AuthError::RetryDenied, RequestOutcome::Unknown));
}
