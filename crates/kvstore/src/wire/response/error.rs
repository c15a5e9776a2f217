//! Errors between server and client. The code is for programs, the text for people, and the
//! outcome is what a client may conclude about its own request.

use super::report::ServerRole;
use crate::store::FeatureLevel;
use crate::store::auth::AuthError;
use crate::store::codec::{self, DecodeError};
use crate::wire::auth::AuthFailure;
use crate::wire::frame::{self, FRAME_BYTES_MAX, FrameError, Kind, Message};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A request could not be served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct ErrorReply {
    /// What went wrong.
    pub code: ErrorCode,
    /// Whether the request can have had an effect.
    pub outcome: RequestOutcome,
    /// What the server is, where that explains the error.
    pub server: Option<ServerState>,
    /// The last leader that the server heard from.
    pub leader: Option<LeaderHint>,
    /// What went wrong, for a human, with the limit where one was hit.
    pub text: String,
}

/// The kinds of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The request wanted a leader, and this server does not lead.
    NotLeader,
    /// The server has had no leader for the time of an election, or until shortly before the
    /// deadline. Another one may know one.
    NoLeader,
    /// The server has as much to do as it accepts. Trying again later may help.
    Overloaded,
    /// The request, a key or a value is over a limit.
    TooLarge,
    /// The request is malformed or asks for something that cannot be.
    Invalid,
    /// The time that the client gave was over before there was an answer.
    Timeout,
    /// The session of the request is gone; see the refusal of the same name.
    SessionExpired,
    /// The server is about to stop.
    ShuttingDown,
    /// The disk has no room for more writes.
    NoSpace,
    /// The server is up but not yet a working member of a cluster.
    NotReady,
    /// The server does not know this kind of request, or another member does not.
    UnknownKind,
    /// Something went wrong inside the server.
    Internal,
    /// Something else must end first: another change of the membership, or a leader's first
    /// commit. Trying again later helps.
    Busy,
    /// The server that is to become a member is not known to the leader: it must run, and wait to
    /// be taken in. Trying again helps once it does.
    NotAnnounced,
    /// The caller may not make the request, or users and roles cannot be changed as requested.
    /// Such an error is sent as an [`AuthFailure`], so this code has no encoding.
    #[serde(skip)]
    Auth(AuthError),
}

impl ErrorCode {
    /// The cause, if the server has not accepted the user or has denied the request.
    pub fn access_error(self) -> Option<AuthError> {
        let ErrorCode::Auth(error) = self else { return None };
        // A retry is denied only after an earlier attempt, which may have been applied.
        let is_denied = error.is_denied() && error != AuthError::RetryDenied;
        (is_denied || error.is_unauthenticated()).then_some(error)
    }
}

/// Whether a request that ended with an error can have had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOutcome {
    /// It was not proposed, or is known never to commit.
    NothingHappened,
    /// It was proposed, and may or may not be applied, now or later.
    Unknown,
}

/// What a server is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerState {
    /// Its role.
    pub role: ServerRole,
    /// Its term.
    pub term: u64,
}

/// Who leads, as far as the server knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    /// The leader's id.
    pub id: String,
    /// Where others reach it.
    pub address: String,
    /// The term in which it led.
    pub term: u64,
}

impl fmt::Display for LeaderHint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({}, term {})", self.id, self.address, self.term)
    }
}

impl ErrorReply {
    /// Appends the error as a frame.
    ///
    /// # Errors
    /// The frame would be longer than frames may be.
    pub fn encode(&self, out: &mut BytesMut, request_id: u64) -> Result<(), FrameError> {
        let ErrorCode::Auth(error) = self.code else {
            return frame::encode(out, request_id, self, FRAME_BYTES_MAX);
        };
        let failure = AuthFailure { error, outcome: self.outcome };
        frame::encode(out, request_id, &failure, FRAME_BYTES_MAX)
    }

    /// An error that ended the request before it could have an effect.
    pub fn nothing_happened(code: ErrorCode, text: impl Into<String>) -> ErrorReply {
        let outcome = RequestOutcome::NothingHappened;
        ErrorReply { code, outcome, server: None, leader: None, text: text.into() }
    }

    /// An error that leaves open whether the request has or will have an effect.
    pub fn unknown(code: ErrorCode, text: impl Into<String>) -> ErrorReply {
        let outcome = RequestOutcome::Unknown;
        ErrorReply { code, outcome, server: None, leader: None, text: text.into() }
    }

    /// The refusal of a request that needs a feature level. `cause` names the members that lack it.
    pub fn level_too_low(needed: FeatureLevel, cause: &str) -> ErrorReply {
        let text = format!(
            "this request needs feature level {needed} on every member: {cause}\nupgrade or \
             remove those members; the level then rises automatically\nrun `kvctl status` to list \
             them, or see `kvctl help upgrade`"
        );
        ErrorReply::nothing_happened(ErrorCode::UnknownKind, text)
    }

    /// The refusal of a server that does not lead.
    pub fn not_leader(server: ServerState, leader: Option<LeaderHint>) -> ErrorReply {
        let text = match &leader {
            Some(leader) => {
                format!("Sorry, I am not the leader. Last leader I heard from is: {leader}")
            }
            None => "Sorry, I am not the leader. I have heard from none yet.".to_owned(),
        };
        let outcome = RequestOutcome::NothingHappened;
        ErrorReply { code: ErrorCode::NotLeader, outcome, server: Some(server), leader, text }
    }

    /// The refusal of a server that waited for a leader in vain.
    pub fn no_leader(server: ServerState, leader: Option<LeaderHint>) -> ErrorReply {
        let text = match &leader {
            Some(leader) => format!("no leader; the last known leader is {leader}"),
            None => "no leader; this server has not heard from one yet".to_owned(),
        };
        let outcome = RequestOutcome::NothingHappened;
        ErrorReply { code: ErrorCode::NoLeader, outcome, server: Some(server), leader, text }
    }
}

impl From<AuthFailure> for ErrorReply {
    fn from(AuthFailure { error, outcome }: AuthFailure) -> ErrorReply {
        let reply = ErrorReply::nothing_happened(ErrorCode::Auth(error), error.to_string());
        ErrorReply { outcome, ..reply }
    }
}

impl Message for ErrorReply {
    const KIND: Kind = Kind::ERROR;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<ErrorReply, DecodeError> {
        codec::exact("Error", body)
    }
}
