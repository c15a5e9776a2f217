//! Describes the Raft messages on one connection for the page, which animates them.

use std::collections::BTreeMap;
use std::time::Duration;

use kvstore::wire::Frame;
use kvstore::wire::peer::{self, PeerMessage};
use raft::node::{Message, Term};
use serde_json::{Value, json};

use crate::demo::rate_limit::RateLimit;

/// The most messages of one type that are described in a second.
const MESSAGES_MAX: u32 = 10;

/// At normal speed, at most one heartbeat and one response are described in this time.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(450);

/// What the network does to a message.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    pub(super) delay: Duration,
    pub(super) is_lost: bool,
}

#[derive(Default)]
pub(super) struct Describer {
    limits: BTreeMap<&'static str, RateLimit>,
}

impl Describer {
    /// Returns `None` for a frame that is no Raft message, or that exceeds the rate limit.
    pub(super) fn describe(
        &mut self,
        frame: &Frame,
        (from, to): (&str, &str),
        delivery: Delivery,
    ) -> Option<Value> {
        let Ok(PeerMessage::Raft { term, message, .. }) = peer::decode(frame) else { return None };
        let kind = kind_of(&message);
        let is_sampled = kind.starts_with("heartbeat") && delivery.delay.is_zero();
        let (name, limit) = match is_sampled {
            true => ("sampled", RateLimit::new(1, HEARTBEAT_INTERVAL)),
            false => (kind, RateLimit::new(MESSAGES_MAX, Duration::from_secs(1))),
        };
        if !self.limits.entry(name).or_insert(limit).admit() {
            return None;
        }
        Some(describe(&message, term, (from, to), delivery))
    }
}

pub(super) fn describe(
    message: &Message,
    term: Term,
    (from, to): (&str, &str),
    delivery: Delivery,
) -> Value {
    let (first, last) = indexes_of(message);
    json!({
        "from": from,
        "to": to,
        "type": kind_of(message),
        "term": term.0,
        "delay_ms": delivery.delay.as_millis(),
        "lost": delivery.is_lost,
        "first": first,
        "last": last,
    })
}

/// A few words for the shell, such as `vote granted` or `entry 7`.
pub(super) fn in_words(message: &Message) -> String {
    match indexes_of(message) {
        (Some(first), Some(last)) if first == last => format!("entry {first}"),
        (Some(first), Some(last)) => format!("entries {first}..{last}"),
        (None, Some(last)) => format!("stored up to entry {last}"),
        _ if matches!(message, Message::AppendRejected { .. }) => "log mismatch".to_owned(),
        _ => kind_of(message).replace('-', " ").replace("pre vote", "pre-vote"),
    }
}

/// The first and the last entry that a message carries or confirms.
fn indexes_of(message: &Message) -> (Option<u64>, Option<u64>) {
    match message {
        Message::Append { entries, .. } => {
            (entries.first().map(|it| it.index.0), entries.last().map(|it| it.index.0))
        }
        Message::AppendAccepted { matched } => (None, Some(matched.0)),
        _ => (None, None),
    }
}

fn kind_of(message: &Message) -> &'static str {
    match message {
        Message::PreVoteRequest { .. } => "pre-vote-request",
        Message::PreVoteGranted { .. } => "pre-vote-granted",
        Message::PreVoteRefused { .. } => "pre-vote-refused",
        Message::VoteRequest { .. } => "vote-request",
        Message::VoteGranted => "vote-granted",
        Message::VoteRefused => "vote-refused",
        Message::Append { entries, .. } if entries.is_empty() => "heartbeat",
        Message::Append { .. } => "append",
        Message::AppendAccepted { .. } => "append-accepted",
        Message::AppendRejected { .. } => "append-rejected",
        Message::HeartbeatAck { .. } => "heartbeat-ack",
        Message::StaleTerm => "stale-term",
        Message::ReadIndexRequest { .. } => "read-request",
        Message::ReadIndexResponse { .. } => "read-response",
        Message::SnapshotOffer { .. } => "snapshot-offer",
        Message::TimeoutNow { .. } => "timeout-now",
        Message::AppendAcceptedInPart { .. }
        | Message::Priority { .. }
        | Message::RepairRequest { .. }
        | Message::RepairResponse { .. }
        | Message::SnapshotRequest { .. } => "other",
    }
}
