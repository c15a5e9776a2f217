//! What servers answer. Every request ends with exactly one final frame: its own answer, the last
//! chunk of a scan, or an error that says whether anything can have happened.

mod error;
mod read;
mod report;

pub use error::{ErrorCode, ErrorReply, LeaderHint, RequestOutcome, ServerState};
#[cfg(feature = "server")]
pub(crate) use read::encode_scan_entries;
pub use read::{
    ChunkEnd, Found, KeysChunk, SCAN_CHUNK_BYTES_MAX, ScanCount, Value, encode_scan_count,
    encode_value,
};
pub use report::{
    EntryKind, Feed, LogEntries, LogEntry, Member, MemberKind, Receiving, ServerRole,
    SnapshotProgress, StatusReport,
};

use super::admin::{Changed, Transferred};
use super::auth::AuthFailure;
use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind, Message};
use super::query::StoreAnswer;
use super::snapshot::SnapshotPart;
use crate::store::Reply;
use crate::store::codec::{self, DecodeError};
use bytes::{Bytes, BytesMut};

/// Any answer, as a client reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// Answer to a get.
    Value(Value),
    /// Answer to a write: what the state machine said.
    Written(Reply),
    /// A part of the answer to a scan; [`ChunkEnd`] tells whether it is the last.
    ScanCount(ScanCount),
    /// The same with leases, in version 4.
    KeysChunk(KeysChunk),
    /// Answer to a status request.
    Status(Box<StatusReport>),
    /// Answer to a log request.
    LogEntries(LogEntries),
    /// Answer to a change of the membership.
    Changed(Changed),
    /// Answer to a request to hand leadership over.
    Transferred(Transferred),
    /// A part of the answer to a request for the whole state.
    SnapshotPart(SnapshotPart),
    /// A response about the history, a transaction or a lease.
    Store(Box<StoreAnswer>),
    /// The request could not be served.
    Error(ErrorReply),
}

impl Response {
    /// Reads the answer in a frame. Byte strings in it share the frame's body.
    pub fn decode(frame: &Frame) -> Result<Response, DecodeError> {
        let body = &frame.body;
        match frame.kind {
            Kind::VALUE => Value::decode_body(body).map(Response::Value),
            Kind::WRITTEN => Reply::decode_body(body).map(Response::Written),
            Kind::SCAN_CHUNK => ScanCount::decode_body(body).map(Response::ScanCount),
            Kind::KEYS_CHUNK => KeysChunk::decode_body(body).map(Response::KeysChunk),
            Kind::STATUS_REPORT => {
                StatusReport::decode_body(body).map(|report| Response::Status(Box::new(report)))
            }
            Kind::LOG_ENTRIES => LogEntries::decode_body(body).map(Response::LogEntries),
            Kind::CHANGED => Changed::decode_body(body).map(Response::Changed),
            Kind::TRANSFERRED => Transferred::decode_body(body).map(Response::Transferred),
            Kind::SNAPSHOT_PART => SnapshotPart::decode_body(body).map(Response::SnapshotPart),
            Kind::STORE_ANSWER => StoreAnswer::decode_body(body).map(Box::new).map(Response::Store),
            Kind::ERROR => ErrorReply::decode_body(body).map(Response::Error),
            Kind::AUTH_FAILURE => {
                AuthFailure::decode_body(body).map(|it| Response::Error(it.into()))
            }
            Kind(kind) => Err(DecodeError::UnknownKind { kind }),
        }
    }
}

impl Response {
    /// The kind of frame that carries it.
    pub fn kind(&self) -> Kind {
        match self {
            Response::Value(_) => Kind::VALUE,
            Response::Written(_) => Kind::WRITTEN,
            Response::ScanCount(_) => Kind::SCAN_CHUNK,
            Response::KeysChunk(_) => Kind::KEYS_CHUNK,
            Response::Status(_) => Kind::STATUS_REPORT,
            Response::LogEntries(_) => Kind::LOG_ENTRIES,
            Response::Changed(_) => Kind::CHANGED,
            Response::Transferred(_) => Kind::TRANSFERRED,
            Response::SnapshotPart(_) => Kind::SNAPSHOT_PART,
            Response::Store(_) => Kind::STORE_ANSWER,
            Response::Error(ErrorReply { code: ErrorCode::Auth(_), .. }) => Kind::AUTH_FAILURE,
            Response::Error(_) => Kind::ERROR,
        }
    }

    /// Appends the answer as a frame.
    ///
    /// # Errors
    /// The frame would be longer than frames may be.
    pub fn encode(&self, out: &mut BytesMut, request_id: u64) -> Result<(), FrameError> {
        match self {
            Response::Value(message) => frame::encode(out, request_id, message, FRAME_BYTES_MAX),
            Response::Written(message) => frame::encode(out, request_id, message, FRAME_BYTES_MAX),
            Response::ScanCount(message) => {
                frame::encode(out, request_id, message, FRAME_BYTES_MAX)
            }
            Response::KeysChunk(message) => {
                frame::encode(out, request_id, message, FRAME_BYTES_MAX)
            }
            Response::Status(message) => {
                frame::encode(out, request_id, &**message, FRAME_BYTES_MAX)
            }
            Response::LogEntries(message) => {
                frame::encode(out, request_id, message, FRAME_BYTES_MAX)
            }
            Response::Changed(message) => frame::encode(out, request_id, message, FRAME_BYTES_MAX),
            Response::Transferred(message) => {
                frame::encode(out, request_id, message, FRAME_BYTES_MAX)
            }
            Response::SnapshotPart(message) => message.encode(out, request_id),
            Response::Store(message) => frame::encode(out, request_id, &**message, FRAME_BYTES_MAX),
            Response::Error(message) => message.encode(out, request_id),
        }
    }
}

impl Message for Reply {
    const KIND: Kind = Kind::WRITTEN;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<Reply, DecodeError> {
        codec::exact("Written", body)
    }
}
