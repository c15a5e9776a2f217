//! The frames in which members request and send reports on themselves, so that any server can show
//! the whole cluster.

use std::sync::Arc;

use bytes::BytesMut;
use raft::node::{Configuration, Position};
use serde::{Deserialize, Serialize};

use super::activity::Activity;
use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use super::latency::LatencyReport;
use super::peer::Recipient;
use super::response::StatusReport;
use crate::store::codec::{self, DecodeError};

/// A request for a [`ServerReport`], or the report.
pub const SERVER_REPORT: Kind = Kind(0x44);

/// The most log entries in a report.
pub const ENTRIES_MAX: usize = 32;
/// The most warnings in a report.
pub const WARNINGS_MAX: usize = 16;
/// The most events in a report.
pub const EVENTS_MAX: usize = 64;
/// The longest JSON object of an event.
pub const EVENT_BYTES_MAX: usize = 4096;
/// The largest message. A report with the most and the longest items is smaller.
const BODY_BYTES_MAX: u32 = 384 << 10;

/// The order of the variants is part of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportMessage {
    /// Requests the receiver's report.
    Request,
    /// The sender's report.
    Report(Arc<ServerReport>),
    /// Requests what the receiver's clients do.
    ActivityRequest,
    /// What the sender's clients do.
    Activity(Arc<Activity>),
    /// The sender's report with its field `latency`. It needs protocol version 8.
    ReportWithLatency(Arc<ServerReport>, LatencyReport),
}

/// A server's report on itself. It contains no keys or values, because the server that shows it may
/// have outdated users and roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    /// Its status, in which `members` lists only a leader's followers.
    pub status: StatusReport,
    /// Whether auth is enabled in its store.
    pub is_auth_enabled: bool,
    /// The last entries of its log, oldest first.
    #[serde(deserialize_with = "codec::at_most::<ENTRIES_MAX, _, _>")]
    pub log: Vec<Position>,
    /// Its recent Raft events, oldest first.
    #[serde(deserialize_with = "codec::at_most::<EVENTS_MAX, _, _>")]
    pub events: Vec<RecentEvent>,
    /// The latency of its disk and links, which only [`ReportMessage::ReportWithLatency`] carries.
    #[serde(skip)]
    pub latency: Option<LatencyReport>,
}

/// An event that a server has logged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentEvent {
    /// When it was logged, in milliseconds since 1970 on that server's clock.
    pub time_ms: u64,
    /// Its log line. The decoder does not check that this is JSON.
    pub json: String,
}

/// Appends a message as a frame.
///
/// # Errors
/// The frame would exceed the frame size limit.
pub fn encode(
    out: &mut BytesMut,
    to: Recipient,
    message: &ReportMessage,
) -> Result<(), FrameError> {
    frame::encode_with(out, SERVER_REPORT, 0, FRAME_BYTES_MAX, |out| {
        codec::append(out, &(to, message));
    })
}

/// Decodes a frame of kind [`SERVER_REPORT`].
///
/// # Errors
/// The body is not a valid message, or exceeds a limit.
pub fn decode(frame: &Frame) -> Result<(Recipient, ReportMessage), DecodeError> {
    const WHAT: &str = "a server report";
    let (to, message) = codec::exact(WHAT, &frame.body)?;
    if !matches!(message, ReportMessage::Activity(_)) {
        codec::within("server report", &frame.body, BODY_BYTES_MAX)?;
    }
    if let ReportMessage::Report(report) | ReportMessage::ReportWithLatency(report, _) = &message
        && (report.status.members.len() > Configuration::MEMBERS_MAX as usize
            || report.status.warnings.len() > WARNINGS_MAX
            || report.events.iter().any(|event| event.json.len() > EVENT_BYTES_MAX))
    {
        return Err(DecodeError::malformed(WHAT, "a list or an event exceeds its limit"));
    }
    Ok((to, message))
}
