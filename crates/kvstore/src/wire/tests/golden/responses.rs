//! What servers answer.

use super::handshakes::TIMING;
use super::{Golden, every, units};
use crate::store::{KeyState, Outcome, Refusal, Reply, Revision};
use crate::wire::admin::{Changed, Transferred};
use crate::wire::query::StoreAnswer;
use crate::wire::response::{
    ChunkEnd, EntryKind, ErrorCode, ErrorReply, Feed, Found, KeysChunk, LeaderHint, LogEntries,
    LogEntry, Member, MemberKind, Receiving, RequestOutcome, Response, ScanCount, ServerRole,
    ServerState, SnapshotProgress, StatusReport, Value,
};
use crate::wire::snapshot::SnapshotPart;
use bytes::{Bytes, BytesMut};

pub(super) const STATE: KeyState =
    KeyState { create_revision: Revision(7), mod_revision: Revision(300), version: 2 };
const REVISION: Revision = Revision(301);

fn hint() -> LeaderHint {
    LeaderHint { id: "s1".to_owned(), address: "127.0.0.1:10000".to_owned(), term: 6 }
}

fn error() -> ErrorReply {
    ErrorReply {
        code: ErrorCode::NotLeader,
        outcome: RequestOutcome::NothingHappened,
        server: None,
        leader: None,
        text: "no".to_owned(),
    }
}

fn member(kind: MemberKind, feed: Option<Feed>) -> Member {
    Member {
        id: "s2".to_owned(),
        address: "127.0.0.1:10001".to_owned(),
        incarnation: 9,
        kind,
        matched: None,
        heard_ms_ago: None,
        feed,
        sending: None,
    }
}

/// A report with nothing in it that may be left out.
fn report() -> StatusReport {
    StatusReport {
        node: "s1".to_owned(),
        address: "127.0.0.1:10000".to_owned(),
        cluster: "demo".to_owned(),
        cluster_id: None,
        incarnation: 8,
        boot: 3,
        uptime_ms: 100,
        role: ServerRole::Leader,
        term: 6,
        leader: None,
        revision: REVISION,
        keys: 2,
        live_bytes: 12,
        sessions: 1,
        commit: 40,
        applied: 39,
        durable: 41,
        last: 42,
        snapshot: 30,
        timing: TIMING,
        members: Vec::new(),
        joint: false,
        members_committed: true,
        receiving: None,
        warnings: Vec::new(),
    }
}

/// A report with everything in it.
fn full_report() -> StatusReport {
    let progress = SnapshotProgress { index: 30, bytes: 2000, done_bytes: 1000 };
    let sent = Member {
        matched: Some(29),
        heard_ms_ago: Some(50),
        sending: Some(progress),
        ..member(MemberKind::Voter, Some(Feed::Snapshot))
    };
    StatusReport {
        cluster_id: Some(*b"0123456789abcdef"),
        leader: Some(hint()),
        members: vec![sent],
        receiving: Some(Receiving { from: "s2".to_owned(), progress }),
        warnings: vec!["fsync is off".to_owned()],
        ..report()
    }
}

fn reports() -> Vec<(String, StatusReport)> {
    let roles = units!(ServerRole {
        "joining" Joining,
        "learner" Learner,
        "follower" Follower,
        "pre-candidate" PreCandidate,
        "candidate" Candidate,
        "leader" Leader,
        "removed" Removed,
    });
    let kinds = every!(MemberKind {
        "voter" MemberKind::Voter => MemberKind::Voter,
        "learner" MemberKind::Learner => MemberKind::Learner,
        "outgoing" MemberKind::Outgoing => MemberKind::Outgoing,
        "promoting" MemberKind::Promoting { replaces: None } =>
            MemberKind::Promoting { replaces: None },
        "replacing" MemberKind::Promoting { replaces: Some(_) } =>
            MemberKind::Promoting { replaces: Some("s3".to_owned()) },
        "joining" MemberKind::Joining => MemberKind::Joining,
    });
    let feeds = units!(Feed {
        "probes" Probes,
        "entries" Entries,
        "heartbeats" Heartbeats,
        "snapshot" Snapshot,
    });
    let of = |it: Member| StatusReport { members: vec![it], ..report() };
    let roles = roles
        .into_iter()
        .map(|(name, role)| (format!("status/role/{name}"), StatusReport { role, ..report() }));
    let kinds = kinds
        .into_iter()
        .map(|(name, kind)| (format!("status/member/{name}"), of(member(kind, None))));
    let feeds = feeds.into_iter().map(|(name, feed)| {
        (format!("status/feed/{name}"), of(member(MemberKind::Voter, Some(feed))))
    });
    let full = ("status/everything".to_owned(), full_report());
    roles.chain(kinds).chain(feeds).chain([full]).collect()
}

