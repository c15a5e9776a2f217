//! The protocol between a demo and one of its servers: one JSON value per line, on the server's
//! standard input and output.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use raft::node::Envelope;
use raft::wire::Packet;
use serde::{Deserialize, Serialize};

/// The speed of a server's heartbeats and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Clock {
    Normal,
    Slow,
    Stopped,
    /// The clock is stopped, and the server hands its Raft messages to the demo.
    Frozen,
}

/// A request of the demo. The first one that a server receives is its clock.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Control {
    Clock(Clock),
    Deliver(Encoded),
    /// Lets this many ticks pass.
    Advance(u32),
    /// Lets time pass until the election timer expires, as if it had drawn the shortest timeout.
    TimeOut,
    /// Lets the shortest election timeout pass, as if the timer had drawn a longer one.
    PassShortestTimeout,
}

/// A line of a server's standard output.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// A message that is not delivered because time is frozen.
    Held(Encoded),
    State(ServerState),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServerState {
    /// How many requests are complete, with all their events logged and their messages reported.
    pub(super) completed: u64,
    pub(super) term: u64,
    /// The leader of that term, as far as this server knows.
    pub(super) leader: Option<String>,
    pub(super) timer: Option<Timer>,
    /// The ticks until a heartbeat or an election is due.
    pub(super) due_ticks: u32,
    pub(super) tick_ms: u64,
}

/// An election timer, in the time of the server's own clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timer {
    pub(super) remaining_ms: u64,
    /// The longest timeout that the timer can draw.
    pub(super) longest_ms: u64,
}

/// A Raft message in Base64.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Encoded(String);

impl Encoded {
    /// A message that is too large becomes one that cannot be decoded, and is lost.
    pub(super) fn new(envelope: Envelope) -> Encoded {
        Encoded(BASE64_STANDARD.encode(Packet::Raft(envelope).encode().unwrap_or_default()))
    }

    pub(super) fn decode(&self) -> Option<Envelope> {
        match Packet::decode(&BASE64_STANDARD.decode(&self.0).ok()?.into()).ok()? {
            Packet::Raft(envelope) => Some(envelope),
            _ => None,
        }
    }
}

/// Returns a request or a report with its line ending.
pub(super) fn to_line(value: &impl Serialize) -> String {
    // These types have no value that JSON cannot represent.
    serde_json::to_string(value).unwrap_or_default() + "\n"
}
