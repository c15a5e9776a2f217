//! The client against servers that play a part. Each test is one story; the servers say and do
//! exactly what the story needs, over real sockets.

mod fake;
mod finding;
mod leaderless;
mod logins;
mod moves;
mod named;
mod outcomes;
mod read_txns;
mod scans;
mod sessions;
mod sharing;

use super::*;
use crate::store::command::Command;
use crate::store::{Condition, KeyState, Operation, Outcome, Refusal, Reply, Revision, SessionTag};
use crate::wire::request::{Get, Write};
use crate::wire::response::{ErrorReply, Found, LeaderHint, ServerRole, ServerState, Value};
use crate::wire::{Consistency, ErrorCode, Request, RequestOutcome, Response, Route};
use bytes::Bytes;
use fake::{Fake, Peer};
use std::time::Duration;

/// Long enough that only a broken test waits for it.
const PATIENCE: Duration = Duration::from_secs(10);
/// For stories that end with the deadline.
const SHORT: Duration = Duration::from_millis(300);

type Client = Transport;

/// Shorthands for the stories.
impl Transport {
    async fn get(&self, key: impl AsRef<[u8]>) -> Result<Value, ClientError> {
        self.get_with(key, Consistency::Linearizable).await
    }

    async fn get_with(
        &self,
        key: impl AsRef<[u8]>,
        consistency: Consistency,
    ) -> Result<Value, ClientError> {
        let response = self.read(Bytes::copy_from_slice(key.as_ref()), consistency, None).await?;
        let found = found_by_get(response).map(|(value, _lease)| value);
        found.map_err(|other| ClientError::Invalid(diagnose::unexpected(*other).to_string()))
    }

    async fn set(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Reply, ClientError> {
        let (key, value, condition) = (key.as_ref(), value.as_ref(), Condition::None);
        self.write(Operation::Set { key, value, condition }, WriteOptions::default()).await
    }

    async fn scan(&self, scan: Scan) -> Result<KeyStream, ScanError> {
        self.scan_within(scan, None, None).await
    }
}

fn options(servers: &[&Fake], timeout: Duration) -> Settings {
    let endpoints = servers.iter().map(|server| server.endpoint()).collect();
    Settings { endpoints, timeout, ..Settings::default() }
}

fn client(servers: &[&Fake], timeout: Duration) -> Client {
    Client::new(options(servers, timeout)).unwrap()
}

/// The reply to a set that was the first change of all.
fn done() -> Reply {
    let revision = Revision(1);
    let state = KeyState { create_revision: revision, mod_revision: revision, version: 1 };
    Reply { revision, outcome: Outcome::Set(state) }
}

fn refused(refusal: Refusal) -> Reply {
    Reply { revision: Revision(1), outcome: Outcome::Refused(refusal) }
}

fn value(text: &'static str) -> Value {
    let revision = Revision(1);
    let state = KeyState { create_revision: revision, mod_revision: revision, version: 1 };
    Value { revision, found: Some(Found { state, value: Bytes::from_static(text.as_bytes()) }) }
}

fn candidate() -> ServerState {
    ServerState { role: ServerRole::Candidate, term: 9 }
}

fn not_leader(leader: Option<&Fake>) -> Response {
    let hint = leader.map(|leader| LeaderHint {
        id: leader.id.to_owned(),
        address: leader.address.clone(),
        term: 6,
    });
    let server = ServerState { role: ServerRole::Follower, term: 6 };
    Response::Error(ErrorReply::not_leader(server, hint))
}

/// The session tag in a write.
fn tag(write: &Write) -> SessionTag {
    Command::decode(&write.command).unwrap().session.unwrap()
}

#[test]
fn streams_can_move_between_threads() {
    fn require<T: Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    require::<crate::ListStream>();
    require::<SnapshotStream>();
}