pub(super) fn refusals() -> Vec<(&'static str, Refusal)> {
    every!(Refusal {
        "session-expired" Refusal::SessionExpired { .. } =>
            Refusal::SessionExpired { evicted_start_max: 50 },
        "session-start" Refusal::SessionStart { .. } =>
            Refusal::SessionStart { start: 9, index: 8 },
        "sequence-reused" Refusal::SequenceReused { .. } =>
            Refusal::SequenceReused { sequence: 17 },
        "below-mark" Refusal::BelowMark { .. } =>
            Refusal::BelowMark { sequence: 3, lowest_unanswered: 4 },
        "window-full" Refusal::WindowFull { .. } =>
            Refusal::WindowFull { sequence: 9, lowest_unanswered: 5, session_window_max: 4 },
        "full" Refusal::Full { .. } => Refusal::Full { live_bytes: 30, live_bytes_max: 20 },
    })
}

fn outcomes() -> Vec<(String, Outcome)> {
    let outcomes = every!(Outcome {
        "set" Outcome::Set(_) => Outcome::Set(STATE),
        "deleted" Outcome::Deleted { .. } => Outcome::Deleted { keys: 2 },
        "condition-failed" Outcome::ConditionFailed { found: None } =>
            Outcome::ConditionFailed { found: None },
        "condition-failed-found" Outcome::ConditionFailed { found: Some(_) } =>
            Outcome::ConditionFailed { found: Some(STATE) },
        "refused" Outcome::Refused(_) =>
            Outcome::Refused(Refusal::SequenceReused { sequence: 17 }),
    });
    let refusals = refusals().into_iter();
    let refusals =
        refusals.map(|(name, refusal)| (format!("refused/{name}"), Outcome::Refused(refusal)));
    outcomes.into_iter().map(|(name, it)| (name.to_owned(), it)).chain(refusals).collect()
}

fn errors() -> Vec<(String, ErrorReply)> {
    let mut codes = every!(ErrorCode {
        "not-leader" ErrorCode::NotLeader => ErrorCode::NotLeader,
        "no-leader" ErrorCode::NoLeader => ErrorCode::NoLeader,
        "overloaded" ErrorCode::Overloaded => ErrorCode::Overloaded,
        "too-large" ErrorCode::TooLarge => ErrorCode::TooLarge,
        "invalid" ErrorCode::Invalid => ErrorCode::Invalid,
        "timeout" ErrorCode::Timeout => ErrorCode::Timeout,
        "session-expired" ErrorCode::SessionExpired => ErrorCode::SessionExpired,
        "shutting-down" ErrorCode::ShuttingDown => ErrorCode::ShuttingDown,
        "no-space" ErrorCode::NoSpace => ErrorCode::NoSpace,
        "not-ready" ErrorCode::NotReady => ErrorCode::NotReady,
        "unknown-kind" ErrorCode::UnknownKind => ErrorCode::UnknownKind,
        "internal" ErrorCode::Internal => ErrorCode::Internal,
        "busy" ErrorCode::Busy => ErrorCode::Busy,
        "not-announced" ErrorCode::NotAnnounced => ErrorCode::NotAnnounced,
        "auth" ErrorCode::Auth(_) => ErrorCode::Auth(crate::AuthError::LoginRequired),
    });
    // It is sent as an `AuthFailure`, which has examples of its own.
    codes.retain(|(_, code)| !matches!(code, ErrorCode::Auth(_)));
    let outcomes =
        units!(RequestOutcome { "nothing-happened" NothingHappened, "unknown" Unknown, });
    let codes = codes
        .into_iter()
        .map(|(name, code)| (format!("error/{name}"), ErrorReply { code, ..error() }));
    let outcomes = outcomes.into_iter().map(|(name, outcome)| {
        (format!("error/outcome/{name}"), ErrorReply { outcome, ..error() })
    });
    let server = Some(ServerState { role: ServerRole::Follower, term: 6 });
    let full = ErrorReply { server, leader: Some(hint()), ..error() };
    codes.chain(outcomes).chain([("error/everything".to_owned(), full)]).collect()
}

fn logs() -> Vec<(String, LogEntries)> {
    let kinds = units!(EntryKind {
        "empty" Empty,
        "command" Command,
        "configuration" Configuration,
    });
    let log = |(name, kind)| {
        let entry = LogEntry { index: 2, term: 6, kind, text: "set ana 4".to_owned() };
        let log = LogEntries { first: 1, last: 3, commit: 2, entries: vec![entry] };
        (format!("log/{name}"), log)
    };
    kinds.into_iter().map(log).collect()
}

fn saved_parts() -> Vec<(&'static str, SnapshotPart)> {
    every!(SnapshotPart {
        "saved/begin" SnapshotPart::Begin { .. } => SnapshotPart::Begin {
            index: 41,
            term: 6,
            configuration: Bytes::from_static(b"members"),
        },
        "saved/state" SnapshotPart::State(_) => SnapshotPart::State(Bytes::from_static(b"kvs")),
        "saved/end" SnapshotPart::End { .. } =>
            SnapshotPart::End { state_bytes: 3, hash: *b"0123456789abcdef" },
    })
}

fn of_every_kind() -> Vec<(&'static str, Response)> {
    let found = Some(Found { state: STATE, value: Bytes::from_static(b"4") });
    let end = SnapshotPart::End { state_bytes: 3, hash: *b"0123456789abcdef" };
    every!(Response {
        "value" Response::Value(_) => Response::Value(Value { revision: REVISION, found }),
        "written" Response::Written(_) =>
            Response::Written(Reply { revision: REVISION, outcome: Outcome::Set(STATE) }),
        "scan-chunk/count" Response::ScanCount(_) =>
            Response::ScanCount(ScanCount { revision: REVISION, count: 300 }),
        "status" Response::Status(_) => Response::Status(Box::new(report())),
        "log" Response::LogEntries(_) => Response::LogEntries(
            LogEntries { first: 1, last: 3, commit: 2, entries: Vec::new() },
        ),
        "changed" Response::Changed(_) => Response::Changed(Changed { commit: 41 }),
        "transferred" Response::Transferred(_) =>
            Response::Transferred(Transferred { to: "s2".to_owned() }),
        "saved" Response::SnapshotPart(_) => Response::SnapshotPart(end),
        "store" Response::Store(_) => Response::Store(StoreAnswer::Compacted(Revision(7)).into()),
        "keys-chunk" Response::KeysChunk(_) => Response::KeysChunk(KeysChunk {
            revision: REVISION,
            end: ChunkEnd::Complete,
            entries: vec![super::history::version()],
        }),
        "error" Response::Error(_) => Response::Error(error()),
    })
}

pub(super) fn add(golden: &mut Golden) {
    let mut responses: Vec<(String, Response)> = Vec::new();
    responses.extend(of_every_kind().into_iter().map(|(name, it)| (name.to_owned(), it)));
    let absent = Value { revision: REVISION, found: None };
    responses.push(("value/absent".to_owned(), Response::Value(absent)));
    for (name, outcome) in outcomes() {
        let reply = Reply { revision: REVISION, outcome };
        responses.push((format!("written/{name}"), Response::Written(reply)));
    }
    let reports = reports().into_iter();
    responses.extend(reports.map(|(name, it)| (name, Response::Status(Box::new(it)))));
    responses.extend(logs().into_iter().map(|(name, it)| (name, Response::LogEntries(it))));
    let parts = saved_parts().into_iter();
    responses.extend(parts.map(|(name, it)| (name.to_owned(), Response::SnapshotPart(it))));
    responses.extend(errors().into_iter().map(|(name, it)| (name, Response::Error(it))));
    for (name, response) in responses {
        let mut bytes = BytesMut::new();
        response.encode(&mut bytes, 6).unwrap();
        golden.add_frame(format!("response/{name}"), &bytes, &response, Response::decode);
    }
}
